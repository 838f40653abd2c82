"""A pull replaces or keeps a SQLite database together with its logs."""

import shutil
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import SOURCE, shim
from file_trees import is_partial, read_tree
from local_files import write_tree
from shared_server import own_keyspace
from sqlite_ledgers import Application, create, label_of, leave_log
from streamdiff_tools import run, run_json, wait_until
from test_concurrent_edits import expect_skipped, pull_held_at_sync, release

server = own_keyspace

# Enough files that the loss of a database and its logs, whose pieces vary, stays far below the deletion guard.
PAGES = {f"page-{number}": b"%d" % number for number in range(30)}
MODES = pytest.mark.parametrize("mode", ["wal", "delete"])


class Shop:
    """A source and a copy of it, with the database `shop.db`."""

    def __init__(self, work, server, mode="wal", flags=()):
        self.server, self.mode, self.flags = server, mode, flags
        self.source, self.copy = write_tree(work / "source", PAGES) / "shop.db", work / "dest/shop.db"
        self.copy.parent.mkdir()
        self.dest = self.copy if flags else self.copy.parent
        self.push("old")
        self.pull()

    def push(self, label=None, in_log=None):
        if label:
            create(self.source, label, self.mode)
        if in_log:
            leave_log(self.source, in_log)
        run("push", self.source if self.flags else self.source.parent, *self.flags, server=self.server)

    def pull(self, *flags, code=0):
        return run_json("pull", self.dest, *self.flags, *flags, server=self.server, codes=(code,))

    def refusal(self, *flags):
        before = read_tree(self.copy.parent)
        reasons = {
            entry["reason"] for more in (["--dry-run"], []) for entry in self.pull(*flags, *more, code=2)["skipped"]
        }
        assert read_tree(self.copy.parent) == before
        return " ".join(reasons)


@MODES
@pytest.mark.parametrize("flags", [(), ("--file",)], ids=["directory", "file"])
def test_an_open_database_stays_whatever_the_flags(server, tmp_path, mode, flags):
    shop = Shop(tmp_path, server, mode, flags)
    shop.push("new")
    with Application(shop.copy) as application:
        application.run("select * from ledger")
        for asked in ([], ["--replace"], ["--delete"]):
            assert "has this SQLite database open" in shop.pull(*asked, code=2)["skipped"][0]["reason"]
        application.commit("mine")
        application.close()
    assert "--replace" in shop.refusal() and label_of(shop.copy) == "mine"
    shop.pull("--replace")
    assert label_of(shop.copy) == "new"


def test_a_reader_holds_a_database_back_only_during_its_transaction(server, tmp_path):
    shop = Shop(tmp_path, server, "delete")
    shop.push("new")
    with Application(shop.copy, "ro") as reader:
        reader.run("begin; select * from ledger")
        assert "open" in shop.pull(code=2)["skipped"][0]["reason"]
        reader.run("select 1")
        reader.close()
    with Application(shop.copy, "ro") as reader:
        reader.run("select * from ledger")
        shop.pull()
    assert label_of(shop.copy) == "new"


def test_delete_leaves_the_log_of_an_open_database(server, tmp_path):
    shop = Shop(tmp_path, server)
    with Application(shop.copy) as application:
        application.commit("mine")
        shop.pull("--delete", code=2)
        for flags in (["--dry-run"], []):
            assert shop.pull("--delete", "--exclude=*.db", *flags)["entries_deleted"] == 0
        assert label_of(shop.copy) == "mine"


@MODES
@pytest.mark.parametrize("flags", [(), ("--file",)], ids=["directory", "file"])
@pytest.mark.parametrize("label", ["old", "new"], ids=["equal", "changed"])
def test_a_log_of_the_destination_is_an_edit(server, tmp_path, mode, flags, label):
    shop = Shop(tmp_path, server, mode, flags)
    leave_log(shop.copy, "mine")
    if label == "new":
        shop.push("new")
    assert "no pull wrote" in shop.refusal()
    shop.pull("--replace")
    assert label_of(shop.copy) == label
    assert shop.pull()["entries_changed"] == 0


def test_an_edited_database_stays_under_a_follower_and_gets_no_log(server, tmp_path):
    shop = Shop(tmp_path, server)
    with Application(shop.copy) as application:
        application.commit("mine")
        application.close()
    shop.push(in_log="theirs")
    with BackgroundCommand(tmp_path, "pull", shop.dest, "--follow", "--json", server=server) as follower:
        follower.wait_until(follower.lines, "the first round")
        assert {entry["path"] for entry in follower.lines()[0]["skipped"]} == {"shop.db", "shop.db-wal"}
    assert label_of(shop.copy) == "mine" and not shop.copy.with_name("shop.db-wal").exists()


