"""A replaced piece of a versioned directory stays in its pack."""

import pytest

from atomic_pushes import data_format
from file_trees import read_tree
from old_layouts import refuse_packs
from replica_group import Group
from retries import eventually
from rotten_bits import flip_in, rot
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import Server, run, run_json, status, wait_until
from test_disk_space import MIB, tree
from test_healing import content, heal, publish, release
from test_pack_space import space
from test_packs import pack_bytes, packs, pulled, written_bytes
from test_tagged_backups import Export, Repository
from versions import repair


def database_bytes(server):
    return sum(path.stat().st_size for kind in ("sst", "blob") for path in server.data_dir.glob(f"state*/*.{kind}"))


def test_a_push_writes_only_its_new_pieces_and_a_revert_writes_none(server, tmp_path):
    old, new = tree(tmp_path / "old", 4), tree(tmp_path / "new", 4)
    publish(old, server)
    start = written_bytes(server)
    publish(new, server)
    create(server)  # flushes the database
    pushed = written_bytes(server)
    run("version", "revert", "v1", server=server)
    create(server)
    assert pushed - start < 5 * MIB and written_bytes(server) - pushed < MIB
    counted, surveyed = space(server), run_json("compact", server=server)["replicas"][0]["space"]
    for found in (counted, surveyed):
        assert found["content_bytes"] == pytest.approx(4 * MIB, rel=0.1)
        assert found["history_bytes"] == pytest.approx(4 * MIB, rel=0.2)
    server.kill()
    server.start()
    for version, source in (("v1", old), ("v2", new), ("v3", old)):
        assert pulled(server, tmp_path / version, "--at", version) == read_tree(source)
    run("version", "keep", "1", server=server)
    wait_until(lambda: run("compact", server=server) and pack_bytes(server) < 5 * MIB, 60, "the collection")
    assert pulled(server, tmp_path / "head") == read_tree(old)
    run("verify", "--deep", server=server)


def test_the_scrub_names_the_file_of_a_rotten_old_piece_and_one_push_heals_all_its_versions(server, tmp_path):
    old, new = release(tmp_path, "old", kept="a", model="b"), release(tmp_path, "new", kept="a", model="c")
    publish(old, server)
    publish(new, server)
    run("version", "revert", "v1", server=server)
    publish(new, server)
    rot(server, content("b"))
    found = run("verify", "--deep", server=server, codes=(3,))
    assert "model" in found.stdout + found.stderr
    [alarm] = status(server)["alarms"]
    assert '"model"' in alarm["problem"]
    server.stop()
    assert "model" in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
    server.start()
    assert heal(old, server)["remaining"] == 0 and status(server)["alarms"] == []
    for version in ("v1", "v3"):
        assert pulled(server, tmp_path / version, "--at", version) == read_tree(old)
    run("verify", "--deep", server=server)


def test_members_with_and_without_packs_agree_and_a_repair_puts_old_versions_in_packs(tmp_path):
    old, new = tree(tmp_path / "old", 2), tree(tmp_path / "new", 2)
    group = Group(tmp_path, arguments=WHOLE_CHUNKS)
    refuse_packs(tmp_path, group.replicas[2])
    with group:
        for source in (old, new):
            eventually("push", source, "--atomic", "--delete-anyway", *WHOLE_CHUNKS, server=group)
        eventually("version", "revert", "v1", server=group)
        repair(group, group.replicas[0], lambda each: flip_in(each.data_dir, (new / "000").read_bytes()))
        repair(group, group.replicas[1], lambda each: packs(each)[-1].unlink())
        assert not packs(group.replicas[2])
        member = group.replicas[0]
        member.stop()
        assert database_bytes(member) < MIB
        run("check", "--data-dir", member.data_dir)


@pytest.mark.main_rows("Repository")
@pytest.mark.parametrize("kind", [Export, Repository])
def test_a_restore_puts_all_versions_in_packs(kind, server, tmp_path):
    backup, old, new = kind(tmp_path), tree(tmp_path / "old", 1), tree(tmp_path / "new", 1)
    publish(old, server, "--tag", "old")
    publish(new, server)
    run(*backup.backup, server=server)
    run(*backup.restore, "--data-dir", tmp_path / "restored", "--versions")
    restored = Server(tmp_path / "restored")
    assert data_format(restored) == 12 and database_bytes(restored) < MIB / 2 < 1.5 * MIB < pack_bytes(restored)
    with restored:
        assert pulled(restored, tmp_path / "head") == read_tree(new)
        run("version", "revert", "old", server=restored)
        assert pulled(restored, tmp_path / "reverted") == read_tree(old)
