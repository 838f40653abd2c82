"""Renamed files keep a name at every moment, count as no deletions, and need no second copy in DEST."""

import itertools
import os
import random
import shutil
import signal
import subprocess

import pytest

from background_command import BackgroundCommand
from file_trees import is_partial, read_tree
from local_files import write_tree
from mirrors import mirror_command
from shared_server import own_keyspace, own_status
from streamdiff_tools import BINARY, Server, run, run_json

server = own_keyspace


def noise(seed, size=30_000):
    return random.Random(seed).randbytes(size)


def rewrite(root, files):
    shutil.rmtree(root, ignore_errors=True)
    return write_tree(root, files)


def read(root):
    """Files by path, without partial files."""
    return read_tree(root, is_partial)


def release(root):
    """A directory with everything that a rename has to recognize."""
    write_tree(root, {f"{n}/data": noise(n) for n in range(6)} | {f"{n}/empty": b"" for n in range(6)})
    write_tree(root, {f"{n}/same": b"same" for n in range(6)})
    for n in range(6):
        (root / f"{n}/link").symlink_to("data")
    return root


@pytest.mark.main_rows("z/deeper")
@pytest.mark.parametrize("name", ["a", "z/deeper"])
def test_a_renamed_directory_passes_every_guard(server, tmp_path, name):
    source, dest, followed = tmp_path / "source", tmp_path / "dest", tmp_path / "followed"
    release(source / "m")
    run("push", source, server=server)
    run("pull", dest, server=server)
    inode = (dest / "m/3/data").stat().st_ino
    with (
        Server(tmp_path / "target") as target,
        BackgroundCommand(tmp_path, "pull", followed, "--follow", "--json", server=server) as follower,
    ):
        mirror = mirror_command(server, target, "--keyspace", own_status(server)["name"])
        run(*mirror)
        follower.wait_until(follower.lines, "the first round")
        os.renames(source / "m", source / name)
        for command, path in (("push", source), ("pull", dest)):
            run(command, path, "--dry-run", server=server)
            assert run_json(command, path, server=server)["entries_deleted"] == 24
        root = own_status(server)["root"]
        assert run_json(*mirror)["root"] == root
        follower.wait_until(lambda: follower.lines()[-1]["root"] == root, "the rename")
    assert read(dest) == read(followed) == read(source)
    assert (dest / name / "3/data").stat().st_ino == inode


def test_a_new_name_accounts_for_one_deletion_only(server, tmp_path):
    old = write_tree(tmp_path / "old", {f"{n}": b"same" for n in range(9)})
    new = write_tree(tmp_path / "new", {"one": b"same"})
    run("push", old, server=server)
    run("push", new, "--keyspace", "new", server=server)
    assert "8 of the 9" in run("push", new, server=server, codes=(5,)).stderr
    assert "8 of the 9" in run("pull", old, "--delete", "--keyspace", "new", server=server, codes=(5,)).stderr
    assert len(read(old)) == 9
    run("verify", old, server=server)


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [[], ["--delta", "never"]])
def test_renames_need_no_space(server, tmp_path, small_disk, flags):
    one, two, three = (noise(seed, 1_100_000) for seed in range(3))
    dest = small_disk(4) / "dest"
    versions = [
        {"m/a": one, "m/b": two, "c": three},
        {"z/a": one, "z/b": two, "c": three},
        {"z/a": two, "z/b": three, "c": one},
        {"z": two, "b": three, "c/inner": one},
    ]
    for files in versions:
        run("push", rewrite(tmp_path / "source", files), server=server)
        run("pull", dest, *flags, server=server)
        assert read(dest) == files


@pytest.mark.quick
def test_a_copy_gets_its_own_inode_and_a_moved_file_its_new_mode(server, tmp_path):
    dest = write_tree(tmp_path / "dest", {"old": noise(1), "stays": noise(2), "shared": noise(3)})
    os.link(dest / "shared", tmp_path / "backup")
    files = {"a": noise(1), "b": noise(1), "stays": noise(2), "copy": noise(2), "unshared": noise(3)}
    source = write_tree(tmp_path / "source", files)
    for name in ("a", "unshared"):
        (source / name).chmod(0o710)
    mode = (tmp_path / "backup").stat().st_mode
    run("push", source, server=server)
    run("pull", dest, "--delete", server=server)
    run("verify", dest, server=server)
    assert {path.stat().st_nlink for path in dest.iterdir()} == {1}
    assert (tmp_path / "backup").stat().st_mode == mode


def test_a_hard_linked_file_is_written_once(server, tmp_path, small_disk):
    source = write_tree(tmp_path / "source", {"m/0": noise(1, 2_500_000)})
    for name in ("1", "2"):
        os.link(source / "m/0", source / "m" / name)
    dest = small_disk(4) / "dest"

    def transfer(folder):
        run("push", source, "--archive", server=server)
        run("pull", dest, server=server)
        assert read(dest) == read(source)
        assert [path.stat().st_nlink for path in (dest / folder).iterdir()] == [3] * 3

    transfer("m")
    (source / "m").rename(source / "a")
    transfer("a")


