"""Readers, repairs and snapshots take only the disk space that they need, and `status` shows where it is."""

import contextlib
import random
import shutil
import subprocess

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
from local_files import write_tree
from retries import eventually
from rotten_bits import flip_in
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import Server, run, run_json, status, wait_until
from test_disk_space import MIB, group_on, state_bytes, tree
from test_packs import pack_bytes, packs, pulled, push, written_bytes
from versions import repair

PARTS = ("content", "history", "garbage", "log", "snapshots", "other")


def space(server):
    [row] = status(server)["space"]
    return row


@contextlib.contextmanager
def held_at_its_disk(work, *pull, server):
    """Unlike one behind a holding proxy, this pull answers pings, so its session lasts on a slow machine."""
    switch, calls = work / "hold", work / "held-calls"
    switch.touch()
    settings = {"CALL": "write", "PATH": pull[1], "WHILE": switch, "HOLD": 1, "LOG": calls}
    prefix = ["env", f"LD_PRELOAD={shim(work)}", *(f"BREAK_{name}={value}" for name, value in settings.items())]
    with BackgroundCommand(work, *pull, server=server, prefix=prefix) as command:
        command.wait_until(lambda: calls.exists() and "held" in calls.read_text(), "a held write")
        yield command, switch.unlink


@pytest.mark.main_rows("versioned")
@pytest.mark.parametrize("flags", [(), ("--atomic",)], ids=["plain", "versioned"])
def test_a_slow_pull_holds_nothing_that_was_written_after_it_began(flags, server, tmp_path):
    site = tree(tmp_path / "site", 20)
    push(site, "--keyspace", "site", *flags, server=server)
    pull = ("pull", tmp_path / "far", "--keyspace", "site")
    with held_at_its_disk(tmp_path, *pull, server=server) as (command, resume):
        run("compact", server=server)
        for number in range(5):
            push(tree(tmp_path / f"build-{number}", 4), "--delete-anyway", *flags, server=server)
            if flags and number == 0:
                run("version", "keep", "1", server=server)
        push(tree(tmp_path / "next", 1), "--keyspace", "site", "--delete-anyway", server=server)
        if flags:
            run("version", "keep", "1", "--keyspace", "site", server=server)

        def is_small():
            run("compact", server=server)
            return state_bytes(server) < 30 * MIB

        wait_until(is_small, 60, "the removal of four builds")
        # A job of the server forgets the old version.
        wait_until(lambda: "open transfers" in run("compact", server=server).stdout, 60, "garbage that the pull holds")
        assert is_small() and command.process.poll() is None
        resume()
        assert command.process.wait(60) == 0
    assert read_tree(tmp_path / "far") == read_tree(site)


def test_scattered_updates_are_written_at_most_twice_and_their_garbage_is_bounded(server, tmp_path):
    if shutil.disk_usage(tmp_path).free < 4 << 30:
        pytest.skip("a disk that is short of space is collected sooner")
    numbers = random.Random(1)
    source = write_tree(tmp_path / "source", {str(name): numbers.randbytes(100_000) for name in range(400)})

    def replace(count):
        compactions = server.log_text().count("compacted the state")
        for name in numbers.sample(range(400), count):
            (source / str(name)).write_bytes(numbers.randbytes(100_000))
        push(source, server=server)
        wait_until(lambda: server.log_text().count("compacted the state") > compactions, 90, "a collection")

    push(source, server=server)
    before = written_bytes(server)
    replace(150)
    replace(150)
    assert written_bytes(server) - before < 2.5 * 30_000_000
    replace(300)
    wait_until(lambda: pack_bytes(server) < 2 * 41_000_000, 60, "less garbage than content")
    assert pulled(server, tmp_path / "copy") == read_tree(source)


def test_a_missing_pack_keeps_its_number(server, tmp_path):
    first, second = tree(tmp_path / "first", 1), tree(tmp_path / "second", 1)
    push(first, server=server)
    run("compact", server=server)
    server.stop()
    newest = packs(server)[-1]
    aside = newest.rename(tmp_path / "aside")
    server.start()
    push(second, "--keyspace", "second", server=server)
    assert packs(server) and not newest.exists()
    assert newest.name in run("pull", tmp_path / "lost", server=server, codes=(3,)).stderr
    aside.rename(newest)
    wait_until(lambda: not status(server)["alarms"], 60, "the end of the alarm")
    snapshot = create(server)
    assert pulled(server, tmp_path / "one", "--at", snapshot) == read_tree(first)
    assert pulled(server, tmp_path / "two", "--keyspace", "second") == read_tree(second)


def test_snapshots_on_another_file_system_copy_the_packs_that_fit(small_disk, tmp_path):
    source = tree(tmp_path / "source", 3)
    with Server(tmp_path / "data") as server:
        server.stop()
        shutil.rmtree(server.data_dir / "snapshots", ignore_errors=True)
        (server.data_dir / "snapshots").symlink_to(small_disk(8))
        server.start()
        push(source, server=server)
        snapshot = create(server)
        push(tree(tmp_path / "more", 3), "--keyspace", "more", server=server)
        assert "disk space" in run("snapshot", "create", server=server, codes=(1, 5)).stderr
        assert pulled(server, tmp_path / "copy", "--at", snapshot) == read_tree(source)


def test_a_half_full_member_repairs_one_bit(small_disk, tmp_path):
    source = tree(tmp_path / "source", 48)
    with group_on(small_disk, tmp_path, 100) as group:
        eventually("push", source, *WHOLE_CHUNKS, server=group)
        member = group.followers()[0]
        group.agreed()
        run("compact", server=member)
        before = {pack.stat().st_ino for pack in packs(member)}
        repair(group, member, lambda replica: flip_in(replica.data_dir, (source / "020").read_bytes()))
        current = max(member.data_dir.glob("state-[0-9]*"))
        assert len(before - {pack.stat().st_ino for pack in current.glob("*.pack")}) == 1
        run("verify", "--deep", server=member)
        assert not status(member)["read_only"]


def test_the_parts_add_up_to_the_size_of_the_directory(server, tmp_path):
    push(tree(tmp_path / "dropped", 2), "--keyspace", "dropped", server=server)
    create(server)
    run("drop", "dropped", "--yes", server=server)
    for number in range(3):
        push(tree(tmp_path / f"version-{number}", 3), "--atomic", "--delete-anyway", server=server)
    [report] = run_json("compact", server=server)["replicas"]
    for found in (report["space"], space(server)):
        parts = {name: found[f"{name}_bytes"] for name in PARTS}
        assert sum(parts.values()) == found["directory_bytes"]
        assert parts["content"] == pytest.approx(3 * MIB, rel=0.1)
        assert parts["history"] == pytest.approx(6 * MIB, rel=0.1)
        assert parts["garbage"] < MIB and parts["log"] + parts["snapshots"] > 8 * MIB

    def equals_du():
        measured = subprocess.run(["du", "-sB1", server.data_dir], capture_output=True, text=True).stdout.split()[0]
        return int(measured) == space(server)["directory_bytes"]

    wait_until(equals_du, 30, "the size that du reports")
