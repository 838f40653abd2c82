"""A push sends a SQLite database together with its side files, or leaves them all as they are."""

import json
import random
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from background_command import BackgroundCommand, held_command
from file_trees import read_tree
from local_files import run_unprivileged, write_tree
from streamdiff_tools import run, run_json
from unfinished_pushes import is_marked

CRASH = "import os, sqlite3, sys; db = sqlite3.connect(sys.argv[1]); db.executescript(sys.argv[2]); os._exit(0)"
CHANGES = {
    "-wal": "pragma journal_mode=wal; update notes set text = randomblob(1000); delete from notes where id = 1",
    # The small cache makes SQLite write to the database before the commit.
    "-journal": "pragma cache_size=1; begin; update notes set text = randomblob(1000); delete from notes where id = 1",
}


def create(database, rows, crash=None):
    """Replaces a database. With a suffix, a writer dies and leaves that side file."""
    for old in database.parent.glob(database.name + "*"):
        old.unlink()
    choice = random.Random(rows)
    with closing(sqlite3.connect(database)) as connection, connection:
        connection.execute("create table notes(id integer primary key, text)")
        connection.executemany("insert into notes(text) values(?)", [(choice.randbytes(1000),) for _ in range(rows)])
    if crash:
        subprocess.run([sys.executable, "-c", CRASH, database, CHANGES[crash]], check=True)
    return database


def count_rows(database):
    with closing(sqlite3.connect(database)) as connection:
        assert connection.execute("pragma integrity_check").fetchone() == ("ok",)
        return connection.execute("select count(*) from notes").fetchone()[0]


def without_index(directory):
    return {name: content for name, content in read_tree(directory).items() if not name.endswith("-shm")}


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", {"page": b"1"})


@pytest.fixture
def stored(server, tmp_path):
    """Pulls into a new directory, and returns its files."""

    def stored(*flags):
        shutil.rmtree(tmp_path / "copy", ignore_errors=True)
        run("pull", tmp_path / "copy", *flags, server=server)
        return read_tree(tmp_path / "copy")

    return stored


def held(done):
    return [each["path"] for each in json.loads(done.stdout)["skipped"]]


@pytest.mark.parametrize(("suffix", "rows"), [("-wal", 99), ("-journal", 100)])
@pytest.mark.parametrize("flags", [[], ["--atomic"]], ids=["ordinary", "atomic"])
def test_a_crashed_database_travels_with_its_log(source, server, stored, tmp_path, suffix, rows, flags):
    create(source / "notes.db", 100, suffix)
    assert run("push", source, *flags, server=server).stderr == ""
    assert stored() == without_index(source) and "notes.db" + suffix in stored()
    run("verify", source, server=server)
    assert count_rows(tmp_path / "copy/notes.db") == rows


@pytest.mark.parametrize("mode", ["wal", "delete", "truncate", "persist"])
def test_an_open_database_at_rest_is_sent(source, server, stored, tmp_path, mode):
    with closing(sqlite3.connect(create(source / "notes.db", 100), isolation_level=None)) as writer:
        writer.execute(f"pragma journal_mode={mode}")
        for rows in (99, 98):
            writer.execute("delete from notes where id > ?", [rows])
            assert run("push", source, server=server).stderr == ""
            assert "notes.db-shm" not in stored() and count_rows(tmp_path / "copy/notes.db") == rows


def test_half_a_copy_of_a_database_is_an_open_file(source, server, stored, tmp_path):
    create(source / "notes.db", 100, "-wal")
    run("push", source, server=server)
    before = stored()
    with open(source / "notes.db", "wb", buffering=0) as download:
        download.write(create(tmp_path / "next.db", 400).read_bytes()[: 50 * 4096])
        (source / "notes.db-wal").unlink()
        assert held(run("push", source, "--json", server=server, codes=(2,))) == ["notes.db"]
    assert stored() == before


@pytest.mark.parametrize("flag", [None, "--no-delete", "--exclude=*-wal", "--file", "--base"])
def test_former_side_files_always_go(source, server, stored, tmp_path, flag):
    (source / "page").unlink()
    database = create(source / "notes.db", 100, "-wal")
    run("push", source, server=server)
    old = shutil.copytree(source, tmp_path / "old", ignore=shutil.ignore_patterns("*-shm"))
    assert count_rows(database) == 99 and read_tree(source).keys() == {"notes.db"}
    flags = {None: [], "--base": ["--base", old, "--no-delete"]}.get(flag, [flag])
    run("push", database if flag == "--file" else source, *flags, server=server)
    assert stored() == read_tree(source)


