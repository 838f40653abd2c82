"""One flipped bit costs a backup only the versions that have it. `DamagedBackupTests` tries random histories.

Running this file records an export and a repository that lack their newest version.
"""

import tarfile
from pathlib import Path

import pytest

from file_trees import extract_tar, read_tree
from published_repository import PublishedRepository
from rotten_bits import rot
from streamdiff_tools import ROOT, Server, run, run_json, scratch
from test_healing import content, history, publish, pulled, release
from test_tagged_backups import Repository, each_kind

FIXTURE = ROOT / "Tests/Fixtures/backup-gaps/newest-version.tar.xz"


def missing(*versions, **more):
    return {"keyspace": "default", "missing": "versions", "versions": list(versions), **more}


def publish_tags(server, work, *tags):
    """Each version has a model of its own, and shares its library."""
    for tag in tags:
        publish(release(work, tag, library="shared", model=tag), server, "--tag", tag)


def assert_restored(work, *tags):
    """The last tag has the newest content."""
    with Server(work / "restored") as restored:
        assert {tag for version in history(restored) for tag in version["tags"]} == set(tags)
        assert pulled(restored, work / "newest", "--at", "@newest") == read_tree(work / tags[-1])
        for tag in tags:
            assert pulled(restored, work / f"at-{tag}", "--at", tag) == read_tree(work / tag)


@pytest.mark.main_rows("Repository")
@each_kind
def test_a_damaged_tagged_version_costs_only_that_version(kind, server, tmp_path):
    backup = kind(tmp_path)
    publish_tags(server, tmp_path, "old", "stable", "beta", "canary")
    rot(server, content("stable"))
    assert run_json(*backup.backup, server=server, codes=(3,))["incomplete"] == [missing(2)]
    assert "lacks the tagged v2" in run(*backup.verify, codes=(3,)).stderr
    run(*backup.restore, "--data-dir", tmp_path / "without-versions", "--no-versions")
    restore = run_json(*backup.restore, "--data-dir", tmp_path / "restored", codes=(2,))
    assert restore["incomplete"] == [missing(2)]
    assert_restored(tmp_path, "old", "beta", "canary")
    with Server(tmp_path / "restored") as restored:
        assert "stable" in run("pull", tmp_path / "unnamed", server=restored, codes=(5,)).stderr


@each_kind
def test_a_damaged_newest_version_leaves_the_tagged_ones(kind, server, tmp_path):
    backup = kind(tmp_path)
    publish_tags(server, tmp_path, "old", "stable", "beta", "canary")
    rot(server, content("beta"), content("canary"))
    gaps = [missing(4, newest=True), missing(3)]
    assert run_json(*backup.backup, server=server, codes=(3,))["incomplete"] == gaps
    assert run_json(*backup.verify, codes=(3,))["incomplete"] == gaps
    said = run(*backup.restore, "--data-dir", tmp_path / "without-versions", "--no-versions", codes=(2,)).stderr
    assert "lacks v4, the newest version of keyspace default" in said
    run(*backup.restore, "--data-dir", tmp_path / "restored", codes=(2,))
    assert_restored(tmp_path, "old", "stable")


@pytest.mark.main_rows("incremental")
@pytest.mark.parametrize("flags", [(), ("--full",)], ids=["incremental", "full"])
def test_new_releases_reach_a_repository_that_has_the_damaged_versions(flags, server, tmp_path):
    backup = Repository(tmp_path)
    publish_tags(server, tmp_path, "old", "stable")
    run(*backup.backup, server=server)
    publish_tags(server, tmp_path, "beta", "canary")
    rot(server, content("old"), content("stable"))
    said = run(*backup.backup, *flags, "--keep-last=1", server=server).stderr
    assert "the repository's own copy" in said and '"model"' in said
    run(*backup.verify)
    run(*backup.restore, "--data-dir", tmp_path / "restored")
    assert_restored(tmp_path, "old", "stable", "beta", "canary")


def test_recorded_backups_without_their_newest_version_are_read(server, tmp_path):
    extract_tar(FIXTURE, tmp_path)
    export = tmp_path / "gaps.sdx"
    for tool, *source in [
        ("snapshot", export),
        ("repo", tmp_path / "repository", "--trust", tmp_path / "sign.key.pub"),
    ]:
        restore = run_json(tool, "restore", *source, "--data-dir", tmp_path / tool, codes=(2,))
        assert restore["incomplete"] == [missing(2, newest=True)] and restore["tags"] == {"default": {"stable": 1}}
    assert "lacks v2, the newest version" in run("push", export, server=server).stderr
    assert pulled(server, tmp_path / "copy") == {"page": b"first"}


def record(work):
    repository = PublishedRepository(work)
    with Server(work / "data") as server:
        (work / "first").mkdir()
        (work / "first/page").write_text("first")
        publish(work / "first", server, "--tag=stable")
        publish_tags(server, work, "canary")
        rot(server, content("canary"))
        run("repo", "backup", repository.url, "--all", *repository.writing, server=server, codes=(3,))
        run("snapshot", "export", work / "gaps.sdx", server=server, codes=(3,))
    with tarfile.open(FIXTURE, "w:xz") as archive:
        for name in ("gaps.sdx", "repository", "sign.key.pub"):
            archive.add(work / name, name)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
