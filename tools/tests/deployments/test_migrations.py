"""A model of a Django project on three machines that share one database."""

import contextlib
import sqlite3
import sys

import pytest

from initialized_server import command
from local_files import write_tree
from verb_fleet import Fleet, stable

NAMES = ("web-1", "web-2", "web-3")
# Like Django, it first reads which migrations are missing, and then applies them without a lock.
MANAGE = b"""
import os, pathlib, sqlite3, sys, time
work, tree = pathlib.Path(os.environ["WORK"]), pathlib.Path.cwd()
def log(event):
    with open(work / "events", "a") as file:
        print(event, tree.parents[1].name, file=file)
if sys.argv[1] == "restart":
    sys.exit(log("restart"))
log("begin")
database = sqlite3.connect(work / "shop.db", isolation_level=None)
database.execute("create table if not exists applied(name)")
applied = {name for name, in database.execute("select * from applied")}
missing = {each.name for each in tree.glob("migrations/*")} - applied
while (work / "hold").exists():
    time.sleep(0.05)
for name in sorted(missing):
    database.execute((tree / "migrations" / name).read_text())
    database.execute("insert into applied values(?)", [name])
log("end")
"""


class Shop(Fleet):
    def add_migration(self, name, statement):
        write_tree(self.site, {f"migrations/{name}": statement.encode()})

    def events(self):
        return [line.split() for line in (self.work / "events").read_text().splitlines()]

    def applied(self):
        with contextlib.closing(sqlite3.connect(self.work / "shop.db")) as database:
            return [name for (name,) in database.execute("select * from applied")]

    def pages(self):
        return {self.live(name) for name in NAMES}


@pytest.fixture
def shop(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    monkeypatch.setenv("WORK", str(tmp_path))
    with Shop(tmp_path) as fleet:
        manage = f"{sys.executable} manage.py"
        settings = f"migrate = {manage} migrate\nexec = {manage} restart\n"
        write_tree(fleet.site, {"manage.py": MANAGE, ".streamdiffdeploy": settings.encode()})
        fleet.publish("one")
        for count, name in enumerate(NAMES, 1):
            fleet.start("deploy", "site", tmp_path / name, "--name", name, "--allow=deploy-file", "--exec-grace=1ms")
            command("rollout", "wait", "v1", "--count", count, "--keyspace=site")
        (tmp_path / "events").write_text("")
        yield fleet


def test_machines_migrate_one_after_the_other_and_a_rollback_does_not(shop):
    shop.add_migration("0001", "create table orders(item)")
    shop.publish("two")
    order = [name for event, name in shop.events() if event == "begin"]
    assert sorted(order) == list(NAMES) and shop.applied() == ["0001"] and shop.pages() == {"two"}
    assert shop.events() == [[event, name] for name in order for event in ("begin", "end", "restart")]

    command("rollback", "site")
    assert [event for event, _ in shop.events()[9:]] == ["restart"] * 3 and shop.pages() == {"one"}


def test_a_failed_migration_switches_no_machine_and_its_traceback_reaches_the_publisher(shop):
    shop.add_migration("0001", "alter table missing add price")
    failed = shop.publish("two", "--batch=all", "--max-failures=2", code=1)
    for text in ("migrate failed for v2", "Traceback (most recent call last)", "no such table: missing"):
        assert text in failed.stdout + failed.stderr
    assert {event for event, _ in shop.events()} == {"begin"} and len({name for _, name in shop.events()}) == 1
    assert shop.pages() == {"one"} and stable() == 1

    shop.add_migration("0001", "create table orders(item)")
    shop.publish("three")
    assert shop.pages() == {"three"}


def test_a_rollback_lets_a_running_migration_finish_and_prevents_its_switch(shop):
    (shop.work / "hold").touch()
    shop.add_migration("0001", "create table orders(item)")
    publish = shop.start("publish", shop.site, "site")
    publish.wait_until(shop.events, "the first migration")
    command("rollback", "site", "--no-wait")
    (shop.work / "hold").unlink()
    assert publish.process.wait(90) != 0
    shop.add_migration("0002", "alter table orders add price")
    shop.publish("three")
    first = shop.events()[0][1]
    assert shop.events()[1] == ["end", first] and shop.events()[2][0] == "begin"
    assert shop.applied() == ["0001", "0002"]
