"""A server decodes a patch into its draft while it arrives. It writes each byte once, and shows only whole versions."""

import contextlib
import errno
import os
import random
import shutil

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
from idle_processes import wait_until_idle
from local_files import write_tree
from loop_disk import CannotMountError, LoopDisk
from mishaps import weights
from model_releases import CHANGED_BYTES, MODEL_BYTES, WrongLastFrame, pack_bytes, push, push_arguments, release
from process_usage import usage
from proxy_faults import Hold
from streamdiff_tools import Server, run, run_json, status, wait_until
from tcp_proxy import Proxy


@contextlib.contextmanager
def half_written(work, step, server, others=()):
    """A push whose last frames a proxy holds back. The server has written a part of the new model to its packs."""
    before, hold = pack_bytes(server), Hold(CHANGED_BYTES)
    with (
        Proxy(server.address, hold) as proxy,
        hold.failover(proxy, others) as addresses,
        BackgroundCommand(work, *push_arguments(work, step), "--json", "--server", addresses) as command,
    ):
        command.wait_until(lambda: hold.is_holding and pack_bytes(server) > before + 1_000_000, "a write to a pack")
        yield command, hold


def assert_newest(server, work, step):
    run("pull", work / "copy", server=server)
    is_equal = read_tree(work / "copy") == release(step)
    assert is_equal


def assert_next_push_is_a_patch(server, work):
    assert_newest(server, work, 0)
    result = push(work, 1, server)
    assert (result["patched"], result["version"]) == (True, 2) and result["bytes_sent"] < 5 * CHANGED_BYTES
    assert_newest(server, work, 1)
    run("verify", "--deep", server=server)


def test_an_update_is_written_once_and_before_its_last_frame(server, tmp_path):
    push(tmp_path, 0, server)
    push(tmp_path, 1, server)
    lookups, written = status(server)["counters"]["state_lookups"], usage(server.pid).written
    with half_written(tmp_path, 2, server) as (command, hold):
        hold.resume()
        assert command.process.wait(90) == 0 and command.lines()[-1]["patched"]
    assert usage(server.pid).written - written < 1.15 * MODEL_BYTES
    # Pieces have 9 kB on average.
    assert 0 < status(server)["counters"]["state_lookups"] - lookups <= 2 * MODEL_BYTES / 9000
    assert_newest(server, tmp_path, 2)


@pytest.mark.alone
def test_a_large_update_takes_few_syncs(tmp_path):
    """It has as many new pieces as an update of NumPy. A busy machine adds syncs, because commands time out."""
    trace = tmp_path / "syncs"
    tracer = ["strace", "-f", "--seccomp-bpf", "-y", "-e", "trace=fsync,fdatasync,syncfs", "-o", str(trace)]
    old, new = (write_tree(tmp_path / f"v{step}", {"lib": weights(1, 33_000_000, step, 1000)}) for step in (0, 1))
    with Server(tmp_path / "data", prefix=tracer) as server:
        run("push", old, "--atomic", server=server)
        wait_until_idle(server.pid)
        earlier = len(trace.read_text())
        assert run_json("push", new, "--atomic", "--base", old, server=server)["patched"]
        syncs = [line for line in trace.read_text()[earlier:].splitlines() if "sync(" in line or "syncfs(" in line]
        assert 4 <= len(syncs) <= 16, "\n".join(syncs)
        server.kill()
    with Server(tmp_path / "data") as server:
        run("verify", new, server=server)
        run("verify", "--deep", server=server)


def test_pieces_whose_shared_sync_fails_go_to_the_log(tmp_path):
    switch, calls = tmp_path / "broken", tmp_path / "calls"
    settings = {"CALL": "fdatasync", "PATH": ".pack", "ERRNO": errno.EIO, "TIMES": 0, "WHILE": switch, "LOG": calls}
    environment = {"LD_PRELOAD": shim(tmp_path)} | {f"BREAK_{name}": value for name, value in settings.items()}
    with Server(tmp_path / "data", environment=environment) as server:
        push(tmp_path, 0, server)
        sizes = {pack: pack.stat().st_size for pack in server.data_dir.glob("wal/*.pack")}
        switch.touch()
        assert push(tmp_path, 1, server)["patched"] and "failed" in calls.read_text()
        server.kill()
    # The disk has lost what it could not sync.
    for pack in server.data_dir.glob("wal/*.pack"):
        os.truncate(pack, sizes.get(pack, 0))
    with Server(tmp_path / "data") as server:
        assert_newest(server, tmp_path, 1)


