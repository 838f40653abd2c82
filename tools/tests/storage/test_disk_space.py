"""A full disk accepts deletions, and deleted entries give their disk space back."""

import contextlib
import errno
import os
import random
import re
import shutil

import pytest

from broken_disk_shim import shim
from idle_processes import wait_until_idle
from old_layouts import refuse_packs
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, run, run_json, status, wait_until

MIB = 1 << 20
DELETED_MIB = int(os.environ.get("STREAMDIFF_DELETED_MIB", 60))


def tree(path, mebibytes):
    """A directory of incompressible files of 1 MiB."""
    path.mkdir()
    source = random.Random(path.name)
    for number in range(mebibytes):
        (path / f"{number:03d}").write_bytes(source.randbytes(MIB))
    return path


def state_bytes(server):
    total = 0
    for path in server.data_dir.glob("state*/*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_size
    return total


def wait_for_size(server, mebibytes, seconds=60):
    wait_until(lambda: state_bytes(server) < mebibytes * MIB, seconds, f"a state below {mebibytes} MiB", pause=0.1)


def leave_free(server, mebibytes):
    """Fills the server's disk, as another program might, and waits until the server has noticed."""
    disk = server.data_dir.parent

    def is_noticed():
        # A flush after an earlier command takes several MiB, which the ballast gives back.
        wait_until_idle(server.pid)
        with open(disk / "ballast", "ab", buffering=0) as file, contextlib.suppress(OSError):
            surplus = shutil.disk_usage(disk).free - mebibytes * MIB
            file.truncate(max(0, file.tell() + min(0, surplus)))
            file.write(bytes(max(0, surplus)))
        left = shutil.disk_usage(disk).free / MIB
        free = re.search(r"only ([\d.]+) MiB", status(server)["read_only"] or "")
        return free and left - 0.5 <= float(free[1]) <= mebibytes

    wait_until(is_noticed, 30, "the disk floor", pause=0.1)


def group_on(small_disk, tmp_path, mebibytes):
    group = Group(tmp_path)
    for member in group.replicas:
        member.data_dir = small_disk(mebibytes) / "data"
    return group


@pytest.mark.exhaustive
@pytest.mark.alone
def test_a_large_deletion_shrinks_the_state_within_20_seconds(server, tmp_path):
    source = tree(tmp_path / "source", DELETED_MIB * 21 // 20)
    run("push", source, server=server)
    run("verify", "--group", server=server)  # keeps a view of the state for repairs
    wait_until(lambda: state_bytes(server) > DELETED_MIB * MIB * 3 // 4, 60, "flushes", pause=0.1)
    for number, path in enumerate(sorted(source.iterdir())):
        if number % 21:
            path.unlink()
    run("push", source, "--delete-anyway", server=server)
    wait_for_size(server, DELETED_MIB // 10, seconds=20)
    run("verify", source, server=server)


def test_a_restart_finds_garbage_that_was_not_yet_compacted(server, tmp_path):
    run("push", tree(tmp_path / "source", 12), server=server)
    run("compact", server=server)
    assert state_bytes(server) > 12 * MIB
    run("drop", "default", "--yes", server=server)
    assert server.stop() == 0
    server.start()
    wait_for_size(server, 1)


def test_compact_reclaims_overwritten_values_on_each_listed_replica(group, tmp_path):
    for name in ("first", "second"):
        run("push", tree(tmp_path / name, 3), "--delete-anyway", server=group)
    group.agreed()
    reports = run_json("compact", server=group)["replicas"]
    assert [report["node_id"] for report in reports] == [1, 2, 3]
    assert all(3 * MIB < report["bytes_after"] < 4 * MIB < report["bytes_before"] for report in reports)
    run("verify", tmp_path / "second", server=group)


@pytest.mark.main_rows("drop-packs")
@pytest.mark.parametrize(("way_out", "pieces_in"), [("drop", "packs"), ("push", "packs"), ("drop", "blobs")])
def test_a_group_that_filled_its_disks_recovers(way_out, pieces_in, small_disk, tmp_path):
    kept, large = tree(tmp_path / "kept", 6), tree(tmp_path / "large", 55)
    group = group_on(small_disk, tmp_path, 64)
    if pieces_in == "blobs":
        for member in group.replicas:
            refuse_packs(tmp_path, member)
    with group:
        group.leader()
        run("push", kept, "--keyspace", "kept", server=group)
        run("push", large, server=group, codes=(4, 5))
        wait_until(lambda: max(map(state_bytes, group.replicas)) > 16 * MIB, 60, "the entries of the push")
        if way_out == "drop":
            eventually("drop", "default", "--yes", server=group)
        else:
            eventually("push", tree(tmp_path / "empty", 0), "--delete-anyway", server=group)
        for member in group.replicas:
            wait_for_size(member, 16)
        eventually("put", "key", "value", "--keyspace", "new", server=group)
        group.agreed()
        run("verify", kept, "--keyspace", "kept", server=group)


def test_a_group_accepts_deletions_until_its_logs_have_no_space(small_disk, tmp_path):
    with group_on(small_disk, tmp_path, 64) as group:
        eventually("put", "key", "value", server=group)
        group.agreed()
        for member in group.replicas:
            leave_free(member, 12)
        assert "drop a keyspace" in run("put", "more", "x", server=group, codes=(5,)).stderr
        run("delete", "key", server=group)
        run("get", "key", server=group, codes=(1,))
        for member in group.replicas:
            leave_free(member, 2)
        run("delete", "other", server=group, codes=(5,))


@pytest.mark.quick
def test_a_completely_full_disk_refuses_compact_and_recovers_without_a_restart(small_disk, tmp_path):
    with Server(small_disk(64) / "data") as server:
        run("put", "key", "value", server=server)
        leave_free(server, 0)
        assert "too little disk space" in run("compact", server=server, codes=(5,)).stderr
        assert run("get", "key", server=server).stdout == "value"
        (server.data_dir.parent / "ballast").unlink()
        run("compact", server=server)
        run("put", "key", "new", server=server)
        assert server.stop() == 0


def test_rocksdb_does_not_depend_on_its_log_file(tmp_path):
    broken = {"BREAK_CALL": "write", "BREAK_PATH": "state/LOG", "BREAK_ERRNO": errno.EDQUOT, "BREAK_TIMES": 0}
    with Server(tmp_path / "data", environment={"LD_PRELOAD": shim(tmp_path), **broken}) as server:
        run("put", "key", "value", server=server)
        assert server.stop() == 0


def test_the_manifest_is_bounded(small_disk, tmp_path):
    with Server(small_disk(64) / "data") as server:
        manifests = set()
        # The MANIFEST records each file's first and last key, and here files end at long keys.
        keys = (random.Random(number).randbytes(4000).hex() for number in range(200))
        (tmp_path / "keys.ndjson").write_text("".join(f'{{"key":"{key}","value":""}}\n' for key in keys))
        run("push", tmp_path / "keys.ndjson", server=server)
        for _ in range(12):
            run("compact", server=server)
            manifests.add((server.data_dir / "state/CURRENT").read_text().strip())
        assert server.stop() == 0
        assert len(manifests) > 1
        assert all(os.path.getsize(path) < MIB for path in server.data_dir.glob("state/MANIFEST-*"))
