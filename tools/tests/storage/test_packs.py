"""Servers store pieces in packs, which kills, damage, full disks, snapshots and restores leave correct."""

import random
import shutil
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from old_layouts import refuse_packs
from replica_group import Group
from retries import eventually
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import Server, run, run_json, wait_until
from test_batched_reads import results, tracer
from test_blob_files import FAULTS
from test_disk_space import MIB, leave_free, tree, wait_for_size
from test_tagged_backups import Export, Repository
from versions import repair


def push(source, *flags, **options):
    return run("push", source, *WHOLE_CHUNKS, *flags, **options)


def packs(server):
    return sorted(server.data_dir.glob("state*/*.pack"))


def pack_bytes(server):
    return sum(path.stat().st_size for path in packs(server))


def log_packs(server):
    return sorted(server.data_dir.glob("wal/*.pack"))


def written_bytes(server):
    return int(Path(f"/proc/{server.pid}/io").read_text().split("wchar: ")[1].split()[0])


def pulled(server, dest, *flags):
    run("pull", dest, *flags, server=server)
    return read_tree(dest)


@pytest.mark.alone
@pytest.mark.main_rows("atomic")
@pytest.mark.parametrize("flags", [(), ("--atomic",)], ids=["plain", "atomic"])
def test_each_member_writes_a_piece_once(flags, group, tmp_path):
    """This needs prompt commits. After a late one the leader makes entries that are too small for a follower's pack."""
    source, leader = tree(tmp_path / "source", 12), group.leader()
    before = [written_bytes(member) for member in group.replicas]
    eventually("push", source, *WHOLE_CHUNKS, *flags, server=group)
    group.agreed()
    for member, earlier in zip(group.replicas, before, strict=True):
        run("compact", server=member)
        # `wchar` also counts what the leader sends.
        assert member is leader or written_bytes(member) - earlier < 1.3 * 12 * MIB
        assert pack_bytes(member) > 11 * MIB
        assert log_packs(member) and all(any(map(pack.samefile, packs(member))) for pack in log_packs(member))
        run("verify", "--deep", server=member)


def test_a_log_on_another_file_system_keeps_packs_of_its_own(small_disk, tmp_path):
    with Server(tmp_path / "data") as server:
        server.stop()
        log = shutil.move(server.data_dir / "wal", small_disk(256))
        (server.data_dir / "wal").symlink_to(log)
        server.start()
        push(tree(tmp_path / "source", 3), server=server)
        server.kill()
        server.start()
        assert pulled(server, tmp_path / "copy") == read_tree(tmp_path / "source")
        assert log_packs(server) and packs(server) and all(pack.stat().st_nlink == 1 for pack in packs(server))


def test_a_member_that_was_down_gets_its_entries_from_packs(group, tmp_path):
    member = group.followers()[0]
    member.stop()
    eventually("push", tree(tmp_path / "source", 6), *WHOLE_CHUNKS, server=group)
    # After a restart, the others have none of these entries in memory.
    for other in group.replicas:
        if other is not member:
            assert log_packs(other)
            other.kill()
            other.start()
    group.rejoin(member)
    group.agreed()
    assert group.status(member)["counters"]["copies_taken"] == 0
    run("verify", "--deep", server=member)


@pytest.mark.main_rows("missing")
@pytest.mark.parametrize("fault", ["value", "missing"])
def test_a_member_that_cannot_replay_its_log_is_repaired(fault, group, tmp_path):
    eventually("push", tree(tmp_path / "source", 3), *WHOLE_CHUNKS, server=group)
    group.agreed()
    member = group.leader()
    member.kill()
    FAULTS[fault](log_packs(member)[0])
    run("check", "--data-dir", member.data_dir, codes=(3,))
    member.start()
    wait_until(lambda: (group.observe(member) or {}).get("counters", {}).get("copies_taken"), 120, "a repair", 0.2)
    assert "the log cannot be replayed" in member.log_text()
    eventually("verify", "--group", server=group)
    run("verify", "--deep", server=member)
    member.stop()
    run("check", "--data-dir", member.data_dir)


def test_a_pull_survives_a_damaged_pack_on_the_follower_that_serves_it(group, tmp_path):
    eventually("push", tree(tmp_path / "source", 2), *WHOLE_CHUNKS, server=group)
    group.agreed()
    member = group.followers()[0]
    FAULTS["value"](packs(member)[0])
    assert pulled(member, tmp_path / "copy") == read_tree(tmp_path / "source")
    assert "a piece does not match its checksum" in member.log_text()


def test_a_single_server_that_cannot_replay_its_log_starts_when_the_pack_is_back(server, tmp_path):
    push(tree(tmp_path / "source", 2), server=server)
    server.kill()
    [pack] = log_packs(server)
    aside = pack.rename(tmp_path / "aside")
    assert str(pack) in run("serve", "--data-dir", server.data_dir, "--listen", "127.0.0.1:0", codes=(3,)).stderr
    aside.rename(pack)
    server.start()
    assert pulled(server, tmp_path / "copy") == read_tree(tmp_path / "source")


