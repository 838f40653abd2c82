"""`repo restore`: a version of a repository becomes the data directory of a new group."""

import os
import shutil

import pytest

from file_trees import read_tree
from local_files import write_tree
from published_repository import PublishedRepository, each_fault, release
from snapshots import roots
from streamdiff_tools import Server, ndjson, run, run_json, status
from unfinished_pushes import interrupt_push, is_marked, write_release


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))


def restore(repo, target, *flags, codes=(0,)):
    return run("repo", "restore", *repo.reading[1:], "--data-dir", target, *flags, codes=codes)


def test_a_restore_has_every_keyspace_with_its_marks(server, tmp_path):
    repo = PublishedRepository(tmp_path)
    source = write_tree(tmp_path / "tree", release(1))
    os.utime(source / "large", (1_000_000_000, 1_000_000_000))
    ndjson(tmp_path / "users.ndjson", 200)
    run("push", tmp_path / "users.ndjson", "--keyspace", "users", server=server)
    run("push", source, "--archive", "--keyspace", "home", server=server)
    run("push", source, "--atomic", "--keyspace", "site", server=server)
    run("put", "gone", "soon", "--keyspace", "users", server=server)
    run("push", write_release(tmp_path / "first", 1), server=server)
    repo.backup(server)
    run("delete", "gone", "--keyspace", "users", server=server)
    interrupt_push(write_release(tmp_path / "second", 2), server)
    repo.backup(server)

    done = restore(repo, tmp_path / "restored")
    assert "unfinished push of keyspace default" in done.stderr
    assert "keyspace site is versioned" in done.stdout
    with Server(tmp_path / "restored") as restored:
        assert roots(status(restored)) == roots(status(server))
        assert is_marked(restored) and not is_marked(restored, "site")
        run("pull", tmp_path / "home", "--keyspace", "home", "--archive", server=restored)
        assert read_tree(tmp_path / "home") == release(1)
        assert (tmp_path / "home/large").stat().st_mtime == 1_000_000_000

        run("put", "after", "restore", "--keyspace", "users", server=restored)
        run("repo", "backup", repo.url, "--all", *repo.writing, server=restored, codes=(5,))
        (advised,) = (word for word in done.stdout.splitlines()[-1].split() if word.startswith("--"))
        assert repo.backup(restored, advised)["version"] == 3


def test_an_earlier_version_from_an_encrypted_bucket(s3, tmp_path):
    repo = PublishedRepository(tmp_path, url=s3.url, is_encrypted=True)
    pushed = [repo.push(release(number))["root"] for number in (1, 2)]
    for at, version in (("v1", 1), ("2999-01-01", 2)):
        result = run_json("repo", "restore", *repo.reading[1:], "--data-dir", tmp_path / at, "--at", at)
        assert (result["version"], roots(result)) == (version, {"default": pushed[version - 1]})
    with Server(tmp_path / "v1") as restored:
        run("pull", tmp_path / "copy", server=restored)
    assert read_tree(tmp_path / "copy") == release(1)


def test_a_web_server_needs_a_key(nginx, tmp_path):
    repo = PublishedRepository(tmp_path)
    root = repo.push(release(1))["root"]
    (nginx.root / "site").symlink_to(repo.directory)
    command = ["repo", "restore", f"{nginx.url}/site", "--data-dir", tmp_path / "restored"]
    assert "--trust" in run(*command, codes=(5,)).stderr
    assert roots(run_json(*command, "--trust", repo.public_key)) == {"default": root}


def test_damage_leaves_no_directory_and_patches_are_not_needed(tmp_path):
    repo, target = PublishedRepository(tmp_path), tmp_path / "restored"
    repo.push(release(1))
    root = repo.push(release(2))["root"]
    codes = []
    for fault in each_fault(repo.directory):
        repo.forget_indexes()
        done = restore(repo, target, codes=(0, 3))
        codes.append(done.returncode)
        assert (root in done.stdout) == target.exists() == (done.returncode == 0), fault
        shutil.rmtree(target, ignore_errors=True)
    # Only the patch and the first manifest are not needed.
    assert codes.count(0) == 4 and codes.count(3) >= 10


def test_a_directory_with_other_files_is_left_alone(tmp_path):
    repo = PublishedRepository(tmp_path)
    repo.push(release(1))
    target = write_tree(tmp_path / "used", {"notes": b"mine"})
    restore(repo, target, codes=(5,))
    assert read_tree(target) == {"notes": b"mine"}


def test_no_server_accepts_a_killed_restore_and_the_next_one_starts_again(s3, s3_proxy, tmp_path):
    repo, target = PublishedRepository(tmp_path, url=s3.url), tmp_path / "restored"
    root = repo.push(release(1))["root"]
    repo.forget_indexes()
    last = run_json("repo", "restore", *repo.reading[1:], "--data-dir", tmp_path / "counted")["requests"]
    repo.forget_indexes()
    assert s3_proxy.run_killed(last, "repo", "restore", *repo.reading[1:], "--data-dir", target, after=False)
    refused = run("serve", "--data-dir", target, "--listen", "127.0.0.1:0", codes=(1, 5), timeout=60)
    assert "restore" in refused.stderr
    assert root in restore(repo, target).stdout
