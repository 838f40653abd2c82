"""A repository keeps the state before an accident, and gives up content that must go."""

import json
import random

import pytest

from file_trees import read_tree
from local_files import write_tree
from snapshots import write_entries
from streamdiff_tools import run, run_json, wait_until

KEEP_ONE = ("--keep-last=1", "--grace=0s")


@pytest.fixture
def repo(tmp_path):
    run("repo", "init", tmp_path / "repo")
    return tmp_path / "repo"


def listed(repo):
    return sorted(each["version"] for each in run_json("repo", "log", repo)["versions"])


def keys(repo, version):
    lines = run("pull", "-", "--repo", repo, "--keyspace=users", f"--at=v{version}").stdout.splitlines()
    return {json.loads(line)["key"] for line in lines}


@pytest.mark.parametrize("accident", ["deletion", "drop"])
def test_the_version_before_a_loss_outlasts_prunes_until_it_is_forgotten(server, repo, tmp_path, accident):
    users = {f"user/{number}": "x" for number in range(100)}
    run("put", "k", "v", server=server)
    run("push", write_entries(tmp_path / "users", users), "--keyspace=users", server=server)
    backup = ("repo", "backup", repo, "--all", *KEEP_ONE)
    run(*backup, server=server)
    if accident == "drop":
        run("drop", "users", "--yes", server=server)
    else:
        rest = write_entries(tmp_path / "rest", {"user/1": "x"})
        run("push", rest, "--keyspace=users", "--delete-anyway", server=server)
    assert "v1" in run(*backup, server=server).stderr
    for number in range(3):
        run("put", f"new/{number}", "v", "--keyspace=users", server=server)
        run(*backup, server=server)
    assert listed(repo) == [1, 2, 5] and keys(repo, 1) == set(users)

    assert "--forget v1" in run("repo", "prune", repo, *KEEP_ONE, "--forget=v2").stdout
    assert keys(repo, 1) == set(users)
    run("repo", "prune", repo, *KEEP_ONE, "--forget=v1")
    assert listed(repo) == [5]


def test_keys_that_expire_keep_no_version(server, repo):
    run("put", "stays", "v", "--keyspace=users", server=server)
    run("put", "far", "v", "--ttl=1h", "--keyspace=users", server=server)
    for number in range(10):
        run("put", f"session/{number}", "v", "--ttl=1h", "--keyspace=users", server=server)
    run("repo", "backup", repo, "--all", server=server)
    # Their deadlines in v1 lie ahead, so this is a loss.
    for number in range(10):
        run("delete", f"session/{number}", "--keyspace=users", server=server)
    run("repo", "backup", repo, "--all", *KEEP_ONE, server=server)
    assert listed(repo) == [1, 2]

    # A busy machine needs a longer time to get all sessions into a backup.
    for seconds in (1, 3, 9, 27):
        for number in range(10):
            run("put", f"session/{number}", "v", f"--ttl={seconds}s", "--keyspace=users", server=server)
        (held,) = run_json("repo", "backup", repo, "--all", server=server)["keyspaces"]
        wait_until(lambda: "session" not in run("scan", "--keyspace=users", server=server).stdout, 60, "the expiry")
        if held["entries"] == 12:
            break
    assert held["entries"] == 12
    run("repo", "backup", repo, "--all", *KEEP_ONE, server=server)
    assert listed(repo)[:-1] == [1, 2]


def test_at_reads_a_removed_version_during_its_grace_period(repo, tmp_path):
    for number in (1, 2):
        run("push", write_tree(tmp_path / "source", {"page": b"%d" % number}), "--repo", repo)
    run("repo", "prune", repo, "--keep-last=1")
    assert listed(repo) == [2] and run_json("repo", "log", repo)["in_grace"] == [1]
    run("pull", tmp_path / "copy", "--repo", repo, "--at=v1")
    assert read_tree(tmp_path / "copy") == {"page": b"1"}
    run("repo", "prune", repo, "--grace=0s")
    assert "pruned" in run("pull", tmp_path / "copy", "--repo", repo, "--at=v1", codes=(1,)).stderr


def test_a_repack_removes_a_deleted_secret_from_layers_and_patches(repo, tmp_path):
    noise = random.Random(1).randbytes
    # Random bytes are stored as they are, so a search finds them.
    first, second = noise(5000), noise(5000)
    site = {f"page-{number}": noise(20_000) for number in range(10)}
    versions = [site | {"first": first}, site | {"second": second}, site, site | {"new": b"1"}]
    for number, files in enumerate(versions):
        run("push", write_tree(tmp_path / f"source-{number}", files), "--repo", repo)

    def holders(secret):
        return sum(secret[1000:1100] in content for content in read_tree(repo).values())

    assert "--repack" in run("repo", "prune", repo, "--forget=v1-v2").stdout
    assert (holders(first), holders(second)) == (1, 2)
    before = read_tree(repo)
    assert run_json("repo", "prune", repo, "--repack", "--dry-run")["dead_bytes"] > 15_000
    assert read_tree(repo) == before

    result = run_json("repo", "prune", repo, "--repack")
    assert (result["repacked"], result["dead_bytes"]) == (2, 0)
    assert (holders(first), holders(second)) == (0, 0)
    run("repo", "verify", repo)
    for number in (3, 4):
        result = run_json("pull", tmp_path / "copy", "--repo", repo, f"--at=v{number}")
        assert read_tree(tmp_path / "copy") == versions[number - 1]
    assert result["patches"] == 1


def test_a_prune_deletes_only_its_own_temporary_files(repo):
    foreign = {name: b"mine" for name in ("upload-invoice.pdf", "upload-2024", "upload-0123456789abcdef.txt")}
    write_tree(repo / "tmp", foreign | {"upload-0123456789abcdef": b"left"})
    assert run_json("repo", "prune", repo)["foreign_objects"] == 3
    assert read_tree(repo / "tmp", skip=lambda path: path.name == "lock") == foreign
