"""`pull --path`, `--exclude-from`, and what else a pull must leave alone in its destination."""

import os
import random
import shutil

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import run_unprivileged, write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

# The names around "a/b" sort just before, between and just after its keys.
PART = {"a/b/one": b"1", "a/b/two": b"2", "a/b/deep/three": b"3"}
OTHERS = {"a/b.txt": b"dot", "a/b0": b"zero", "a/bc/file": b"longer", "a/a": b"before", "top": b"top"}

server = own_keyspace


@pytest.fixture
def source(tmp_path, server):
    root = write_tree(tmp_path / "source", PART | OTHERS)
    run("push", root, server=server)
    return root


@pytest.mark.quick
def test_a_part_keeps_its_path_and_nothing_outside_it_changes(tmp_path, server, source):
    dest = tmp_path / "dest"
    result = run_json("pull", dest, "--path", "a/b", server=server)
    assert (read_tree(dest), result["entries_total"]) == (PART, 3)
    for spelling in ("a/b/", "./a//b/.", "/a/b"):
        assert run_json("pull", dest, "--path", spelling, server=server)["mode"] == "equal"

    local = {"top": b"edited", "a/b0": b"edited", "a/bc/mine": b"mine", "mine/file": b"mine"}
    write_tree(dest, local | {"a/b/extra": b"extra", "a/b/one": b"edited"})
    planned = run_json("pull", dest, "--path", "a/b", "--delete", "--dry-run", server=server)["keys"]
    assert planned == [{"key": "a/b/extra", "how": "delete"}, {"key": "a/b/one", "how": "write"}]
    assert run("verify", dest, "--path", "a/b", server=server, codes=(3,)).stdout == (
        "extra  a/b/extra\ndiffers  a/b/one\n"
    )
    run("pull", dest, "--path", "a/b", "--delete", "--delete-anyway", server=server)
    assert read_tree(dest) == PART | local
    assert run("verify", dest, "--path", "a/b", server=server).stdout.startswith("equal: 3 files")


def test_files_links_and_any_bytes_can_be_selected(tmp_path, server, source):
    odd = os.fsdecode(b"caf\xe9 [*]")
    write_tree(source, {f"{odd}/file": b"odd"})
    (source / "link").symlink_to("a")
    run("push", source, server=server)
    dest = tmp_path / "dest"
    paths = [flag for path in ("a/b.txt", "link", odd, "a/b", "a/b/deep") for flag in ("--path", path)]
    run("pull", dest, *paths, "--exclude", "/a/b/two", server=server)
    assert sorted(read_tree(dest)) == sorted(["a/b.txt", f"{odd}/file", "a/b/one", "a/b/deep/three"])
    assert os.readlink(dest / "link") == "a"
    assert "has no link/b" in run("pull", tmp_path / "new", "--path", "link/b", server=server, codes=(1,)).stderr


def test_a_wrong_path_changes_nothing(tmp_path, server, source):
    contents = {"a/typo/file": b"mine", "a/b/one": b"old"}
    dest = write_tree(tmp_path / "dest", contents)
    for flags, code, message in [
        (["--path", "a/typo", "--delete-anyway"], 1, "has no a/typo"),
        (["--path", "a/b", "--path", "a/b/typo"], 1, "has no a/b/typo"),
        (["--path", "a/typo", "--dry-run"], 1, "has no a/typo"),
        (["--path", ""], 64, "names no part"),
        (["--path", "./"], 64, "names no part"),
        (["--path", "a/../top"], 64, '".."'),
        (["--path", "a/b", "--exclude", "a"], 64, "is excluded too"),
        (["--path", "top", "--file"], 5, "omit --file"),
    ]:
        assert message in run("pull", dest, *flags, server=server, codes=(code,)).stderr
        assert read_tree(dest) == contents
    run("pull", tmp_path / "new", "--path", "a/typo", server=server, codes=(1,))
    run("put", "a/b", "value", "--keyspace", "plain", server=server)
    refused = run("pull", tmp_path / "new", "--path", "a", "--keyspace", "plain", server=server, codes=(5,))
    assert "directory keyspace" in refused.stderr and not (tmp_path / "new").exists()


def test_a_link_or_file_above_the_part_is_neither_followed_nor_replaced(tmp_path, server, source):
    elsewhere = write_tree(tmp_path / "elsewhere", {"b/mine": b"mine"})
    with_file = write_tree(tmp_path / "with-file", {"a": b"mine"})
    with_link = write_tree(tmp_path / "with-link", {"file": b""})
    (with_link / "a").symlink_to(elsewhere)
    for dest in (with_file, with_link):
        refused = run("pull", dest, "--path", "a/b", "--delete-anyway", server=server, codes=(5,))
        assert "is a file or a link" in refused.stderr
    assert (read_tree(elsewhere), read_tree(with_file)) == ({"b/mine": b"mine"}, {"a": b"mine"})


