"""`pull --repo`: a pull without a server, from storage that is not trusted."""

import json
import os
import random
import shutil

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from published_repository import PublishedRepository, each_fault, release
from streamdiff_tools import run, run_json
from unfinished_pushes import interrupt_push, write_release

FOLLOW = ["--follow", "--interval", "50ms", "--json"]


@pytest.fixture
def repo(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    return PublishedRepository(tmp_path)


@pytest.fixture
def dest(tmp_path):
    return tmp_path / "dest"


def test_an_update_takes_a_patch_and_an_unchanged_copy_no_index(repo, dest):
    first = repo.push(release(1))
    result = repo.pull(dest)
    assert (result["version"], result["root"], result["mode"]) == (1, first["root"], "full")
    assert read_tree(dest) == release(1)

    repo.forget_indexes()
    result = repo.pull(dest)
    assert (result["mode"], result["requests"]) == ("equal", 2)

    repo.push(release(2))
    update = repo.pull(dest)
    assert (update["version"], update["patches"], update["requests"]) == (2, 1, 3)
    assert 0 < update["bytes_received"] < len(release(2)["large"]) / 10
    assert read_tree(dest) == release(2)

    repo.push(release(3))
    repo.push(release(4))
    assert repo.pull(dest)["patches"] == 2
    assert read_tree(dest) == release(4)


def test_an_edited_copy_fetches_only_the_blocks_that_it_lacks(repo, dest):
    files = release(1) | {"ballast": random.Random(0).randbytes(6_000_000)}
    repo.push(files)
    repo.pull(dest)
    repo.forget_indexes()
    write_tree(dest, {"d0/f0": b"edited", "extra": b"local"})
    result = repo.pull(dest, "--delete")
    assert (result["patches"], result["entries_deleted"]) == (0, 1)
    assert result["bytes_received"] < 2_000_000 and result["requests"] <= 6
    assert read_tree(dest) == files


def test_a_large_file_is_fetched_once_and_in_long_ranges(repo, dest):
    # The client holds about 12 MiB of blocks, each of 256 KiB.
    files = {"large": random.Random(0).randbytes(48 << 20)}
    repo.push(files)
    result = repo.pull(dest)
    assert result["bytes_received"] < 1.1 * len(files["large"]) and result["requests"] < 48
    assert (dest / "large").read_bytes() == files["large"]


def test_at_takes_a_version_or_a_time(repo, dest):
    repo.push(release(1))
    repo.push(release(2))
    assert repo.pull(dest, "--at", "v1")["version"] == 1
    assert read_tree(dest) == release(1)
    assert repo.pull(dest, "--at", "2999-01-01T00:00")["version"] == 2
    assert "no version from" in repo.refusal(dest, "--at", "2001-01-01", code=1)
    assert "does not exist" in repo.refusal(dest, "--at", "v9", code=1)
    assert read_tree(dest) == release(2)


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("is_patched", [False, True])
def test_the_guards_and_filters_of_a_pull_apply(repo, dest, is_patched):
    repo.push(release(1))
    repo.pull(dest)
    local = {} if is_patched else {"local.log": b"mine"}
    write_tree(dest, local)
    kept = {"large": release(1)["large"], "new": b"new"}
    repo.push(kept, "--delete-anyway")

    assert "--delete-anyway" in repo.refusal(dest, code=5)
    preview = repo.pull(dest, "--dry-run", code=5)
    assert {"key": "new", "how": "write"} in preview["keys"] and "refused" in preview
    assert read_tree(dest) == release(1) | local

    if is_patched:
        assert repo.pull(dest, "--delete-anyway")["patches"] == 1
        assert read_tree(dest) == kept
    else:
        repo.pull(dest, "--no-delete")
        assert read_tree(dest) == release(1) | local | kept
        write_tree(dest, {"new": b"mine"})
        repo.pull(dest, "--delete-anyway", "--exclude", "*.log", "--exclude", "/new")
        assert read_tree(dest) == kept | local | {"new": b"mine"}


def test_a_part_of_the_tree_with_its_changes_listed(repo, dest):
    repo.push(release(1))
    listed = run("pull", dest, *repo.reading, "--path", "d1", "--verbose").stdout
    part = {name: data for name, data in release(1).items() if name.startswith("d1/")}
    assert read_tree(dest) == part
    assert all(name in listed for name in part)
    assert "nowhere" in repo.refusal(dest, "--path", "nowhere", code=1)


def test_every_kind_of_destination(repo, server, tmp_path):
    lines = [json.dumps({"id": f"user{number:03}", "n": number}) + "\n" for number in range(300)]
    (tmp_path / "users.ndjson").write_text("".join(lines))
    source = write_tree(tmp_path / "tree", release(1))
    os.utime(source / "large", (1_000_000_000, 1_000_000_000))
    run("push", tmp_path / "users.ndjson", "--key", "id", "--keyspace", "users", server=server)
    run("push", source / "large", "--file", "--keyspace", "image", server=server)
    run("push", source, "--archive", "--keyspace", "home", server=server)
    repo.backup(server)

    assert "home, image, users" in repo.refusal(tmp_path / "unnamed", code=1)
    repo.pull(tmp_path / "values", "--keyspace", "users", "--values")
    assert (tmp_path / "values").read_text() == "".join(lines)
    repo.pull(tmp_path / "entries", "--keyspace", "users")
    printed = run("pull", "-", "--keyspace", "users", *repo.reading).stdout
    assert printed == (tmp_path / "entries").read_text()
    assert printed == run("pull", "-", "--keyspace", "users", server=server).stdout
    repo.pull(tmp_path / "image", "--keyspace", "image", "--file")
    assert (tmp_path / "image").read_bytes() == release(1)["large"]
    repo.pull(tmp_path / "home", "--keyspace", "home", "--archive")
    assert read_tree(tmp_path / "home") == release(1)
    assert (tmp_path / "home/large").stat().st_mtime == 1_000_000_000
    assert "is a plain keyspace" in repo.refusal(tmp_path / "home", "--keyspace", "users", code=5)


def test_a_damaged_or_missing_object_never_makes_a_wrong_file(repo, dest, tmp_path):
    repo.push(release(1))
    repo.pull(tmp_path / "old")
    repo.push(release(2))
    fresh, updates = [], []
    for fault in each_fault(repo.directory):
        for start, outcomes in (({}, fresh), (release(1), updates)):
            repo.forget_indexes()
            shutil.rmtree(dest, ignore_errors=True)
            if start:
                shutil.copytree(tmp_path / "old", dest)
            done = run("pull", dest, "--delete", *repo.reading, codes=(0, 3))
            outcomes.append("fallback" if "patch did not apply" in done.stderr else done.returncode)
            found = read_tree(dest) if dest.exists() else {}
            assert all(data in (start.get(name), release(2).get(name)) for name, data in found.items()), fault
            assert done.returncode == 3 or found == release(2), fault
    # A fresh copy needs all objects but the patch and the first manifest, and an update only three.
    assert fresh.count(0) == 4 and fresh.count(3) >= 10
    assert (updates.count("fallback"), updates.count(3)) == (2, 3)


def test_an_older_head_and_another_signer_are_refused(repo, dest, tmp_path):
    repo.push(release(1))
    older = (repo.directory / "head").read_bytes()
    repo.push(release(2))
    repo.pull(dest)
    (repo.directory / "head").write_bytes(older)
    assert "rolled back" in repo.refusal(dest, code=3)

    other = PublishedRepository(tmp_path / "other")
    other.push(release(3))
    run("pull", dest, "--repo", other.url, "--trust", repo.public_key, codes=(3,))
    assert read_tree(dest) == release(2)


def test_a_web_server_needs_a_key_or_a_root(repo, dest, nginx):
    (nginx.root / "site").symlink_to(repo.directory)
    roots = [repo.push(release(number))["root"] for number in (1, 2)]
    url = f"{nginx.url}/site"
    assert "--trust" in run("pull", dest, "--repo", url, codes=(64,)).stderr
    run("pull", dest, "--repo", url, "--root", "0" * 64, codes=(3,))
    assert not dest.exists()

    pinned = run_json("pull", dest, "--repo", url, "--root", roots[0])
    assert (pinned["root"], pinned["version"]) == (roots[0], None)
    assert read_tree(dest) == release(1)
    nginx.take_requests()
    update = run_json("pull", dest, "--repo", url, "--trust", repo.public_key)
    served = nginx.take_requests()
    assert (len(served), sum(request.body_bytes for request in served)) == (3, update["bytes_received"])
    assert (update["root"], update["patches"], update["requests"]) == (roots[1], 1, 3)
    assert read_tree(dest) == release(2)


def test_an_encrypted_bucket(s3, dest, tmp_path):
    repo = PublishedRepository(tmp_path, url=s3.url, is_encrypted=True)
    for number in (1, 2):
        repo.push(release(number))
        assert repo.pull(dest)["patches"] == number - 1
        assert read_tree(dest) == release(number)
    refused = run("pull", tmp_path / "other", "--repo", repo.url, "--trust", repo.public_key, codes=(5,))
    assert "--encrypt-key" in refused.stderr


def test_follow_outlasts_outages_older_heads_and_prunes(repo, dest):
    head = repo.directory / "head"
    repo.push(release(1))
    older = head.read_bytes()
    with BackgroundCommand(dest.parent, "pull", dest, *repo.reading, *FOLLOW) as follower:

        def reaches(number):
            follower.wait_until(lambda: any(line["version"] == number for line in follower.lines()), f"v{number}")
            assert read_tree(dest) == release(number)

        def recovers(times):
            follower.wait_until(lambda: follower.stderr.read_text().count("works again") == times, "the recovery")

        reaches(1)
        repo.push(release(2))
        reaches(2)

        newer = head.read_bytes()
        repo.replace_head(older)
        follower.wait_until(lambda: "rolled back" in follower.stderr.read_text(), "the warning")
        repo.replace_head(newer)
        recovers(1)

        warnings = follower.stderr.read_text().count("trying again")
        away = repo.directory.rename(dest.parent / "away")
        follower.wait_until(lambda: follower.stderr.read_text().count("trying again") > warnings, "the outage")
        away.rename(repo.directory)
        recovers(2)

        run("repo", "prune", repo.url, *repo.writing, "--keep-last", "1", "--grace", "0s")
        repo.push(release(3))
        reaches(3)
        assert [line["version"] for line in follower.lines()] == [1, 2, 3]


def test_follow_waits_for_the_first_version_and_undoes_local_edits(repo, dest):
    flags = (*FOLLOW, "--delete", "--wait-for-keyspace")
    with BackgroundCommand(dest.parent, "pull", dest, *repo.reading, *flags) as follower:
        follower.wait_until(lambda: "no version yet" in follower.stderr.read_text(), "the warning")
        repo.push(release(1))
        follower.wait_until(follower.lines, "the first round")
        (dest / "d0/f0").unlink()
        follower.wait_until(lambda: "undid local changes" in follower.stderr.read_text(), "the repair")
        # The deletion guard refuses to remove so many, and the follower goes on.
        write_tree(dest.parent / "build", {str(n): b"%d" % n for n in range(500)}).rename(dest / "build")
        follower.wait_until(lambda: "local changes stay" in follower.stderr.read_text(), "the refusal")
        (dest / "build").rename(dest.parent / "build")
        repo.push(release(2))
        follower.wait_until(lambda: [line["version"] for line in follower.lines()] == [1, 2], "v2")
    assert read_tree(dest) == release(2)


def test_follow_adds_up_the_deletions_of_its_rounds(repo, dest):
    files = [(f"f{number}", b"%d" % number) for number in range(24)]
    repo.push(dict(files))
    with BackgroundCommand(dest.parent, "pull", dest, *repo.reading, *FOLLOW, "--stop-on-mass-deletion") as follower:
        follower.wait_until(follower.lines, "the first round")
        repo.push(dict(files[:16]))
        follower.wait_until(lambda: len(follower.lines()) == 2, "the second round")
        repo.push(dict(files[:10]))
        assert follower.process.wait(90) == 5
    assert read_tree(dest) == dict(files[:16])


def deployment(repo, dest):
    return ("deploy", "default", dest, "--or-newest", "--from", *repo.reading[1:])


def deploy_once(repo, dest, *flags, code=0):
    return run_json(*deployment(repo, dest), "--once", *flags, codes=(code,))


def test_a_deployment_switches_trees_and_runs_its_command(repo, dest, tmp_path):
    flags = ["--keep", "1", "--exec", f"echo $STREAMDIFF_VERSION >> {tmp_path}/switches"]
    for number in (1, 2):
        repo.push(release(number))
        result = deploy_once(repo, dest, *flags)
        assert (result["switched"], result["patches"]) == (True, number - 1)
        assert read_tree(dest / "current") == release(number)
    repo.forget_indexes()
    result = deploy_once(repo, dest, *flags)
    assert (result["switched"], result["requests"]) == (False, 2)
    assert (tmp_path / "switches").read_text() == "1\n2\n"
    assert len(os.listdir(dest / "trees")) == 1


def test_a_deployment_never_switches_to_an_unfinished_push(repo, dest, server, tmp_path):
    first, second = (write_release(tmp_path / f"release-{seed}", seed) for seed in (1, 2))
    run("push", first, server=server)
    repo.backup(server)
    deploy_once(repo, dest)
    interrupt_push(second, server)
    repo.backup(server)
    assert deploy_once(repo, dest, code=5)["unfinished_push"] is True
    assert repo.pull(tmp_path / "plain", code=5)["unfinished_push"] is True
    assert repo.pull(tmp_path / "plain", "--accept-loss")["unfinished_push"] is True

    with BackgroundCommand(tmp_path, *deployment(repo, dest), "--interval=50ms", "--json") as follower:
        follower.wait_until(lambda: "unfinished push" in follower.stderr.read_text(), "the refusal")
        assert read_tree(dest / "current") == read_tree(first)
        run("push", second, server=server)
        repo.backup(server)
        follower.wait_until(follower.lines, "the switch")
    assert read_tree(dest / "current") == read_tree(second)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--root", "0" * 64], "--root needs --repo"),
        (["--follow", "--interval", "2h"], "--interval: choose 1s to 1h"),
        (["--at", "2026-01-01T00:00"], "--at takes"),
        (["--repo", "r", "--at", "no tag"], "such as v12"),
        (["--repo", "r", "--root", "abc"], "64 hexadecimal"),
        (["--repo", "r", "--root", "0" * 64, "--follow"], "--follow needs --trust"),
        (["--repo", "r", "--interval", "1s"], "--interval needs --follow"),
        (["--repo", "r", "--at", "v1", "--follow"], "--follow cannot"),
        (["--repo", "r", "--server", "127.0.0.1:1"], "--server"),
        (["--repo", "r", "--level", "3"], "no effect with --repo"),
    ],
)
def test_flags_that_cannot_work_are_refused(dest, flags, message):
    assert message in run("pull", dest, *flags, codes=(64,)).stderr
    assert not dest.exists()