def test_old_names_stay_until_the_new_ones_can_be_written(server, tmp_path):
    same = {f"same{n}": noise(n) for n in range(4)}
    old = same | {"log": b"monday", "log.1": b"sunday", "report": b"report"}
    new = same | {"log": b"tuesday", "log.1": b"monday", "log.2": b"sunday", "final": b"report"}
    dest = write_tree(tmp_path / "dest", old)
    for name in ("log.2", "final"):
        (dest / name).mkdir()
        os.mkfifo(dest / name / "pipe")
    run("push", write_tree(tmp_path / "source", new), server=server)
    skipped = run_json("pull", dest, "--delete", server=server, codes=(2,))["skipped"]
    reasons = {each["path"]: each["reason"] for each in skipped}
    assert read(dest) == old
    assert "log.1" in reasons["log"] and "final" in reasons["report"]
    for name in ("log.2", "final"):
        (dest / name / "pipe").unlink()
    run("pull", dest, "--delete", server=server)
    assert read(dest) == new


@pytest.mark.parametrize(("size", "name"), [(100, "app.log.1"), (100, "app-2026-01-31.log"), (200_000, "previous")])
def test_a_log_that_grew_stays_until_its_new_name_can_be_written(server, tmp_path, size, name):
    old, new = {"app.log": noise(1, size)}, {"app.log": b"new", name: noise(1, size) + b"more"}
    dest = write_tree(tmp_path / "dest", old)
    run("push", write_tree(tmp_path / "source", new), server=server)
    (dest / name).mkdir()
    os.mkfifo(dest / name / "pipe")
    skipped = {entry["path"] for entry in run_json("pull", dest, "--delete", server=server, codes=(2,))["skipped"]}
    assert {"app.log", name} <= skipped
    assert read(dest) == old
    shutil.rmtree(dest / name)
    run("pull", dest, "--delete", server=server)
    assert read(dest) == new


def test_a_large_rotation_overwrites_nothing_early(server, tmp_path):
    """The pull names files in batches of 64 MiB. The new name of `a` comes after the first batch, and fails."""
    dest = write_tree(tmp_path / "dest", {"a": b"old a", "b": b"old b", "c": b"old c"})
    source = write_tree(tmp_path / "source", {"a": b"new a", "b": b"new b", "c": b"new c", "z": b"old a"})
    for path in (dest / "b", source / "b"):
        os.truncate(path, 65 << 20)
    (dest / "z").mkdir()
    os.mkfifo(dest / "z/pipe")
    run("push", source, server=server)
    run("pull", dest, "--delete", server=server, codes=(2,))
    pulled = read(dest)
    assert [pulled[name][:5] for name in "abc"] == [b"old a", b"new b", b"new c"]


@pytest.mark.main_rows("renameat", "linkat")
@pytest.mark.parametrize("call", ["renameat", "linkat", "unlinkat"])
def test_a_pull_that_is_killed_between_two_names(server, tmp_path, call):
    moves = {"log": "log.1", "log.1": "log.2", "x": "y", "y": "x", "file": "file/inner", "folder/inner": "folder"}
    old = {name: name.encode() for name in moves}
    new = {moves[name]: content for name, content in old.items()} | {"log": b"new"}
    run("push", write_tree(tmp_path / "source", new), server=server)
    before = f"{own_status(server)['name']}-before"
    run("push", write_tree(tmp_path / "old", old), "--keyspace", before, server=server)
    for number in itertools.count(1):
        dest = rewrite(tmp_path / "dest", {})
        run("pull", dest, "--keyspace", before, server=server)
        trace = ["strace", "-f", "-o", "/dev/null", f"--trace={call}", f"--inject={call}:signal=KILL:when={number}"]
        done = subprocess.run([*trace, BINARY, "pull", dest, "--server", server.address], capture_output=True)
        if done.returncode == 0:
            break
        assert done.returncode == -signal.SIGKILL, done.stderr
        assert set(read(dest).values()) >= set(old.values()), f"killed at call {number}"
        run("pull", dest, server=server)
        assert read(dest) == new and not list(dest.rglob("*.part"))
    assert number > 3 and read(dest) == new


def test_a_cycle_that_exceeds_one_log_entry(server, tmp_path):
    count = 1100
    source, dest = (write_tree(tmp_path / name, {f"{n}": b"%d" % n for n in range(count)}) for name in "sd")
    run("push", source, server=server)
    rotated = {f"{n}": b"%d" % ((n + 1) % count) for n in range(count)}
    assert len(run_json("push", write_tree(source, rotated), server=server)["compared_at"]) == 1
    run("pull", dest, "--delete", server=server)
    assert read(dest) == rotated
