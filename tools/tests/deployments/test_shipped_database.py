"""The `-shm` and the empty `-wal` of a SQLite database that the application only reads are no data."""

import contextlib
import os
import sqlite3
from pathlib import Path

import pytest

from deployed_machine import Machine
from file_trees import read_tree
from shared_server import own_keyspace
from streamdiff_tools import run

server = own_keyspace

# SQLite cares about no extension.
NAME = "catalog"
SIDE_FILES = {f"{NAME}-shm", f"{NAME}-wal"}


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server) as made:
        made.commands = list
        yield made


def version(machine, number, others=0):
    path = machine.work / f"{number}.db"
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript(f"pragma journal_mode=wal; create table if not exists t as select {number}")
    return {NAME: path.read_bytes()} | {f"lib/{index}": b"%d." % index for index in range(others)}


def connect(machine, mode):
    """Returns the open connection, and the number in the database."""
    database = sqlite3.connect(f"file:{machine.current / NAME}?mode={mode}", uri=True, isolation_level=None)
    machine.callback(database.close)
    [(number,)] = database.execute("select * from t")
    assert set(os.listdir(machine.current)) >= SIDE_FILES
    return database, number


def assert_nothing_to_report(machine):
    machine.reports("current")
    assert not machine.warnings() and not (machine.dest / "set-aside").exists()
    assert not "".join(pull.stderr.read_text() for pull in machine.pulls)


@pytest.mark.parametrize(
    ("flags", "others"),
    [([], 0), (["--exclude=*-shm", "--exclude=*-wal"], 0), ([], 500)],
    ids=["plain", "excluded", "spare"],
)
def test_readers_block_no_release_restart_or_rollback(machine, flags, others):
    machine.flags += flags
    for number in (1, 2, 3):
        machine.deploy(version(machine, number, others))
        assert not SIDE_FILES & set(os.listdir(machine.current))
        assert connect(machine, "ro")[1] == number
    machine.restart()
    assert not machine.result(3)["switched"]
    machine.move(2)
    assert "/000002-v2-" in machine.result(2)["tree"]
    assert connect(machine, "ro")[1] == 2
    assert_nothing_to_report(machine)


def test_a_reader_of_a_shipped_log_has_edited_nothing(machine):
    files = version(machine, 1)
    path = machine.work / "1.db"
    with contextlib.closing(sqlite3.connect(path)) as writer:
        writer.executescript("update t set `1` = 7")
        files |= {f"{NAME}{end}": Path(f"{path}{end}").read_bytes() for end in ("-wal", "-shm")}
    machine.deploy(files, "--allow=databases")
    assert connect(machine, "ro")[1] == 7
    machine.restart()
    assert not machine.result(1)["switched"]
    for number in (2, 3, 4):
        machine.deploy(version(machine, number, others=4))
    assert_nothing_to_report(machine)


def test_side_files_that_a_version_ships_are_neither_edited_nor_shared_with_the_next(machine):
    """A push sends no `-shm`."""
    shipped = {f"{NAME}-wal": b""}
    machine.deploy(version(machine, 1) | shipped)
    first = machine.current.resolve()
    machine.deploy(version(machine, 2) | shipped)
    assert not any((first / name).samefile(machine.current / name) for name in shipped)
    # The last connection that may write removes both.
    connect(machine, "rw")[0].close()
    assert os.listdir(machine.current) == [NAME]
    machine.restart()
    assert not machine.result(2)["switched"]
    assert_nothing_to_report(machine)


def test_a_log_with_commits_holds_the_machine(machine):
    machine.deploy(version(machine, 1))
    connect(machine, "rw")[0].execute("insert into t values ('only copy')")
    machine.publish(version(machine, 2))
    machine.says(f"no version has its SQLite database {NAME}. ")
    assert f"{NAME}-" not in machine.pull.stderr.read_text()
    assert (machine.current / f"{NAME}-wal").stat().st_size


@pytest.mark.parametrize("flags", [[], ["--exclude=*-shm", "--exclude=*-wal"]], ids=["plain", "excluded"])
def test_a_log_that_gets_commits_after_the_switch_is_set_aside(machine, flags):
    machine.flags += flags
    machine.deploy(version(machine, 1))
    database, _ = connect(machine, "rw")
    machine.deploy(version(machine, 2))
    database.execute("insert into t values ('only copy')")
    machine.deploy(version(machine, 3))
    [log] = machine.dest.glob("set-aside/**/*-wal")
    assert b"only copy" in log.read_bytes() and os.listdir(machine.current) == [NAME]


def test_a_check_that_reads_and_fails_leaves_nothing_to_the_next_version(machine):
    machine.follows = False
    machine.flags += ["--exclude=*-shm"]
    machine.deploy(version(machine, 1))
    machine.pull.process.wait(90)
    connect(machine, "ro")
    machine.publish(version(machine, 2))
    check = f'--check=sqlite3 -readonly "$STREAMDIFF_TREE/{NAME}" "select * from t"; false'
    run(*machine.arguments(), check, server=machine.server, codes=(1,))
    assert set(os.listdir(machine.dest / "trees/.next")) >= SIDE_FILES
    third = version(machine, 3)
    machine.deploy(third)
    assert read_tree(machine.current) == third
