"""Damage stops only the backups that need the piece, and a backup heals what it holds.

Running this file records an export and a repository with gaps.
"""

import tarfile
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from file_trees import extract_tar, read_tree
from published_repository import PublishedRepository
from retries import eventually
from rotten_bits import flip_in, rot
from snapshots import WHOLE_CHUNKS, create
from streamdiff_tools import ROOT, Server, run, run_json, scratch, status
from test_healing import content, heal, publish, pulled, release
from test_tagged_backups import Repository

FIXTURE = ROOT / "Tests/Fixtures/backup-gaps/backups.tar.xz"


def two_versions(server, work, *flags):
    """Keyspace `default` gets two versions of one file, and `other` a key."""
    old, new = release(work, "old", kept="a", model="b"), release(work, "new", kept="a", model="c")
    publish(old, server, *flags)
    publish(new, server)
    run("put", "key", "first", "--keyspace", "other", server=server)
    return old, new


def other_value(server):
    return run("get", "key", "--keyspace", "other", server=server).stdout.strip()


def test_an_export_heals_a_tagged_version_and_messages_name_it(server, tmp_path):
    old, _ = two_versions(server, tmp_path, "--tag", "stable")
    run("snapshot", "export", tmp_path / "yesterday.sdx", server=server)
    rot(server, content("b"))
    assert "in v1 (stable);" in run("verify", "--deep", server=server, codes=(3,)).stdout
    [alarm] = status(server)["alarms"]
    assert alarm["problem"].endswith('"model", in v1 (stable)')
    assert heal(tmp_path / "yesterday.sdx", server)["healed"] == 1
    assert pulled(server, tmp_path / "copy", "--at", "stable") == read_tree(old)


def test_a_tag_does_not_move_to_a_damaged_version_but_rolls_back_to_it(server, tmp_path):
    two_versions(server, tmp_path, "--tag", "stable")
    run("version", "tag", "v2", "stable", "--move", server=server)
    rot(server, content("b"))
    assert '"model"' in run("version", "tag", "v1", "stable", "--move", server=server, codes=(3,)).stderr
    rollback = run("rollback", "default", server=server)
    assert "to v1" in rollback.stdout and '"model"' in rollback.stderr
    assert run("version", "tag", "v2", "stable", "--move", "--allow=withdrawn", server=server).stderr == ""


@pytest.mark.parametrize("pieces_in", ["packs", "blobs"])
def test_rot_in_an_untagged_old_version_stops_no_backup(server, tmp_path):
    _, new = two_versions(server, tmp_path)
    rot(server, content("b"))
    found = run("verify", "--deep", server=server, codes=(3,)).stdout
    assert 'default "model"' in found and "in v1;" in found
    export = run_json("snapshot", "export", tmp_path / "all.sdx", "--at", create(server, code=3), server=server)
    assert "incomplete" not in export and not export["partial"]
    run("verify", new, server=server)
    run("verify", tmp_path / "all.sdx", server=server)
    run(*Repository(tmp_path).backup, server=server)


def test_an_export_that_needs_a_damaged_piece_saves_the_rest_and_replaces_no_file(server, tmp_path):
    two_versions(server, tmp_path)
    file = tmp_path / "all.sdx"
    run("snapshot", "export", file, server=server)
    earlier = file.read_bytes()
    run("put", "key", "second", "--keyspace", "other", server=server)
    rot(server, content("c"))
    export = run_json("snapshot", "export", file, server=server, codes=(3,))
    assert export["incomplete"] == [{"keyspace": "default", "missing": "keyspace"}] and file.read_bytes() == earlier
    piped = run("snapshot", "export", "-", server=server, codes=(3,), text=False).stdout
    assert b"lacks keyspace default" in run("snapshot", "verify", "-", stdin=piped, text=False, codes=(3,)).stderr
    assert "lacks keyspace default" in run("push", export["path"], server=server, codes=(1,)).stderr
    restore = run("snapshot", "restore", export["path"], "--data-dir", tmp_path / "restored", codes=(2,))
    assert "lacks keyspace default" in restore.stderr
    with Server(tmp_path / "restored") as restored:
        assert other_value(restored) == "second"