@pytest.mark.exhaustive
def test_a_power_cut_after_a_patch(tmp_path):
    try:
        disk = LoopDisk(tmp_path, "ext4", mebibytes=1000)
    except CannotMountError:
        pytest.skip("needs the right to mount a file system")
    with disk, Server(disk.path / "data") as server:
        push(tmp_path, 0, server)
        assert push(tmp_path, 1, server)["patched"]
        image = disk.cut_power()
    with disk.reboot(image) as place, Server(place / "data") as server:
        assert_newest(server, tmp_path, 1)


@pytest.mark.main_rows("40")
@pytest.mark.parametrize("megabits", [10, 40, 200])
def test_a_slow_upload_goes_to_the_packs(server, tmp_path, megabits):
    size = 10_000_000
    source = write_tree(tmp_path / "source", {"model": random.Random(1).randbytes(size)})
    run("push", source, "--atomic", f"--rate-max={megabits}Mbit", server=server)
    assert pack_bytes(server) >= 0.97 * size


def test_a_wrong_last_frame_leaves_nothing_in_the_version(server, tmp_path):
    push(tmp_path, 0, server)
    fault = WrongLastFrame(1)
    with Proxy(server.address, fault) as proxy:
        result = push(tmp_path, 1, proxy)
    assert fault.has_struck and status(server)["counters"]["push_patches_declined"] == 1
    assert (result["patched"], result["version"]) == (False, 2)
    run("verify", tmp_path / "v1", server=server)


@pytest.mark.main_rows("publisher")
@pytest.mark.parametrize("victim", ["publisher", "server"])
def test_a_kill_in_the_middle_of_a_patch(server, tmp_path, victim):
    push(tmp_path, 0, server)
    with half_written(tmp_path, 1, server) as (command, hold):
        if victim == "server":
            server.kill()
        command.process.kill()
        hold.cut()
    assert_next_push_is_a_patch(server.start() if victim == "server" else server, tmp_path)


@pytest.mark.exhaustive
def test_a_push_whose_patch_is_cut_halfway_sends_it_again(server, tmp_path):
    push(tmp_path, 0, server)
    with half_written(tmp_path, 1, server) as (command, hold):
        hold.cut()
        assert command.process.wait(90) == 0
    result = command.lines()[-1]
    assert result["patched"] and result["bytes_sent"] < 10 * CHANGED_BYTES
    run("verify", tmp_path / "v1", server=server)


@pytest.mark.exhaustive
def test_a_patch_outlasts_the_leader(group, tmp_path):
    leader, followers = group.leader(), group.followers()
    push(tmp_path, 0, leader)
    with half_written(tmp_path, 1, leader, [each.address for each in followers]) as (command, hold):
        leader.kill()
        hold.cut()
        assert command.process.wait(90) == 0, command.stderr.read_text()
    result = command.lines()[-1]
    assert (result["patched"], result["version"]) == (True, 2) and result["bytes_sent"] < 10 * CHANGED_BYTES
    group.rejoin(leader)
    group.agreed()
    assert_newest(leader, tmp_path, 1)


@pytest.mark.exhaustive
def test_a_power_cut_in_the_middle_of_a_patch(tmp_path):
    try:
        disk = LoopDisk(tmp_path, "ext4", mebibytes=400)
    except CannotMountError:
        pytest.skip("needs the right to mount a file system")
    with disk, Server(disk.path / "data") as server:
        push(tmp_path, 0, server)
        with half_written(tmp_path, 1, server):
            image = disk.cut_power()
    with disk.reboot(image) as place, Server(place / "data") as server:
        assert_next_push_is_a_patch(server, tmp_path)


@pytest.mark.exhaustive
def test_a_disk_that_fills_in_the_middle_of_a_patch(tmp_path, small_disk):
    def takes_writes():
        return run("put", "k", "v", "--keyspace=k", server=server, codes=None).returncode == 0

    disk = small_disk(400)
    with Server(disk / "data", "--disk-floor", "150MiB") as server:
        push(tmp_path, 0, server)
        with half_written(tmp_path, 1, server) as (command, hold):
            with (disk / "other").open("wb") as other:
                os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(disk).free - (100 << 20))
            command.wait_until(lambda: not takes_writes(), "a refused write")
            hold.resume()
            assert command.process.wait(90) != 0 and "disk" in command.stderr.read_text()
        (disk / "other").unlink()
        wait_until(takes_writes, 90, "the server to take writes")
        assert_next_push_is_a_patch(server, tmp_path)