def test_the_guard_counts_within_the_part(tmp_path, server, source):
    contents = PART | {f"a/b/mine-{n}": b"%d." % n for n in range(4)} | {f"other/{n}": b"" for n in range(100)}
    dest = write_tree(tmp_path / "dest", contents)
    assert "4 of the 7 files" in run("pull", dest, "--path", "a/b", "--delete", server=server, codes=(5,)).stderr
    assert read_tree(dest) == contents


def test_the_cost_follows_the_part(tmp_path, server, source):
    write_tree(source, {f"large/{number}": random.Random(number).randbytes(200) for number in range(500)})
    run("push", source, server=server)
    # A scan would report this directory, which the client may not read.
    dest = write_tree(tmp_path / "dest", {"large/private/file": b"mine"})
    os.chown(dest / "large/private", 12345 if os.geteuid() == 0 else -1, -1)
    (dest / "large/private").chmod(0)
    run_unprivileged("pull", dest, "--path", "a/b", server=server)
    shutil.rmtree(dest / "a/b")
    assert run_json("pull", dest, "--path", "a/b", server=server)["bytes_received"] < 5000
    (dest / "large/private").chmod(0o700)


def test_an_archive_keeps_hard_links_whose_first_name_is_outside(tmp_path, server):
    source = write_tree(tmp_path / "source", {"first": b"shared", "part/own": b"own"})
    for name in ("part/x", "part/y"):
        os.link(source / "first", source / name)
    os.utime(source / "part/own", (1000, 1000))
    run("push", source, "--archive", server=server)
    dest = write_tree(tmp_path / "dest", {"first": b"mine"})
    run("pull", dest, "--path", "part", server=server)
    assert read_tree(dest) == {"first": b"mine", "part/own": b"own", "part/x": b"shared", "part/y": b"shared"}
    assert (dest / "part/x").samefile(dest / "part/y") and (dest / "part/own").stat().st_mtime == 1000
    assert run_json("pull", dest, "--path", "part", server=server)["entries_changed"] == 0
    run("verify", dest, "--path", "part", server=server)
    assert run_json("pull", dest, "--path", "part", "--dry-run", server=server)["keys"] == []

    # The copy has the same content and attributes, but is no longer a link to "x".
    shutil.copy2(dest / "part/y", tmp_path / "copy")
    (tmp_path / "copy").replace(dest / "part/y")
    shutil.copystat(source / "part", dest / "part")
    assert run("verify", dest, "--path", "part", server=server, codes=(3,)).stdout == "differs  part/y\n"
    planned = run_json("pull", dest, "--path", "part", "--dry-run", server=server)["keys"]
    assert planned == [{"key": "part/y", "how": "write"}]
    assert run_json("pull", dest, "--path", "part", server=server)["entries_changed"] == 1

    (dest / "part/x").chmod(0o600)
    differences = run("verify", dest, "--path", "part", server=server, codes=(3,)).stdout
    assert differences == "differs  part/x\ndiffers  part/y\n"


def test_parts_of_versions_snapshots_and_deployments(tmp_path, server, source):
    run("push", source, "--atomic", server=server)
    snapshot = run_json("snapshot", "create", server=server)["index"]
    site = tmp_path / "site"
    run(*deploying_once(site, "--path", "a/b"), server=server)
    first = (site / "current").resolve()
    run("push", write_tree(source, {"top": b"new"}), server=server)
    run(*deploying_once(site, "--path", "a/b"), server=server)
    assert (site / "current").resolve() == first
    run("push", write_tree(source, {"a/b/one": b"new"}), server=server)
    run(*deploying_once(site, "--path", "a/b"), server=server)
    assert (read_tree(first), read_tree(site / "current")) == (PART, PART | {"a/b/one": b"new"})
    assert "old version" in run(*deploying_once(site, "--path", "top"), server=server, codes=(5,)).stderr
    for at in ("v1", snapshot):
        run("pull", tmp_path / f"at-{at}", "--path", "a/b", "--at", at, server=server)
        assert read_tree(tmp_path / f"at-{at}") == PART


def test_a_follower_stops_when_its_part_is_gone(tmp_path, server, source):
    dest = tmp_path / "dest"
    run("push", source, "--atomic", server=server)
    with BackgroundCommand(tmp_path, "pull", dest, "--path", "a/b", "--follow", "--json", "-v", server=server) as pull:
        pull.wait_until(lambda: any("root" in line for line in pull.lines()), "the first round")
        run("push", write_tree(source, {"a/b/new": b"new", "top": b"new"}), server=server)
        pull.wait_until(lambda: {"key": "a/b/new", "how": "write"} in pull.lines(), "the new file")
        (source / "a/b").rename(source / "a/moved")
        run("push", source, server=server)
        assert pull.process.wait(90) == 1
    assert read_tree(dest) == PART | {"a/b/new": b"new"}