def test_the_log_lets_go_of_dropped_pieces(tmp_path):
    with Server(tmp_path / "data", "--watch-history", "0") as server:
        push(tree(tmp_path / "source", 12), server=server)
        assert log_packs(server)
        run("drop", "default", "--yes", server=server)
        wait_until(lambda: not log_packs(server) + packs(server), 60, "the removal of all packs")


def test_a_kill_loses_no_acknowledged_push_and_leaves_no_orphans(server, tmp_path):
    done, cut = tree(tmp_path / "done", 6), tree(tmp_path / "cut", 24)
    push(done, "--keyspace", "done", server=server)
    with BackgroundCommand(tmp_path, "push", cut, *WHOLE_CHUNKS, "--rate-max", "8MB", server=server) as second:
        second.wait_until(lambda: pack_bytes(server) > 8 * MIB, "pieces of the second push")
        server.kill()
        assert second.process.poll() is None
    orphans = packs(server)
    server.start()
    assert pulled(server, tmp_path / "copy", "--keyspace", "done") == read_tree(done)
    # The replay has linked the log's pack again, under another number.
    wait_until(lambda: not orphans[0].exists(), 60, "the removal of a pack that no record names")
    push(cut, server=server)
    run("verify", "--deep", server=server)
    assert pulled(server, tmp_path / "second") == read_tree(cut)


def test_deleted_pieces_free_their_space_and_a_snapshot_keeps_its_own(server, tmp_path):
    source = tree(tmp_path / "source", 16)
    push(source, server=server)
    before, snapshot = read_tree(source), create(server)
    run("verify", "--group", server=server)  # keeps a view of the state for repairs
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
    with Server(small_disk(64) / "data") as server:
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


@pytest.mark.main_rows("value", "cut")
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
def test_a_single_server_names_the_files_of_a_damaged_pack_and_a_push_heals_them(fault, server, tmp_path):
    source = tree(tmp_path / "source", 3)
    push(source, server=server)
    server.stop()
    [pack] = packs(server)
    FAULTS[fault](pack)
    server.start()
    [reading] = run_json("verify", "--deep", server=server, codes=(3,))["replicas"]
    assert {each["keyspace"] for each in reading["damages"]} == {"default"}
    names = [each["key"] for each in reading["damages"]]
    assert len(names) == len(set(names)) == {"value": 1, "missing": 3}[fault]
    create(server, code=3)
    assert "cannot read the file" in run("snapshot", "list", server=server).stdout
    run("push", source, "--repair", server=server)
    assert run_json("status", server=server)["alarms"] == []
    assert pulled(server, tmp_path / "snapshot", "--at", create(server)) == read_tree(source)
    run("verify", "--deep", server=server)
    assert pulled(server, tmp_path / "copy") == read_tree(source)


@pytest.mark.exhaustive
@pytest.mark.parametrize("fault", ["value", "missing"])
def test_a_member_with_packs_is_repaired_by_members_without(fault, tmp_path):
    source = tree(tmp_path / "source", 3)
    group = Group(tmp_path, arguments=WHOLE_CHUNKS)
    member = group.replicas[2]
    for other in group.replicas[:2]:
        refuse_packs(tmp_path, other)
    with group:
        eventually("push", source, *WHOLE_CHUNKS, server=group)
        repair(group, member, lambda replica: FAULTS[fault](packs(replica)[0]))
        if fault == "value":
            assert group.status(member)["counters"]["copy_bytes"] < 200_000
        member.stop()
        assert pack_bytes(member) > 2 * MIB and not packs(group.replicas[0])
        run("check", "--data-dir", member.data_dir)


@pytest.mark.main_rows("Export")
@pytest.mark.parametrize("kind", [Export, Repository])
def test_a_restore_writes_a_large_file_in_the_order_in_which_a_pull_reads_it(kind, server, tmp_path):
    files = {"large": random.Random(1).randbytes(20 * MIB), "small": random.Random(2).randbytes(MIB)}
    push(write_tree(tmp_path / "source", files), server=server)
    backup = kind(tmp_path)
    run(*backup.backup, server=server)
    run(*backup.restore, "--data-dir", tmp_path / "restored")
    run("check", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored", prefix=tracer(tmp_path / "trace")) as restored:
        assert pulled(restored, tmp_path / "copy", *WHOLE_CHUNKS) == files
    reads = results(tmp_path / "trace", "pread64", ".pack")
    assert sum(reads) > 20 * MIB and len(reads) < 100  # for about 1,300 pieces


def test_a_restore_that_fills_the_disk_leaves_nothing_behind(server, small_disk, tmp_path):
    push(tree(tmp_path / "source", 24), server=server)
    backup = Repository(tmp_path)
    run(*backup.backup, server=server)
    restored = small_disk(20) / "restored"
    failed = run(*backup.restore, "--data-dir", restored, codes=(1, 5))
    assert "space" in failed.stderr and not restored.exists()
