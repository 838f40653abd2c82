"""A reader that names no version gets `stable`, whatever it reads from."""

import json
import re
from types import SimpleNamespace

import pytest

from atomic_pushes import tree
from background_command import BackgroundCommand
from deploy_commands import deploying
from file_trees import read_tree
from streamdiff_tools import Server, run, run_json
from test_versions import proxy

# What has happened to each keyspace after the release of "good". Its newest version is "bad".
HISTORIES = ("rollback", "canary", "removed")


def files(name):
    return {"index.html": name.encode(), "shared": b"same", f"only-{name}/file": b"x"}


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    work = tmp_path_factory.mktemp("readers")
    with pytest.MonkeyPatch.context() as patch, Server(work / "data") as server:
        patch.setenv("STREAMDIFF_CACHE_DIR", str(work / "cache"))
        patch.setenv("XDG_STATE_HOME", str(work / "state"))
        run("repo", "keygen", work / "key")
        signed = ("--sign-key", work / "key")
        good, bad = tree(work / "good", files("good")), tree(work / "bad", files("bad"))
        for place in (("--server", server.address), ("--repo", work / "www", *signed)):
            for name in HISTORIES:
                run("publish", good, name, *place)
                run("publish", bad, f"{name}:{'canary' if name == 'canary' else 'stable'}", *place)
            run("rollback", "rollback", *place)
        run("version", "untag", "removed", "stable", "--yes", server=server)
        run("repo", "untag", work / "www/removed", "stable", "--yes", *signed)
        index = run_json("snapshot", "create", server=server)["index"]
        run("snapshot", "export", work / "export", server=server)
        run("repo", "init", work / "backups")
        run("repo", "backup", work / "backups", "--all", server=server)
        yield SimpleNamespace(work=work, server=server, index=index)


def source_flags(world, source, keyspace, is_newest, deploys):
    live = ["--server", world.server.address]
    flags = {
        "server": live,
        "snapshot": live,
        "export": ["--backup", world.work / "export"],
        "backup": ["--backup", world.work / "backups"],
        "backups as a repository": ["--repo", world.work / "backups"],
        "repository": [
            "--from" if deploys else "--repo",
            world.work / "www" / keyspace,
            "--trust",
            world.work / "key.pub",
        ],
    }[source]
    at = [str(world.index)] * (source == "snapshot") + ["@newest"] * is_newest
    if deploys:
        return [*flags, f"--at={':'.join(at)}" if at else "--or-newest"]
    return [*flags, f"--keyspace={keyspace}", *(["--at", ":".join(at)] if at else [])]


def words_of(reader, keyspace, expected, world, work):
    """The command, and a function that takes its output and returns the name of the release that it has read."""

    def listed(output):
        [name] = set(re.findall(r"only-(\w+)", output))
        return name

    def pulled(folder):
        name = (folder / "index.html").read_text()
        assert read_tree(folder) == files(name)
        return name

    return {
        "get": (["get", "index.html"], str),
        "get --proof": (["get", "index.html", "--proof"], str),
        "ls": (["ls"], listed),
        # The other release lacks this path.
        "ls PATH": (["ls", f"only-{expected}"], listed),
        "scan": (["scan"], listed),
        "verify": (["verify", world.work / expected], lambda output: output.startswith("equal") and expected),
        "pull": (["pull", work / "copy"], lambda _: pulled(work / "copy")),
        "deploy": (["deploy", keyspace, work / "app", "--once"], lambda _: pulled(work / "app/current")),
    }[reader]


READERS = {
    "server": ["get", "get --proof", "ls", "ls PATH", "scan", "verify", "pull", "deploy"],
    "snapshot": ["get", "get --proof", "ls", "ls PATH", "scan", "verify", "pull", "deploy"],
    "export": ["get", "ls", "verify", "pull"],
    "backup": ["get", "ls", "verify", "pull"],
    "backups as a repository": ["pull"],
    "repository": ["pull", "deploy"],
}


@pytest.mark.parametrize(("source", "reader"), [(source, each) for source in READERS for each in READERS[source]])
def test_every_reader_gets_stable(world, tmp_path, source, reader):
    def read(keyspace, expected, code=0):
        words, result = words_of(reader, keyspace, expected, world, tmp_path / f"{keyspace}-{expected}")
        (tmp_path / f"{keyspace}-{expected}").mkdir()
        flags = source_flags(world, source, keyspace, is_newest=expected == "bad", deploys=reader == "deploy")
        done = run(*words, *flags, codes=(code,))
        return done if code else result(done.stdout)

    assert [read("rollback", "good"), read("canary", "good"), read("removed", "bad")] == ["good", "good", "bad"]
    refused = read("removed", "good", code=5)
    assert refused.stdout == "" and "was removed" in refused.stderr and "@newest" in refused.stderr