def test_other_files_with_such_names_are_ordinary(source, server, stored):
    files = {"travel": bytes(512), "travel-journal": b"day 1", "travel-shm": b"2"}
    run("push", write_tree(source, files), server=server)
    (source / "travel-journal").unlink()
    run("push", source, "--no-delete", server=server)
    assert stored() == files | {"page": b"1"}


@pytest.mark.parametrize("suffix", CHANGES)
@pytest.mark.parametrize("obstacle", ["file", "excluded", "unreadable"])
def test_a_database_stays_back_if_its_log_cannot_travel(source, server, stored, suffix, obstacle):
    (source / "page").unlink()
    database = create(source / "notes.db", 50)
    run("push", source, server=server)
    before = stored()
    create(database, 100, suffix)
    push = {"file": [database, "--file"], "excluded": [source, "--exclude=*.db-*"], "unreadable": [source]}[obstacle]
    code = 1 if obstacle == "unreadable" else 2
    if obstacle == "unreadable":
        (source / f"notes.db{suffix}").chmod(0)
    assert "notes.db" in held(run_unprivileged("push", *push, "--allow=open-files", "--json", server=server, code=code))
    assert stored() == before
    run_unprivileged("push", *push, "--allow=databases", server=server, code=code % 2)
    assert stored() == {"notes.db": database.read_bytes()}


@pytest.mark.parametrize("obstacle", ["excluded", "unreadable"])
def test_a_log_stays_back_with_its_database(source, server, stored, obstacle):
    create(source / "notes.db", 50, "-journal")
    run("push", source, server=server)
    before = stored()
    create(source / "notes.db", 100, "-wal")
    if obstacle == "excluded":
        run("push", source, "--exclude=*.db", server=server)
    else:
        (source / "notes.db").chmod(0)
        run_unprivileged("push", source, server=server, code=1)
    assert stored() == before


@pytest.mark.parametrize("ending", ["killed", "log changes"])
@pytest.mark.parametrize("is_first", [True, False], ids=["first", "update"])
def test_a_push_that_stops_within_a_log_leaves_the_former_unit(source, server, stored, tmp_path, is_first, ending):
    before = {}
    if not is_first:
        create(source / "notes.db", 50, "-wal")
        run("push", source, server=server)
        before = without_index(source)
    database = create(source / "notes.db", 200, "-wal")
    log = source / "notes.db-wal"
    # The push must not have read the end of the log when the proxy holds it.
    with log.open("ab") as file:
        file.write(random.Random(1).randbytes(24 << 20 if ending == "log changes" else 0))
    after = database.stat().st_size + 100_000
    with held_command(tmp_path, "push", source, server=server, after=after) as (push, hold):
        if ending == "log changes":
            # The whole log now lies where it cannot travel.
            shutil.copy(log, tmp_path / "log")
            (tmp_path / "link").symlink_to(tmp_path / "log")
            with log.open("r+b") as former:
                (tmp_path / "link").replace(log)
                former.truncate()
            hold.resume()
            assert push.process.wait(90) == 2, push.stderr.read_text()
            assert not is_marked(server)
    copy = stored("--accept-loss", "--wait=0s")
    assert {name: copy[name] for name in copy if name != "page"} == {n: before[n] for n in before if n != "page"}


def test_a_follower_sends_each_commit_and_no_index(source, server, stored, tmp_path):
    with (
        closing(sqlite3.connect(create(source / "notes.db", 100), isolation_level=None)) as writer,
        BackgroundCommand(tmp_path, "push", source, "--follow", "--json", server=server) as push,
    ):
        push.wait_until(push.lines, "the first round")
        writer.execute("pragma journal_mode=wal")
        for rows in (99, 98):
            writer.execute("delete from notes where id > ?", [rows])

            def has_arrived(rows=rows):
                assert "notes.db-shm" not in stored()
                return count_rows(tmp_path / "copy/notes.db") == rows

            push.wait_until(has_arrived, "the commit", pause=0.2)
    assert run_json("push", source, "--dry-run", server=server)["entries_deleted"] == 1
