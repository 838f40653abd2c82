"""A pull never leaves a SQLite database beside a log that belongs to its former content."""

import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from file_trees import read_tree
from shared_server import own_keyspace
from streamdiff_tools import run
from test_concurrent_edits import expect_skipped, pull_held_at_sync, release

server = own_keyspace

ROWS = 300
CRASH = "import os, sqlite3, sys; db = sqlite3.connect(sys.argv[1]); db.executescript(sys.argv[2]); os._exit(0)"
CHANGES = {
    "-wal": "pragma journal_mode=wal; delete from notes where id > 5",
    # The small cache makes SQLite write to the database before the commit.
    "-journal": "pragma cache_size=1; begin; update notes set text = text || text",
}


def count_rows(path):
    with closing(sqlite3.connect(path)) as database:
        assert database.execute("pragma integrity_check").fetchone() == ("ok",)
        return database.execute("select count(*) from notes where length(text) = 500").fetchone()[0]


def crash(database, suffix):
    subprocess.run([sys.executable, "-c", CRASH, database, CHANGES[suffix]], check=True)
    log = database.with_name(database.name + suffix)
    assert log.stat().st_size > 0
    return log


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").mkdir()
    with closing(sqlite3.connect(tmp_path / "source/notes.db")) as database, database:
        database.execute("create table notes(id integer primary key, text)")
        database.executemany("insert into notes(text) values(?)", [("n" * 500,)] * ROWS)
    (tmp_path / "source/index.html").write_text("index")
    return tmp_path / "source"


@pytest.fixture
def dest(tmp_path, source):
    return shutil.copytree(source, tmp_path / "dest")


@pytest.mark.parametrize(
    ("suffix", "flags"),
    [
        ("-wal", ["--exclude=*-wal", "--exclude=*-shm"]),
        ("-wal", ["--path=notes.db"]),
        ("-journal", ["--no-delete"]),
        ("-journal", []),
    ],
)
def test_a_pull_that_would_keep_the_log_changes_nothing(server, source, dest, suffix, flags):
    run("push", source, server=server)
    log = crash(dest / "notes.db", suffix)
    (dest / "index.html").write_text("edited")
    before = read_tree(dest)
    for dry_run in (["--dry-run"], []):
        assert log.name in run("pull", dest, *flags, *dry_run, server=server, codes=(5,)).stderr
    assert read_tree(dest) == before
    log.unlink()
    run("pull", dest, *flags, *([] if "--no-delete" in flags else ["--delete"]), server=server)
    assert count_rows(dest / "notes.db") == ROWS


@pytest.mark.parametrize("has_database", [True, False])
def test_a_single_file_is_not_restored_beside_its_log(server, source, dest, has_database):
    run("push", source / "notes.db", "--file", server=server)
    restored = (dest / "notes.db").rename(dest / "other.db")
    log = crash(restored, "-wal")
    if not has_database:
        restored.unlink()
    assert log.name in run("pull", restored, "--file", server=server, codes=(5,)).stderr
    assert restored.exists() == has_database
    log.unlink()
    run("pull", restored, "--file", server=server)
    assert count_rows(restored) == ROWS


def test_a_log_that_the_pull_deletes_or_replaces_is_no_obstacle(server, source, dest):
    run("push", source, server=server)
    crash(dest / "notes.db", "-wal")
    run("pull", dest, "--delete", "--delete-anyway", server=server)
    assert count_rows(dest / "notes.db") == ROWS

    crash(dest / "notes.db", "-wal")
    crash(source / "notes.db", "-wal")
    run("push", source, "--allow=databases", server=server)
    unrecorded = shutil.copytree(dest, dest.with_name("unrecorded"))
    run("pull", unrecorded, "--no-delete", server=server)
    assert read_tree(unrecorded) == read_tree(source)


@pytest.mark.parametrize("flags", [[], ["--file"]], ids=["directory", "file"])
def test_a_log_that_appears_during_the_pull_keeps_its_database(server, source, dest, tmp_path, flags):
    name = "notes.db" if flags else ""
    log = crash(shutil.copy(source / "notes.db", tmp_path / "other.db"), "-wal")
    old = (dest / "notes.db").read_bytes()
    with closing(sqlite3.connect(source / "notes.db")) as database, database:
        database.execute("delete from notes where id = 1")
    run("push", source / name, *flags, server=server)
    with pull_held_at_sync(tmp_path, dest / name, *(flags or ["--no-delete"]), "--server", server.address) as pull:
        log.rename(dest / "notes.db-wal")
        release(tmp_path)
        assert "notes.db-wal" in expect_skipped(pull, "notes.db")["skipped"][0]["reason"]
    assert (dest / "notes.db").read_bytes() == old


def test_other_files_with_such_names_are_no_obstacle(server, source, dest):
    run("push", source, server=server)
    shutil.copy(source / "notes.db", dest / "local.db")
    crash(dest / "local.db", "-wal")
    (dest / "notes.db-wal").touch()
    (dest / "index.html-journal").write_text("a diary, and no log of a database\n" * 10)
    before = read_tree(dest)
    run("pull", dest, "--no-delete", server=server)
    assert read_tree(dest) == before