@pytest.mark.parametrize("keyspace", ["rollback", "canary"])
def test_copies_and_followers_get_stable(world, tmp_path, keyspace):
    named = f"--keyspace={keyspace}"
    run("snapshot", "restore", world.work / "export", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored, Server(tmp_path / "standby") as standby:
        run("mirror", "--from", world.server.address, "--to", standby.address, named)
        assert [run("get", "index.html", named, server=each).stdout for each in (restored, standby)] == ["good"] * 2
    for words in (["pull", tmp_path / "copy", named, "--follow"], deploying(tmp_path / "app", name=keyspace)):
        with BackgroundCommand(tmp_path, *words, "--json", server=world.server) as follower:
            follower.wait_until(follower.lines, "the first round")
            assert follower.lines()[0]["version"] == 1


def test_a_repeated_pull_goes_back_with_the_channel(server, tmp_path):
    for name in ("good", "bad"):
        run("publish", tree(tmp_path / "source", files(name)), "default", server=server)
        run("pull", tmp_path / "copy", server=server)
        assert read_tree(tmp_path / "copy") == files(name)
    run("rollback", "default", server=server)
    for _ in range(2):
        assert run_json("pull", tmp_path / "copy", server=server)["version"] == 1
        assert read_tree(tmp_path / "copy") == files("good")


def push_keys(server, entries, *flags):
    lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
    run("push", "-", "--delete-anyway", *flags, stdin=lines, server=server)


def test_a_get_of_plain_keys_is_one_call(server):
    push_keys(server, {"a": "1"})
    calls = []
    with proxy(server, before=calls.append) as address:
        assert run("get", "a", server=address).stdout == "1"
    assert calls == ["/streamdiff.v1.KeyValue/Get"]


def test_a_watch_reports_the_moves_of_stable_and_resumes_after_a_scan(server, tmp_path):
    good, bad = {"a": "good", "b": "same", "gone": "x"}, {"a": "bad", "b": "same", "new": "y"}

    def content(watch):
        cache = dict(good)
        for event in watch.lines():
            if event.get("deleted"):
                del cache[event["key"]]
            elif "key" in event:
                cache[event["key"]] = event["value"]
        return cache

    push_keys(server, good, "--atomic")
    run("version", "tag", "v1", "stable", "--move", server=server)
    push_keys(server, {"a": "canary"}, "--atomic", "--tag=canary")
    scan = run_json("scan", server=server)
    assert {each["key"]: each["value"] for each in scan["entries"]} == good
    assert run("pull", "-", server=server).stdout == run("scan", server=server).stdout
    push_keys(server, bad)
    run("version", "tag", "v3", "stable", "--move", server=server)
    words = ("watch", "--after", scan["index"], "--history", scan["history"])
    with BackgroundCommand(tmp_path, *words, server=server) as watch:
        watch.wait_until(lambda: content(watch) == bad, "the release that it has missed")
        push_keys(server, {"a": "next canary"})
        run("version", "tag", "v4", "canary", "--move", server=server)
        run("rollback", "default", server=server)
        watch.wait_until(lambda: content(watch) == good, "the rollback")
        assert [each["key"] for each in watch.lines()] == ["a", "gone", "new"] * 2


def test_a_watch_of_the_newest_content_ends_when_stable_appears(server, tmp_path):
    push_keys(server, {"a": "1"}, "--atomic")
    with (
        BackgroundCommand(tmp_path, "watch", "--progress", server=server) as unnamed,
        BackgroundCommand(tmp_path, "watch", "--progress", "--at=@newest", server=server) as newest,
    ):
        for watch in (unnamed, newest):
            watch.wait_until(watch.lines, "the start")
        run("version", "tag", "v1", "stable", server=server)
        push_keys(server, {"a": "canary"}, "--atomic")
        newest.wait_until(lambda: "canary" in newest.stdout.read_text(), "the new version")
        assert unnamed.process.wait(60) == 1 and "canary" not in unnamed.stdout.read_text()
