"""`serve --packs` stores pieces in packs, which kills, damage, full disks, snapshots and restores leave correct.

Running this file records the fixture of data format 9.
"""

import random
import tarfile
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from replica_group import Group
from retries import eventually
from snapshots import create
from streamdiff_tools import ROOT, Server, run, run_json, scratch, wait_until
from test_blob_files import FAULTS
from test_disk_space import MIB, leave_free, state_bytes, tree, wait_for_size
from test_tagged_backups import Export, Repository
from versions import repair

# The controller may otherwise choose chunks that are too small for a pack.
CHUNKS = ("--policy", "fixed", "--chunk", "1MiB")
FIXTURE = ROOT / "Tests/Fixtures/format-9/data.tar.xz"


@pytest.fixture
def server(tmp_path):
    with Server(tmp_path / "data", "--packs") as running:
        yield running


def push(source, *flags, **options):
    return run("push", source, *CHUNKS, *flags, **options)


def packs(server):
    return sorted(server.data_dir.glob("state*/*.pack"))


def pack_bytes(server):
    return sum(path.stat().st_size for path in packs(server))


def pulled(server, dest, *flags):
    run("pull", dest, *flags, server=server)
    return read_tree(dest)


def test_a_directory_keeps_its_format_until_the_flag_and_then_keeps_packs(tmp_path):
    data, trees = tmp_path / "data", {}
    for name, flags, number in (("before", (), 1), ("with", ("--packs",), 9), ("after", (), 9)):
        with Server(data, *flags) as server:
            trees[name] = tree(tmp_path / name, 2)
            earlier = pack_bytes(server)
            push(trees[name], "--keyspace", name, server=server)
            assert (data / "format").read_text() == f"streamdiff data {number}\n"
            assert (pack_bytes(server) - earlier > MIB) == (number == 9)
            for each, source in trees.items():
                assert pulled(server, tmp_path / f"{name}-{each}", "--keyspace", each) == read_tree(source)
            server.stop()
    run("check", "--data-dir", data)


def test_a_kill_loses_no_acknowledged_push_and_leaves_no_orphans(server, tmp_path):
    done, cut = tree(tmp_path / "done", 6), tree(tmp_path / "cut", 24)
    push(done, "--keyspace", "done", server=server)
    with BackgroundCommand(tmp_path, "push", cut, *CHUNKS, "--rate-max", "8MB", server=server) as second:
        second.wait_until(lambda: pack_bytes(server) > 8 * MIB, "pieces of the second push")
        server.kill()
        assert second.process.poll() is None
    orphans = packs(server)
    server.start()
    assert pulled(server, tmp_path / "copy", "--keyspace", "done") == read_tree(done)
    # The replay has written their pieces again.
    wait_until(lambda: not orphans[0].exists(), 60, "the removal of a pack that no record names")
    push(cut, server=server)
    run("verify", "--deep", server=server)
    assert pulled(server, tmp_path / "second") == read_tree(cut)


def test_deleted_pieces_free_their_space_and_a_snapshot_keeps_its_own(server, tmp_path):
    source = tree(tmp_path / "source", 16)
    push(source, server=server)
    before, snapshot = read_tree(source), create(server)
    for path in sorted(source.iterdir())[2:]:
        path.unlink()
    push(source, "--delete-anyway", server=server)
    wait_for_size(server, 4)
    assert pulled(server, tmp_path / "now") == read_tree(source)
    assert pulled(server, tmp_path / "then", "--at", snapshot) == before
    (source / "000").unlink()
    push(source, "--delete-anyway", server=server)
    [report] = run_json("compact", server=server)["replicas"]
    assert report["bytes_after"] < 1.2 * MIB < 2 * MIB < report["bytes_before"]
    server.stop()
    run("check", "--data-dir", server.data_dir)