@pytest.mark.parametrize("flags", [[], ["--no-delete"]], ids=str)
def test_a_pulled_log_goes_with_its_database(server, tmp_path, flags):
    shop = Shop(tmp_path, server)
    shop.push(in_log="logged")
    shop.pull(*flags)
    assert label_of(shop.copy) == "logged"
    shop.push("new")
    shop.pull(*flags)
    assert read_tree(shop.dest) == read_tree(shop.source.parent)


def test_a_database_that_the_keyspace_loses_stays_with_the_log_of_the_destination(server, tmp_path):
    shop = Shop(tmp_path, server)
    leave_log(shop.copy, "mine")
    shop.source.unlink()
    shop.push()
    assert shop.pull()["entries_deleted"] == 0 and label_of(shop.copy) == "mine"
    shop.pull("--delete")
    assert read_tree(shop.dest) == PAGES


@pytest.mark.parametrize("selection", ["--exclude=*-wal", "--path=shop.db"])
def test_a_log_that_is_left_out_is_named(server, tmp_path, selection):
    shop = Shop(tmp_path, server)
    shop.push(in_log="logged")
    assert [entry["path"] for entry in shop.pull(selection, code=2)["skipped"]] == ["shop.db-wal"]
    leave_log(shop.copy, "mine")
    shop.push("new")
    assert "shop.db-wal belongs to the same" in shop.refusal(selection, "--replace")


@pytest.mark.parametrize("flags", [(), ("--file",)], ids=["directory", "file"])
@pytest.mark.parametrize("event", ["crash", "open"])
def test_a_database_that_is_used_during_the_pull_stays(server, tmp_path, flags, event):
    shop = Shop(tmp_path, server, flags=flags)
    shop.push("new")
    with pull_held_at_sync(tmp_path, shop.dest, *flags, "--server", server.address) as pull:
        if event == "crash":
            leave_log(shop.copy, "mine")
        with Application(shop.copy if event == "open" else shop.source):
            release(tmp_path)
            expect_skipped(pull, "shop.db")
    assert label_of(shop.copy) == ("mine" if event == "crash" else "old")


@MODES
@pytest.mark.parametrize("pushing", [(), ("--atomic",)], ids=["compared", "patch"])
def test_no_kill_leaves_a_database_beside_the_log_of_another(server, tmp_path, mode, pushing):
    shop = Shop(tmp_path, server, mode)
    for label in ("first", "second"):
        leave_log(create(shop.source, label, mode), f"after the {label}")
        run("push", shop.source.parent, *pushing, server=server)
        if label == "first":
            shop.pull()
    step = tmp_path / "steps/step"
    step.parent.mkdir()
    prefix = ["env", f"LD_PRELOAD={shim(tmp_path, SOURCE.with_name('stepped_disk.c'))}", f"STEP_DIR={step.parent}"]
    seen = []
    with BackgroundCommand(tmp_path, "pull", shop.dest, server=server, prefix=prefix) as pull:
        while wait_until(lambda: step.is_symlink() or pull.process.poll() is not None, 90, "a step", 0.002):
            seen.append(label_of(shop.copy) if shop.copy.exists() else None)
            if not step.is_symlink():
                break
            step.unlink()
        assert pull.process.wait() == 0
    in_order = (
        ["after the first", "first", "second", "after the second"] if mode == "wal" else ["first", None, "second"]
    )
    assert list(dict.fromkeys(seen)) == in_order
    assert read_tree(shop.dest, is_partial) == read_tree(shop.source.parent, lambda path: path.name.endswith("-shm"))


def test_other_files_with_such_names_are_no_obstacle(server, tmp_path):
    shop = Shop(tmp_path, server)
    leave_log(Path(shutil.copy(shop.copy, shop.dest / "local.db")), "local")
    write_tree(shop.dest, {"shop.db-wal": b"", "page-0-journal": b"a diary, and no log of a database\n" * 10})
    write_tree(shop.source.parent, {"page-0": bytes(512)})
    shop.push("new")
    assert shop.pull()["entries_changed"] == 2
    assert (label_of(shop.copy), label_of(shop.dest / "local.db")) == ("new", "local")
    assert (shop.dest / "page-0-journal").exists()
