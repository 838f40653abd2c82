"""Files that an application writes to its tree outlive that tree, and the operator hears of them."""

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


def test_added_and_edited_files_are_set_aside_and_named_from_the_first_switch(machine, server):
    machine.flags += ["--delete-anyway", "--disposable=cache", "--shared=var", "--exclude=sessions"]
    machine.deploy(1)
    machine.reports("current")
    own = {"uploads/2026/a.jpg": b"a", "uploads/b.jpg": b"b", "lib/0": b"x.", "lib/extra": b"e"}
    write_tree(machine.current, own | {"cache/page": b"", "lib/__pycache__/m.pyc": b"", "var/row": b""})
    own["orders"] = make_database(machine.current / "orders")
    make_database(machine.current / "sessions")
    os.utime(machine.current / "number", (1, 1))
    (machine.current / "weights").chmod(0o600)
    os.mkfifo(machine.current / "control")

    warned = publish(machine, 2).stderr
    assert ": lib/0, lib/extra, orders, uploads/. " in warned and ": sessions. Give --shared" in warned
    machine.deploy(lifted(3, "sessions"))
    assert machine.trees() == [2, 3] and set_aside(machine) == own
    machine.restart()
    machine.result(3)
    machine.deploy(lifted(4, "sessions"))
    machine.reports("current")
    assert set_aside(machine) == own
    assert ": lib/0, lib/extra, orders, uploads/. " in run("rollout", "status", server=server).stdout

    shutil.rmtree(machine.dest / "set-aside")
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
    first = write_tree(machine.current.resolve(), {"upload": b"mine"})
    machine.deploy(2)
    machine.kill()
    (first / "weights").unlink()
    first.rename(first.with_name(f".sorting-{first.name}"))
    if not has_seal:
        shutil.rmtree(machine.dest / ".streamdiff-atomic/seals")
    machine.sync()
    machine.result(2)
    in_doubt = {} if has_seal else {"number": b"1"}
    assert set_aside(machine) == {"upload": b"mine"} | in_doubt and len(os.listdir(first.parent)) == 1


def test_logs_are_deleted_only_beyond_their_share_or_for_a_version_that_then_fits(machine, small_disk):
    disk = small_disk(10)
    machine.dest = disk / "dest"
    machine.flags += ["--keep=1", "--delete-anyway"]
    machine.deploy(1)
    # A tmpfs counts whole pages, and old.log fills its last one with any page size.
    sizes = {"upload": 300_000, "old.log": 9 * 65536, "new.log": 600_000}
    for age, (name, size) in enumerate(sizes.items()):
        os.utime(write_tree(machine.current, {name: b"x" * size}) / name, (age, age))
    make_database(machine.current / "audit.log", 2_000_000)
    machine.deploy(lifted(2, "audit.log"))
    assert set(set_aside(machine)) == {"upload", "new.log", "audit.log"}
    machine.says("old.log (589.8 kB), because logs and disposable files may take 10 % of the disk")

    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 100_000))
    machine.publish(release(3, 5_000_000))
    machine.says("v3 waits for more disk space")
    assert set(set_aside(machine)) == {"upload", "new.log", "audit.log"}

    machine.deploy(release(4, 400_000))
    assert set(set_aside(machine)) == {"upload", "audit.log"}
    machine.wait(lambda: {"kind": "deleted", "paths": ["new.log"], "more": False} in machine.warnings(), "the report")


@pytest.mark.parametrize("kept", [1, 2])
def test_what_a_bad_version_has_added_neither_blocks_its_rollback_nor_is_lost(machine, server, kept):
    machine.flags += [f"--keep={kept}"]
    machine.deploy(1)
    machine.deploy(2)
    machine.reports("current")
    dumps = {f"dumps/{number}": b"%d" % number for number in range(30)}
    write_tree(machine.current, dumps)
    assert ": dumps/. " in run("rollback", machine.keyspace, server=server).stderr
    assert read_tree(machine.current) == release(1)
    machine.deploy(3)
    assert set_aside(machine) == dumps


def test_a_database_that_was_left_behind_returns_to_service(machine):
    machine.deploy(1)
    first = write_tree(machine.current.resolve(), {"shop.db": b"orders"})
    machine.deploy(2)
    write_tree(machine.current, {"shop.db": b"empty"})
    (machine.dest / "shared").mkdir()
    (first / "shop.db").rename(machine.dest / "shared/shop.db")
    machine.flags += ["--shared=shop.db"]
    machine.restart()
    machine.says("Do not overwrite the data that")
    (machine.current / "shop.db").unlink()
    machine.result(2)
    machine.reports("current")
    assert (machine.current / "shop.db").read_bytes() == b"orders" and not machine.warnings()


def test_a_single_deploy_sets_files_aside_too(tmp_path, server):
    with Machine(tmp_path, server, follows=False) as machine:
        machine.deploy(1)
        first = write_tree(machine.current.resolve(), {"line\nbreak": b"mine"})
        machine.deploy(2)
        machine.says("a switch has left files behind")
        machine.deploy(3)
        machine.says("such as line\\x0abreak")
        assert not first.exists() and set_aside(machine) == {"line\nbreak": b"mine"}
