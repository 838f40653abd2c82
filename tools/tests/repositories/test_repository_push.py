"""`push --repo`: versions that are published without a server."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from snapshots import write_entries
from stores import KINDS
from streamdiff_tools import BINARY, run, run_json


@pytest.fixture
def site(tmp_path):
    (tmp_path / "site").mkdir()
    for name in "abcd":
        (tmp_path / "site" / name).write_text(f"page {name}\n" * 100)
    return tmp_path / "site"


@pytest.fixture
def repo(tmp_path, site):
    """A repository whose v1 is `site`."""
    run("repo", "init", tmp_path / "repo")
    assert run_json("push", site, "--repo", tmp_path / "repo", "--message", "first")["version"] == 1
    return tmp_path / "repo"


def published(repo, *flags):
    run("pull", repo.parent / "copy", "--repo", repo, "--delete-anyway", *flags)
    return read_tree(repo.parent / "copy")


def test_each_kind_of_source_is_published_beside_the_others(repo, site, server, tmp_path):
    lines = write_entries(tmp_path / "lines", {"k": "v"})
    for name, *source in [("lines", lines), ("archive", site, "--archive"), ("file", site / "a", "--file")]:
        result = run_json("push", *source, "--keyspace", name, "--repo", repo)
        assert result["root"] == run_json("push", *source, "--keyspace", name, server=server)["root"]
    assert published(repo) == read_tree(site)
    assert json.loads(run("pull", "-", "--repo", repo, "--keyspace", "lines").stdout) == {"key": "k", "value": "v"}
    # The keyspace remembers --archive.
    assert run_json("push", site, "--repo", repo, "--keyspace", "archive")["new_version"] is False
    assert "without --archive" in run("push", site, "--archive", "--repo", repo, codes=(5,)).stderr
    assert "directory keyspace" in run("push", lines, "--repo", repo, codes=(5,)).stderr
    assert "first" in run("repo", "log", repo).stdout
    run("repo", "verify", repo)


def test_refusals_and_dry_runs_write_nothing(repo, site):
    before, root = read_tree(repo), run_json("push", site, "--repo", repo)["root"]
    (site / "a").write_text("new")
    assert run_json("push", site, "--repo", repo, "--dry-run", "--if-root", root)["entries_changed"] == 1
    for flags in (["--if-root", "none"], ["--if-root", "0" * 64], ["--if-root", "none", "--dry-run"]):
        run("push", site, "--repo", repo, *flags, codes=(5,))
    for name in "bcd":
        (site / name).unlink()
    for flags in ([], ["--dry-run"]):
        assert "--delete-anyway" in run("push", site, "--repo", repo, *flags, codes=(5,)).stderr
    assert read_tree(repo) == before
    assert run_json("push", site, "--repo", repo, "--delete-anyway", "--if-root", root)["entries_deleted"] == 3
    assert published(repo) == {"a": b"new"}


def test_an_unreadable_file_publishes_nothing(repo, site):
    before = read_tree(repo)
    (site / "a").write_text("new")
    (site / "b").chmod(0)
    prefix = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    push = subprocess.run([*prefix, BINARY, "push", site, "--repo", repo], capture_output=True, text=True)
    assert (push.returncode, "nothing was published" in push.stderr) == (1, True)
    assert read_tree(repo) == before


def test_merges_keep_what_the_source_leaves_out(repo, site):
    expected = read_tree(site)
    (site / "a").unlink()
    (site / "b").write_text("excluded")
    for number in range(9):
        (site / "c").write_text(f"{number}")
        run("push", site, "--repo", repo, "--no-delete", "--exclude", "b")
    assert published(repo) == {**expected, "c": b"8"}
    run("repo", "prune", repo, "--keep-last", "1", "--grace", "0s")
    run("repo", "verify", repo)
    assert published(repo) == {**expected, "c": b"8"}


def test_a_prefix_of_another_database_leaves_other_keys(repo, tmp_path):
    with KINDS["redis"](tmp_path) as store:
        for prefix in ("a/", "b/"):
            store.put(prefix.encode() + b"k", b"value")
            run("push", store.url, "--prefix", prefix, "--repo", repo, "--keyspace", "app")
    lines = run("pull", "-", "--repo", repo, "--keyspace", "app").stdout.splitlines()
    assert [json.loads(line)["key"] for line in lines] == ["a/k", "b/k"]


def test_a_push_does_not_build_on_lost_objects(repo, site):
    first = list((repo / "objects").iterdir())
    (site / "a").write_text("new")
    run("push", site, "--repo", repo)
    for path in first:
        path.unlink()
    before = read_tree(repo)
    for flags in ([], ["--delete-anyway", "--exclude", "b"]):
        assert "--delete-anyway" in run("push", site, "--repo", repo, *flags, codes=(3,)).stderr
    run("repo", "prune", repo, "--keep-last", "1", codes=(3,))
    assert read_tree(repo) == before
    assert run_json("push", site, "--repo", repo, "--delete-anyway")["version"] == 3
    assert published(repo) == read_tree(site)
    for text in ("2-1", "1-", "1-2-3", "1-99999999999"):
        run("repo", "prune", repo, "--forget", text, codes=(64,))
    assert run_json("repo", "prune", repo, "--forget", "v1-v2")["removed"] == [1, 2]
    run("repo", "verify", repo)


def test_racing_pushes_lose_no_keyspace(repo, site):
    names = [f"racer-{number}" for number in range(4)]
    with ThreadPoolExecutor(len(names)) as pool:
        results = list(pool.map(lambda name: run_json("push", site, "--repo", repo, "--keyspace", name), names))
    assert sorted(result["version"] for result in results) == [2, 3, 4, 5]
    for name in names:
        assert published(repo, "--keyspace", name) == read_tree(site)


def test_follow_publishes_each_change(repo, site, tmp_path):
    with BackgroundCommand(tmp_path, "push", site, "--repo", repo, "--follow", "--json") as follower:
        for version in (2, 3):
            (tmp_path / "next").write_text(f"version {version}")
            (tmp_path / "next").rename(site / "a")
            follower.wait_until(lambda v=version: v in [line["version"] for line in follower.lines()], "a version")
    assert published(repo) == read_tree(site)


@pytest.mark.parametrize("flags", [["--force"], ["--server", "127.0.0.1:1"], ["--level", "3"]], ids=lambda f: f[0])
def test_flags_for_a_server_are_refused(flags, tmp_path):
    assert flags[0] in run("push", tmp_path, "--repo", tmp_path / "repo", *flags, codes=(64,)).stderr


def test_a_repository_or_a_private_key_inside_the_source_is_refused(repo, site):
    run("repo", "keygen", site / "sign.key")
    for flags in (["--repo", site / "repo"], ["--repo", repo, "--sign-key", site / "sign.key"]):
        assert f"inside {site}" in run("push", site, *flags, codes=(64,)).stderr
