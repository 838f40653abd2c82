"""A release's DEST that has set an application's file aside, and holds the next version for a SQLite database."""

import contextlib
import sqlite3

from deployed_machine import release
from file_trees import read_tree
from local_files import write_tree
from recordings import pack, without_reports
from streamdiff_tools import Server, run

ARCHIVE = "hold.tar.xz"
UPLOAD = b"the only copy"
LIFT = {".streamdiffholds": b"leave /orders.db\n"}


def publish(work, server, number, **extra):
    run("publish", write_tree(work / "source", release(number) | extra), "site", "--no-wait", server=server)


def deploy(work, server, code=0):
    return run("deploy", "site", work / "dest", "--once", "--keep=1", server=server, codes=(code,)).stderr


def live(work):
    return int((work / "dest/current/number").read_text())


def record(folder, work):
    """The machine runs version 2, and the channel names version 3."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        publish(work, server, 1)
        deploy(work, server)
        # No switch carries an edit.
        write_tree(work / "dest/current", {"lib/0": UPLOAD})
        publish(work, server, 2)
        deploy(work, server)
        assert list(read_tree(work / "dest/set-aside").values()) == [UPLOAD]
        with contextlib.closing(sqlite3.connect(work / "dest/current/orders.db")) as database:
            database.executescript("create table orders(item); insert into orders values ('tea')")
        publish(work, server, 3)
        assert "database orders.db" in deploy(work, server, code=5)
        assert server.stop() == 0
    pack(folder / ARCHIVE, work, *without_reports(work, "data"), "dest")


def hold_and_files_set_aside(work):
    orders = (work / "dest/current/orders.db").read_bytes()
    with Server(work / "data") as server:
        assert "database orders.db" in deploy(work, server, code=5) and live(work) == 2
        publish(work, server, 4, **LIFT)
        deploy(work, server)
    assert read_tree(work / "dest/current") == release(4) | LIFT
    assert set(read_tree(work / "dest/set-aside").values()) == {UPLOAD, orders}


PARTS = [hold_and_files_set_aside]