def test_a_repository_keeps_the_last_whole_copy_of_a_damaged_keyspace(server, tmp_path):
    backup, old = Repository(tmp_path), release(tmp_path, "old", model="b")
    publish(old, server)
    run(*backup.backup, server=server)
    new = release(tmp_path, "new", model="c")
    publish(new, server)
    rot(server, content("c"))
    for value in ("first", "second"):
        run("put", "key", value, "--keyspace", "other", server=server)
        failure = run(*backup.backup, "--keep-last", "1", server=server, codes=(3,)).stderr
        assert "old copy of keyspace default, from v1" in failure and '"model"' in failure
    assert not run_json(*backup.backup, server=server, codes=(3,))["new_version"]
    assert any("old copy" in alarm["problem"] for alarm in status(server)["alarms"])
    pull = ("pull", tmp_path / "pulled", *backup.repo.reading, "--keyspace", "default", "--delete-anyway")
    assert "from v1" in run(*pull).stderr
    restore = run(*backup.restore, "--data-dir", tmp_path / "restored", codes=(2,))
    assert "old copy of keyspace default, from v1" in restore.stderr
    run(*backup.verify, "--quick", codes=(3,))
    with Server(tmp_path / "restored") as restored:
        assert other_value(restored) == "second" and pulled(restored, tmp_path / "copy") == read_tree(old)
    assert heal(new, server)["healed"] == 1
    assert "incomplete" not in run_json(*backup.backup, server=server)
    run(*backup.verify)
    assert run(*pull).stderr == ""
    assert read_tree(tmp_path / "pulled") == read_tree(new)


def test_a_continuous_backup_goes_on_with_the_other_keyspaces(server, tmp_path):
    backup = Repository(tmp_path)
    two_versions(server, tmp_path)
    flip_in(server.data_dir, content("c"))
    with BackgroundCommand(tmp_path, *backup.backup, "--follow", "--interval", "50ms", server=server) as follower:
        follower.wait_until(lambda: "backed up v1" in follower.stdout.read_text(), "the first version")
        run("put", "key", "second", "--keyspace", "other", server=server)
        follower.wait_until(lambda: "backed up v2" in follower.stdout.read_text(), "the second version")
        assert follower.stderr.read_text().count("the backup lacks keyspace default") == 1


def test_a_continuous_backup_prunes_nothing_while_it_is_incomplete(server, tmp_path):
    backup = Repository(tmp_path)
    run("put", "key", "before", "--keyspace", "other", server=server)
    run(*backup.backup, server=server)
    two_versions(server, tmp_path)
    flip_in(server.data_dir, content("c"))
    follow = (*backup.backup, "--follow", "--interval", "50ms", "--keep-last", "1")
    with BackgroundCommand(tmp_path, *follow, server=server) as follower:
        follower.wait_until(lambda: "backed up v2" in follower.stdout.read_text(), "an incomplete version")
        # The first prune is due between the first two rounds.
        run("put", "key", "second", "--keyspace", "other", server=server)
        follower.wait_until(lambda: "backed up v3" in follower.stdout.read_text(), "the next version")
        assert "lacks keyspace default" in follower.stderr.read_text()
    assert len(run_json("repo", "log", *backup.repo.reading[1:])["versions"]) == 3


def test_an_export_continues_on_another_member_if_only_the_leader_is_damaged(group, tmp_path):
    eventually("push", release(tmp_path, "source", model="b"), *WHOLE_CHUNKS, server=group)
    group.agreed()
    leader = group.leader()
    flip_in(leader.data_dir, content("b"))
    assert "incomplete" not in run_json("snapshot", "export", tmp_path / "all.sdx", server=group)
    assert "does not match its checksum" in leader.log_text()


def test_recorded_gaps_are_read(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    export = run_json("snapshot", "verify", tmp_path / "gaps.sdx", codes=(3,))
    assert export["incomplete"] == [{"keyspace": "default", "missing": "keyspace"}] and not export["partial"]
    repository = (tmp_path / "repository", "--trust", tmp_path / "sign.key.pub")
    restored = run_json("repo", "restore", *repository, "--data-dir", tmp_path / "restored", codes=(2,))
    assert restored["incomplete"] == [{"keyspace": "default", "missing": "changes", "since_version": 1}]


def record(work):
    repository = PublishedRepository(work)
    backup = ("repo", "backup", repository.url, "--all", *repository.writing)
    with Server(work / "data") as server:
        (work / "first").mkdir()
        (work / "first/file").write_text("first")
        publish(work / "first", server)
        run("put", "key", "value", "--keyspace", "other", server=server)
        run(*backup, server=server)
        publish(release(work, "second", model="b"), server)
        rot(server, content("b"))
        run(*backup, server=server, codes=(3,))
        run("snapshot", "export", work / "gaps.sdx", server=server, codes=(3,))
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        for name in ("gaps.sdx", "repository", "sign.key.pub"):
            archive.add(work / name, name)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
