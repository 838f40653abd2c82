"""Tags in the signed head of a repository.

Running this file records the fixture.
"""

import shutil
import tarfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from channels import TagFollower, release
from file_trees import extract_tar, read_tree
from published_repository import PublishedRepository
from streamdiff_tools import ROOT, run, run_json, scratch

FIXTURE = ROOT / "Tests/Fixtures/repository-tags/data.tar.xz"


@pytest.fixture
def repo(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return PublishedRepository(tmp_path / "publisher")


def change(repo, command, *arguments, codes=(0,)):
    return run("repo", command, repo.url, *arguments, *repo.writing, codes=codes)


def release_to_stable(repo, files):
    change(repo, "tag", f"v{repo.push(files)['version']}", "stable", "--move")


def listed(repo):
    log = run_json("repo", "log", *repo.reading[1:])
    tags = {each["tag"]: (each["version"], each["previous"]) for each in log["tags"]}
    return sorted(each["version"] for each in log["versions"]), tags


def test_a_reader_follows_a_tag_forward_and_back(repo, tmp_path):
    repo.push(release(1))
    with TagFollower(tmp_path / "site", "stable", "--from", *repo.reading[1:], "--interval", "50ms") as follower:
        follower.wait_for_message("has no tag stable")
        assert not repo.push(release(1), "--tag", "stable")["new_version"]
        follower.wait_for(1)
        repo.push(release(2))
        before = (repo.directory / "head").read_bytes()
        release_to_stable(repo, release(3))
        follower.wait_for(3)
        change(repo, "tag", "v1", "stable", "--move", "--if-version", "v3")
        follower.wait_for(1)
        change(repo, "untag", "stable", "--yes")
        follower.wait_for_message("has no tag stable", 2)
        assert follower.activated() == [1, 3, 1] and read_tree(tmp_path / "site/current") == release(1)
    # An earlier head has a valid signature, and a tag that has since been withdrawn.
    repo.replace_head(before)
    repo.refusal(tmp_path / "replayed", "--at", "stable", code=3)


def test_a_prune_keeps_the_versions_of_a_tag(repo, tmp_path):
    for number in (1, 2, 3):
        release_to_stable(repo, release(number))
    for number in (4, 5):
        repo.push(release(number))
    assert "previous of tag stable" in change(repo, "prune", "--keep-last", 1, "--grace", "0s", "--repack").stdout
    assert listed(repo) == ([2, 3, 5], {"stable": (3, 2)})
    assert "has the tag stable" in change(repo, "prune", "--forget", "v3", codes=(5,)).stderr
    change(repo, "prune", "--forget", "v2")
    assert listed(repo) == ([3, 5], {"stable": (3, None)})
    repo.pull(tmp_path / "copy", "--at", "stable")
    assert read_tree(tmp_path / "copy") == release(3)
    run("repo", "verify", *repo.reading[1:])


def test_a_tag_that_is_taken_or_looks_like_a_date_publishes_nothing(repo, tmp_path):
    repo.push(release(1), "--tag", "stable")
    shutil.copytree(repo.work / "source", tmp_path / "next")
    (tmp_path / "next/number").write_text("2")
    push = ("push", tmp_path / "next", "--repo", repo.url, *repo.writing, "--tag")
    for flags in ((), ("--dry-run",), ("--exclude", "*.log")):
        assert "`streamdiff repo tag` with --move" in run(*push, "stable", *flags, codes=(5,)).stderr
    assert "for a date" in run(*push, "2026-03-01", codes=(64,)).stderr
    assert "no tag other" in change(repo, "untag", "other", codes=(1,)).stderr
    assert "no tag other" in repo.refusal(tmp_path / "copy", "--at", "other", code=1)
    assert listed(repo) == ([1], {"stable": (1, None)})


def test_one_of_eight_racing_moves_wins(repo):
    repo.push(release(1), "--tag", "stable")
    repo.push(release(2))
    with ThreadPoolExecutor(8) as pool:
        arguments = ("v2", "stable", "--move", "--if-version", "v1")
        codes = pool.map(lambda _: change(repo, "tag", *arguments, codes=(0, 5)).returncode, range(8))
        assert sorted(codes) == [0] + [5] * 7


def test_the_recorded_repository_opens(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    reading = (tmp_path / "repository", "--trust", tmp_path / "sign.key.pub")
    assert run_json("repo", "log", *reading)["tags"] == [{"tag": "stable", "version": 2, "previous": 1}]
    run("pull", tmp_path / "copy", "--repo", *reading, "--at", "stable")
    assert read_tree(tmp_path / "copy") == {"number": b"2"}


def record(work):
    repo = PublishedRepository(work)
    for number in (b"1", b"2"):
        release_to_stable(repo, {"number": number})
    repo.push({"number": b"3"})
    FIXTURE.parent.mkdir(exist_ok=True)
    with tarfile.open(FIXTURE, "w:xz") as archive:
        for name in ("repository", "sign.key.pub"):
            archive.add(work / name, name)


if __name__ == "__main__":
    with scratch() as directory:
        record(Path(directory))