def test_a_drop_frees_a_full_disk(small_disk, tmp_path):
    kept = tree(tmp_path / "kept", 6)
    with Server(small_disk(64) / "data", "--packs") as server:
        push(kept, "--keyspace", "kept", server=server)
        push(tree(tmp_path / "large", 55), server=server, codes=(4, 5))
        assert pack_bytes(server) > 16 * MIB
        leave_free(server, 12)
        server.kill()
        server.start()
        eventually("drop", "default", "--yes", server=server)
        wait_for_size(server, 9)
        eventually("put", "key", "value", "--keyspace", "new", server=server)
        assert pulled(server, tmp_path / "copy", "--keyspace", "kept") == read_tree(kept)


@pytest.mark.parametrize("fault", ["value", "cut", "missing"])
def test_check_and_a_pull_name_a_damaged_pack(fault, server, tmp_path):
    push(tree(tmp_path / "source", 2), server=server)
    server.stop()
    [pack] = packs(server)
    FAULTS[fault](pack)
    damages = run_json("check", "--data-dir", server.data_dir, codes=(3,))["damages"]
    assert str(pack) in {each["path"] for each in damages}
    server.start()
    assert pack.name in run("pull", tmp_path / "copy", server=server, codes=(3,)).stderr


@pytest.mark.parametrize("fault", ["value", "missing"])
def test_a_member_with_packs_is_repaired_by_members_without(fault, tmp_path):
    source = tree(tmp_path / "source", 3)
    group = Group(tmp_path, arguments=CHUNKS)
    member = group.replicas[2]
    member.arguments = (*member.arguments, "--packs")
    with group:
        eventually("push", source, *CHUNKS, server=group)
        repair(group, member, lambda replica: FAULTS[fault](packs(replica)[0]))
        if fault == "value":
            assert group.status(member)["counters"]["copy_bytes"] < 200_000
        member.stop()
        assert pack_bytes(member) > 2 * MIB and not packs(group.replicas[0])
        run("check", "--data-dir", member.data_dir)


@pytest.mark.parametrize("kind", [Export, Repository])
@pytest.mark.parametrize("flags", [(), ("--packs",)])
def test_a_restore_chooses_the_layout(kind, flags, server, tmp_path):
    backup, trees = kind(tmp_path), [tree(tmp_path / name, 2) for name in ("old", "new")]
    push(trees[0], "--atomic", "--tag", "old", server=server)
    push(trees[1], "--atomic", "--delete-anyway", server=server)
    run(*backup.backup, server=server)
    run(*backup.restore, "--data-dir", tmp_path / "restored", "--versions", *flags)
    with Server(tmp_path / "restored") as restored:
        assert (pack_bytes(restored) > MIB) == bool(flags) and state_bytes(restored) > 3 * MIB
        assert ((restored.data_dir / "format").read_text() == "streamdiff data 9\n") == bool(flags)
        assert pulled(restored, tmp_path / "head") == read_tree(trees[1])
        assert pulled(restored, tmp_path / "tagged", "--at", "old") == read_tree(trees[0])


def recorded_files(name):
    """Snappy shrinks the pieces of one file and not those of the other. The archive shrinks both."""
    numbers = random.Random(name)
    return {
        "text": b"".join(b"line %d of %s\n" % (number, name.encode()) for number in range(10_000)),
        "letters": bytes(numbers.choices(b"0123456789abcdefghijklmnopqrstuv", k=150_000)),
    }


def test_recorded_format_9_opens(tmp_path):
    with tarfile.open(FIXTURE) as archive:
        archive.extractall(tmp_path, filter="data")
    data = tmp_path / "data"
    assert (data / "format").read_text() == "streamdiff data 9\n" and list(data.glob("state/*.pack"))
    run("check", "--data-dir", data)
    with Server(data) as server:
        assert pulled(server, tmp_path / "copy") == recorded_files("packed")
        run("verify", "--deep", server=server)


def record(work):
    with Server(work / "data", "--packs") as server:
        push(write_tree(work / "source", recorded_files("packed")), server=server)
        server.stop()
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        logs = (f"wal/{log.name}" for log in work.glob("data/wal/log-*"))
        for name in ("format", "mode", "layout", "identity", "state", *logs):
            if (work / "data" / name).exists():
                archive.add(work / "data" / name, f"data/{name}")


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
