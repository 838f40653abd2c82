"""A file that its writer has not finished never replaces a whole copy."""

import json
import os
import random
import re
import struct

import pytest

from atomic_pushes import history, pulled
from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
from local_files import wait_until_cacheable, write_tree
from shared_server import own_keyspace
from streamdiff_tools import ROOT, run, run_json

SHIMS = ROOT / "tools/tests/shims"
FILES = {"dump.sql": b"the whole dump", "page": b"1", "old": b"2", "other": b"3"}

server = own_keyspace


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", FILES)


def held(server, *arguments):
    """The files that a push lists."""
    done = run("push", *arguments, "--json", server=server, codes=(2,))
    paths = [each["path"] for each in json.loads(done.stdout)["skipped"]]
    assert all(f"\n  {path}: " in done.stderr for path in paths)
    return paths


def test_the_rest_of_a_push_completes_without_an_open_file(source, server, tmp_path):
    run("push", source, "--keep-base", server=server)
    with open(source / "dump.sql", "wb", buffering=0) as dump:
        dump.write(b"half of the next dump")
        write_tree(source, {"page": b"edited"})
        (source / "old").unlink()
        # A writer that pauses must not get its file into the scan cache.
        wait_until_cacheable()
        assert held(server, source, "--dry-run") == held(server, source) == held(server, source) == ["dump.sql"]
        assert pulled(server, tmp_path) == {"dump.sql": FILES["dump.sql"], "page": b"edited", "other": b"3"}
        assert not run_json("pull", tmp_path / "pulled", server=server)["unfinished_push"]
        assert run("push", source, "--allow", "open-files", server=server).stderr == ""
    assert pulled(server, tmp_path) == read_tree(source)


def test_a_new_open_file_holds_no_deletion_back(source, server, tmp_path):
    run("push", source, server=server)
    (source / "old").unlink()
    with open(source / "next.sql", "wb"):
        assert held(server, source) == ["next.sql"]
    assert pulled(server, tmp_path).keys() == FILES.keys() - {"old"}


@pytest.mark.parametrize("route", ["ordinary", "atomic", "repository"])
def test_an_idle_open_file_is_sent_unless_it_is_shorter(source, server, tmp_path, monkeypatch, route):
    place = ["--repo", tmp_path / "repo"] if route == "repository" else ["--server", server.address]
    if route == "repository":
        run("repo", "init", tmp_path / "repo")
    run("push", source, *(["--atomic"] if route == "atomic" else []), *place)

    (tmp_path / "shift").write_bytes(struct.pack("q", 120))

    def push_later(code):
        with monkeypatch.context() as patch:
            patch.setenv("LD_PRELOAD", str(shim(tmp_path, SHIMS / "shifted_clock.c")))
            patch.setenv("SHIFTED_CLOCK", str(tmp_path / "shift"))
            said = run("push", source, *place, codes=(code,)).stderr
        run("pull", tmp_path / "copy", *place)
        return said, read_tree(tmp_path / "copy")

    with open(source / "dump.sql", "wb", buffering=0) as dump, open(source / "new", "wb"):
        dump.write(b"the next")
        said, copy = push_later(2 if route == "ordinary" else 5)
        assert "dump.sql" in said and not re.search(r"\bnew\b", said) and copy["dump.sql"] == FILES["dump.sql"]
        dump.write(b" dump, which is longer")
        assert push_later(0)[1] == read_tree(source)


def test_without_a_lease_a_file_that_has_just_shrunk_counts_as_open(source, server, tmp_path, monkeypatch):
    run("push", source, server=server)
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, SHIMS / "no_leases.c")))
    write_tree(source, {"dump.sql": b"half", "page": b"9", "new": b"new"})
    wait_until_cacheable()
    # The scan cache must not hide the file from the second push.
    assert held(server, source) == held(server, source) == ["dump.sql"]
    assert pulled(server, tmp_path) == read_tree(source) | {"dump.sql": FILES["dump.sql"]}
    assert "dump.sql has become shorter" in run("push", source, "--atomic", server=server, codes=(5,)).stderr
    # A program that copies times sets them last.
    os.utime(source / "dump.sql", (1, 1))
    run("push", source, server=server)
    assert pulled(server, tmp_path) == read_tree(source)


def test_without_a_lease_a_follower_trusts_the_close_of_a_file(source, server, tmp_path, monkeypatch):
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, SHIMS / "no_leases.c")))
    with BackgroundCommand(tmp_path, "push", source, "--follow", "--json", server=server) as push:
        push.wait_until(push.lines, "the first round")
        with open(source / "dump.sql", "wb", buffering=0) as dump:
            dump.write(b"half")
            push.wait_until(lambda: push.lines()[-1]["entries_skipped"], "a round without the dump")
            assert pulled(server, tmp_path) == FILES
        push.wait_until(lambda: push.lines()[-1]["entries_skipped"] == 0, "a round with the dump")
    assert pulled(server, tmp_path)["dump.sql"] == b"half"


def test_a_single_open_file_keeps_its_copy(source, server):
    dump = source / "dump.sql"
    run("push", dump, "--file", server=server)
    with open(dump, "wb"):
        assert held(server, dump, "--file") == ["dump.sql"]
    assert run("get", "dump.sql", server=server).stdout == "the whole dump"


@pytest.mark.parametrize("size", [10, 300_000, 12_000_000], ids=["one piece", "pieces", "pages"])
def test_an_open_file_is_sent_if_it_has_only_grown(source, server, size):
    content = random.Random(size).randbytes(size)
    write_tree(source, {"log": content})
    run("push", source, server=server)
    with open(source / "log", "r+b", buffering=0) as log:
        log.write(content + content[::-1][:100_000])
        assert run("push", source, server=server).stderr == ""
        run("verify", source, server=server)
        log.seek(-1, 2)
        log.write(b"another end")
        assert held(server, source) == ["log"]


@pytest.mark.parametrize("route", ["flag", "remembered", "repository"])
def test_an_atomic_push_publishes_nothing(source, server, tmp_path, route):
    place = ["--repo", tmp_path / "repo"] if route == "repository" else ["--server", server.address]
    if route == "repository":
        run("repo", "init", tmp_path / "repo")
    run("push", source, "--atomic", *place)
    with open(source / "dump.sql", "ab", buffering=0) as dump:
        dump.write(b" has only grown")
        said = run("push", source, *(["--atomic"] if route == "flag" else []), *place, codes=(5,)).stderr
        assert "dump.sql is open for writing" in said and said.endswith("--allow open-files\n")
        run("pull", tmp_path / "copy", *place)
        assert read_tree(tmp_path / "copy") == FILES
        run("push", source, "--allow=open-files", *place)
    assert route == "repository" or len(history(server)) == 2


def test_a_follower_sends_a_file_when_it_is_closed(source, server, tmp_path):
    run("push", source, server=server)
    with open(source / "dump.sql", "wb", buffering=0) as dump:
        dump.write(b"next")
        with BackgroundCommand(tmp_path, "push", source, "--follow", "--json", server=server) as push:
            push.wait_until(push.lines, "the first round")
            assert push.lines()[0]["entries_skipped"] == 1 and pulled(server, tmp_path) == FILES
            dump.close()
            push.wait_until(lambda: pulled(server, tmp_path)["dump.sql"] == b"next", "the dump", pause=0.2)
