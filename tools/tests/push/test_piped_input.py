"""A push from a pipe deletes only when it is asked to, because the producer may have died halfway."""

import json

import pytest

from shared_server import own_keyspace
from streamdiff_tools import run

server = own_keyspace


def lines(keys, value):
    return "".join(json.dumps({"key": key, "value": value}) + "\n" for key in keys)


def content(server):
    entries = map(json.loads, run("pull", "-", server=server).stdout.splitlines())
    return {entry["key"]: entry["value"] for entry in entries}


@pytest.mark.parametrize("flags", [[], ["--atomic"]])
def test_a_short_input_keeps_the_other_keys_and_lists_them(server, flags):
    run("push", "-", *flags, stdin=lines("abcde", "old"), server=server)
    short = lines("abcd", "new")
    for dry_run in (["--dry-run"], []):
        done = run("push", "-", *flags, *dry_run, "--json", stdin=short, server=server, codes=(2,))
        result = json.loads(done.stdout)
        assert (result["entries_kept"], result["kept"], result["entries_deleted"]) == (1, [{"key": "e"}], 0)
        assert result["entries_total"] == 5
        assert "--delete" in done.stderr and "\n  e\n" in done.stderr
    assert content(server) == dict.fromkeys("abcd", "new") | {"e": "old"}

    assert run("push", "-", "--no-delete", stdin=short, server=server).stderr == ""
    run("push", "-", "--delete", stdin=short, server=server)
    assert content(server) == dict.fromkeys("abcd", "new")


@pytest.mark.parametrize("flag", ["--force", "--key", "--repo"])
def test_no_other_flag_lets_a_short_input_delete(server, tmp_path, flag):
    place = ["--repo", tmp_path / "repo"] if flag == "--repo" else ["--server", server.address]
    flags = {"--force": ["--force"], "--key": ["--key=key"], "--repo": []}[flag]
    if flag == "--repo":
        run("repo", "init", tmp_path / "repo")
    run("push", "-", *place, *flags, stdin=lines("abcde", "old"))
    assert "\n  e\n" in run("push", "-", *place, *flags, stdin=lines("abcd", "new"), codes=(2,)).stderr
    pulled = run("pull", "-", *place).stdout
    assert (pulled.count("new"), pulled.count("old")) == (4, 1)


def test_an_empty_input_deletes_nothing_even_with_the_flag(server):
    run("push", "-", stdin=lines("abc", "old"), server=server)
    run("push", "-", stdin="", server=server, codes=(2,))
    run("push", "-", "--delete", stdin="", server=server, codes=(5,))
    assert content(server) == dict.fromkeys("abc", "old")


def test_excluded_keys_do_not_count_as_kept(server):
    run("push", "-", stdin=lines("abc", "old"), server=server)
    run("push", "-", "--exclude=c", stdin=lines("ab", "new"), server=server)
    assert content(server) == {"a": "new", "b": "new", "c": "old"}