def test_a_follower_of_a_part_waits_for_the_first_push(tmp_path, server):
    flags = ("--path", "a/b", "--follow", "--wait-for-keyspace", "--json")
    with BackgroundCommand(tmp_path, "pull", tmp_path / "dest", *flags, server=server) as pull:
        pull.wait_until(lambda: "waiting for the first push" in pull.stderr.read_text(), "the warning")
        run("push", write_tree(tmp_path / "source", PART | OTHERS), server=server)
        pull.wait_until(pull.lines, "the first round")
    assert read_tree(tmp_path / "dest") == PART


def test_an_exclude_file_applies_to_push_pull_and_verify(tmp_path, server):
    patterns = tmp_path / "patterns"
    patterns.write_bytes("\ufeff*.log  \r\n\r\n# Builds\r\n; rsync's comment\r\n  /build/\r\n\\#scratch".encode())
    kept = {"main.c": b"code", "src/build/file": b"nested"}
    ignored = {"a.log": b"", "build/out": b"", "#scratch": b"", "flag": b""}
    flags = ("--exclude-from", patterns, "--exclude", "flag")
    source = write_tree(tmp_path / "source", kept | ignored)
    run("push", source, *flags, server=server)
    run("verify", source, *flags, server=server)
    assert "extra  a.log" in run("verify", source, server=server, codes=(3,)).stdout
    dest = write_tree(tmp_path / "dest", {"b.log": b"mine"})
    run("pull", dest, "--exclude-from", "/dev/stdin", stdin="*.log\n", server=server)
    assert read_tree(dest) == kept | {"b.log": b"mine"}
    run("push", write_tree(source, {"only-there.log": b""}), "--exclude-from", "/dev/null", server=server)
    run("verify", dest, *flags, server=server)


@pytest.mark.parametrize("command", ["push", "pull", "verify"])
def test_an_invalid_pattern_shows_the_usage_of_its_command(tmp_path, server, command):
    refused = run(command, tmp_path / "tree", "--exclude", "[", server=server, codes=(64,))
    assert "is not a valid pattern" in refused.stderr and f"Usage: streamdiff {command} " in refused.stderr


def test_an_exclude_file_that_cannot_be_followed_stops_the_command(tmp_path, server, source):
    dest = write_tree(tmp_path / "dest", {"mine.log": b"mine"})
    patterns = tmp_path / "patterns"
    for content, message in [
        (None, "No such file"),
        (b"*.log\n+ keep.log\n", "line 2: '+ keep.log': write exceptions as !PATTERN"),
        ("*.log\n".encode("utf-16"), "UTF-16"),
        (b"#" * (1 << 20) + b"\n*.log\n", "larger than 1MiB"),
    ]:
        if content:
            patterns.write_bytes(content)
        done = run("pull", dest, "--exclude-from", patterns, "--delete-anyway", server=server, codes=(64,))
        assert message in done.stderr and read_tree(dest) == {"mine.log": b"mine"}


def test_lost_and_found_stays_unless_the_keyspace_has_one(tmp_path, server, source):
    dest = tmp_path / "dest"
    (dest / "lost+found").mkdir(parents=True)
    run("pull", dest, server=server)
    write_tree(dest, {"lost+found/#12": b"recovered", "a/lost+found/extra": b"extra"})
    assert run_json("pull", dest, "--delete", server=server)["entries_deleted"] == 1
    assert run_json("pull", dest, server=server)["mode"] == "equal"
    assert read_tree(dest) == PART | OTHERS | {"lost+found/#12": b"recovered"}
    run("verify", dest, server=server)

    run("push", write_tree(source, {"lost+found/#13": b"pushed"}), server=server)
    run("pull", dest, "--delete", server=server)
    assert read_tree(dest) == read_tree(source)


def test_a_part_of_a_repository(tmp_path):
    repository = ("--repo", tmp_path / "repository")
    run("repo", "init", tmp_path / "repository")
    source = write_tree(tmp_path / "source", PART | OTHERS)
    planned = run_json("push", source, *repository, "--dry-run")["keys"]
    assert [change["key"] for change in planned] == sorted(PART | OTHERS)
    assert run("push", source, *repository, "--verbose").stdout.count("write  ") == len(planned)
    dest = write_tree(tmp_path / "dest", {"top": b"mine", "a/typo": b"mine"})
    assert run("pull", dest, *repository, "--path", "a/b", "--verbose").stdout.count("write  a/b/") == len(PART)
    assert "has no a/typo" in run("pull", dest, *repository, "--path", "a/typo", codes=(1,)).stderr
    assert read_tree(dest) == PART | {"top": b"mine", "a/typo": b"mine"}
