"""A file that is open for writing, and a SQLite database with commits in its log, never replace a whole copy."""

import json
import random
import sqlite3
from contextlib import closing

import pytest

from atomic_pushes import history, pulled
from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import wait_until_cacheable, write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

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


def test_an_open_file_under_a_new_name_keeps_its_old_one(source, server, tmp_path):
    run("push", source, server=server)
    with open((source / "dump.sql").rename(source / "next.sql"), "wb"):
        assert held(server, source) == ["next.sql"]
    assert pulled(server, tmp_path) == FILES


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


@pytest.mark.parametrize("flags", [["--file"], [], ["--exclude=*.db-*"]], ids=["file", "directory", "excluded log"])
def test_a_database_keeps_its_copy_while_its_log_has_commits(source, server, flags):
    database = source / "shop.db"
    push = (database if flags == ["--file"] else source, *flags)

    def copy():
        return run("get", "shop.db", server=server, text=False).stdout

    with closing(sqlite3.connect(database, isolation_level=None)) as writer:
        writer.executescript("pragma journal_mode=wal; create table prices(n)")
    run("push", *push, server=server)
    whole = copy()
    with closing(sqlite3.connect(database, isolation_level=None)) as writer:
        writer.executescript("insert into prices values(1); pragma wal_checkpoint; insert into prices values(2)")
        side_files = [] if flags else ["shop.db-shm", "shop.db-wal"]
        assert held(server, *push) == held(server, *push, "--allow=open-files") == ["shop.db", *side_files]
        assert copy() == whole != database.read_bytes()
        run("push", *push, "--allow=databases", server=server)
        assert copy() == database.read_bytes()


def test_a_follower_sends_a_file_when_it_is_closed(source, server, tmp_path):
    run("push", source, server=server)
    with open(source / "dump.sql", "wb", buffering=0) as dump:
        dump.write(b"next")
        with BackgroundCommand(tmp_path, "push", source, "--follow", "--json", server=server) as push:
            push.wait_until(push.lines, "the first round")
            assert push.lines()[0]["entries_skipped"] == 1 and pulled(server, tmp_path) == FILES
            dump.close()
            push.wait_until(lambda: pulled(server, tmp_path)["dump.sql"] == b"next", "the dump", pause=0.2)
