"""Files that a switch cannot carry outlive their tree, and the operator hears of them."""

import contextlib
import os
import shutil
import sqlite3

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import run

server = own_keyspace


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server) as made:
        yield made


def set_aside(machine):
    return {name.split("/", 2)[2]: content for name, content in read_tree(machine.dest / "set-aside").items()}


def make_database(path, size=0):
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.execute("create table t as select zeroblob(?)", [size])
    return path.read_bytes()


def lifted(number, *databases):
    return release(number) | {".streamdiffholds": "".join(f"leave /{name}\n" for name in databases).encode()}


def publish(machine, number):
    source = write_tree(machine.work / "build", lifted(number, "orders", "sessions"))
    return run("publish", source, machine.keyspace, server=machine.server)


def test_edits_and_left_databases_are_set_aside_and_named_by_their_switch(machine, server):
    machine.flags += ["--delete-anyway", "--disposable=cache", "--shared=var", "--exclude=sessions"]
    machine.deploy(1)
    machine.reports("current")
    own = {"lib/0": b"x."}
    write_tree(machine.current, own | {"cache/page": b"", "lib/__pycache__/m.pyc": b"", "var/row": b""})
    own["orders"] = make_database(machine.current / "orders")
    make_database(machine.current / "sessions")
    os.utime(machine.current / "number", (1, 1))
    (machine.current / "weights").chmod(0o600)
    os.mkfifo(machine.current / "control")

    warned = publish(machine, 2).stderr
    assert ": lib/0, orders. " in warned and ": sessions. Give --shared" in warned
    machine.deploy(lifted(3, "sessions"))
    assert machine.trees() == [2, 3] and set_aside(machine) == own
    machine.restart()
    machine.result(3)
    machine.deploy(lifted(4, "sessions"))
    machine.reports("current")
    assert set_aside(machine) == own

    (machine.current / "sessions").unlink()
    assert "warning" not in publish(machine, 5).stderr


def test_an_open_database_keeps_its_journal_and_later_writes(machine):
    machine.flags += ["--keep=1"]
    seed = {"seed.db": make_database(machine.work / "seed.db")}
    machine.deploy(release(1) | seed)
    with contextlib.closing(sqlite3.connect(machine.current / "seed.db", isolation_level=None)) as database:
        database.execute("pragma journal_mode=wal")
        database.execute("insert into t values ('before')")
        machine.deploy(lifted(2, "seed.db") | seed)
        database.execute("insert into t values ('after')")
        copy = write_tree(machine.work / "copy", set_aside(machine))
    with contextlib.closing(sqlite3.connect(copy / "seed.db")) as database:
        assert database.execute("select * from t").fetchall()[1:] == [("before",), ("after",)]
    assert read_tree(machine.current) == lifted(2, "seed.db") | seed


@pytest.mark.parametrize("has_seal", [True, False])
def test_the_next_deployment_finishes_a_removal_that_was_killed(machine, has_seal):
    machine.deploy(1)
    first = machine.current.resolve()
    machine.deploy(2)
    machine.kill()
    write_tree(first, {"upload": b"mine", "number": b"edited"})
    (first / "weights").unlink()
    first.rename(first.with_name(f".sorting-{first.name}"))
    if not has_seal:
        shutil.rmtree(machine.dest / ".streamdiff-atomic/seals")
    machine.sync()
    machine.result(2)
    late = {"upload": b"mine"}
    assert (
        set_aside(machine) == {"number": b"edited"} | ({} if has_seal else late) and len(os.listdir(first.parent)) == 1
    )
    assert read_tree(machine.current) == release(2) | (late if has_seal else {})


@pytest.mark.parametrize("kept", [1, 2])
def test_what_a_bad_version_has_added_neither_blocks_its_rollback_nor_is_lost(machine, server, kept):
    machine.flags += [f"--keep={kept}"]
    machine.deploy(1)
    machine.deploy(2)
    machine.reports("current")
    dumps = {f"dumps/{number}": b"%d" % number for number in range(30)}
    write_tree(machine.current, dumps)
    run("rollback", machine.keyspace, server=server)
    assert read_tree(machine.current) == release(1) | dumps


def test_a_database_that_was_left_behind_returns_to_service(machine):
    machine.deploy(1)
    first = machine.current.resolve()
    orders = make_database(first / "shop.db")
    machine.deploy(lifted(2, "shop.db"))
    write_tree(machine.current, {"shop.db": b"empty"})
    (machine.dest / "shared").mkdir()
    (first / "shop.db").rename(machine.dest / "shared/shop.db")
    machine.flags += ["--shared=shop.db"]
    machine.restart()
    machine.says("Do not overwrite the data that")
    (machine.current / "shop.db").unlink()
    machine.result(2)
    machine.reports("current")
    assert (machine.current / "shop.db").read_bytes() == orders and not machine.warnings()


def test_a_single_deploy_sets_files_aside_too(tmp_path, server):
    with Machine(tmp_path, server, follows=False) as machine:
        machine.deploy(release(1) | {"line\nbreak": b"shipped"})
        first = write_tree(machine.current.resolve(), {"line\nbreak": b"mine"})
        machine.deploy(2)
        machine.says("the latest switch could not carry these files")
        machine.deploy(3)
        machine.says("such as line\\x0abreak")
        assert not first.exists() and set_aside(machine) == {"line\nbreak": b"mine"}
