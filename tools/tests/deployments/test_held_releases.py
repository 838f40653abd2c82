"""A release that would take the application's data is held, and its publisher can lift the hold without a visit."""

import contextlib
import os
import re
import sqlite3
import subprocess
import sys

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from process_usage import usage
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

server = own_keyspace

LIFTS = ".streamdiffholds"


@pytest.fixture(params=["server"])
def once(request, tmp_path, server):
    with Machine(tmp_path, None if request.param == "repository" else server, follows=False) as machine:
        machine.commands = list
        yield machine


@pytest.fixture
def follower(tmp_path, server):
    with Machine(tmp_path, server) as machine:
        machine.commands = list
        yield machine


def kinds(*names):
    return pytest.mark.parametrize("once", names, indirect=True)


def pull(machine, files=None, *flags, code=0):
    """Publishes the files, if there are any, and returns the messages of one pull."""
    if files is not None:
        machine.publish(files)
    return run(*machine.arguments(), *flags, server=machine.server, codes=(code,)).stderr


def lifting(message):
    """The file that a publisher would make from a hold's message."""
    lines = re.findall(r"'((?:leave|delete) [^']+)'", message)
    assert lines and LIFTS in message, message
    return {LIFTS: "\n".join(lines).encode()}


def make_database(path):
    path.parent.mkdir(exist_ok=True)
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.executescript("create table if not exists t(x); insert into t values (randomblob(9))")
    return path.read_bytes()


def live(machine):
    return int((machine.current / "number").read_text())


@kinds("server", "repository")
def test_a_database_holds_a_newer_version_until_the_printed_line_is_published(once):
    once.flags += ["--keep=1", "--delete-anyway", "--exclude=.*"]
    pull(once, 1)
    orders = make_database(once.current / "lib/my orders")
    first = once.current.resolve()
    assert not pull(once) and once.current.resolve() == first
    said = pull(once, release(2) | {".streamdiffignore": b"*.db\n"}, code=5)
    assert "database lib/my orders" in said
    assert re.search(f"For the publisher: .*{LIFTS}.* On the machine: .*--shared", said), said
    assert "is invalid: line 1" in pull(once, release(2) | {LIFTS: b"/lib/my orders"}, code=5)
    pull(once, release(2) | {LIFTS: b"leave /*\nleave /lib/"}, code=5)
    assert once.current.resolve() == first
    pull(once, release(3) | lifting(said))
    assert read_tree(once.current) == release(3) and list(read_tree(once.dest / "set-aside").values()) == [orders]


def test_a_shipped_database_holds_once_the_application_has_written_to_it(once):
    seed = {"seed.db": make_database(once.work / "seed.db")}
    pull(once, release(1) | seed)
    os.utime(once.current / "seed.db", (1, 1))
    (once.current / "empty.sqlite3").touch()
    pull(once, release(2) | {"seed.db": make_database(once.work / "seed.db")})
    written = make_database(once.current / "seed.db")
    # Neither does a repair of the live version take it.
    for files, flags in ((None, []), (release(3) | seed, ["--dry-run"]), (None, [])):
        assert "database seed.db" in pull(once, files, *flags, code=5)
    assert (once.current / "seed.db").read_bytes() == written


def test_a_database_that_appears_just_before_the_switch_holds_it(once):
    pull(once, 1)
    check = f"--check=sqlite3 {once.current}/late.db 'create table t(x)'"
    assert "database late.db" in pull(once, 2, check, code=5) and live(once) == 1


@kinds("server", "repository")
def test_content_that_the_machine_has_run_passes_under_any_number(once):
    once.flags += ["--keep=1", "--shared=settings.json", "--shared=volume"]
    for number in (1, 2, 3):
        pull(once, number)
    (once.dest / "shared/volume").rmdir()
    (once.current / "settings.json").unlink()
    (once.current / "settings.json").write_bytes(b"replaced the link")
    orders = make_database(once.current / "orders.db")
    pull(once, 1)
    assert read_tree(once.current) == release(1) | {"orders.db": orders}
    assert list(read_tree(once.dest / "set-aside").values()) == [b"replaced the link"]


def test_an_excluded_database_holds_only_the_next_version(follower, server):
    follower.flags += ["--exclude=*.db*"]
    follower.deploy(1)
    orders = make_database(follower.current / "orders.db")
    follower.restart()
    follower.wait(lambda: "excluded_database" in str(follower.warnings()), "the warning")
    follower.reports("current")
    follower.publish(2)
    follower.reports("failed", "held")
    message = run_json("rollout", "status", server=server)["machines"][0]["failure"]["message"]
    assert "--shared orders.db instead of --exclude" in message
    follower.deploy(release(3) | lifting(message))
    assert (follower.current / "orders.db").read_bytes() == orders


def test_a_lifted_excluded_database_with_a_log_never_has_two_names(once):
    once.flags += ["--exclude=*.db*"]
    pull(once, 1)
    first = once.current.resolve()
    script = "pragma journal_mode=wal; create table t as select 7"
    crash = f"import os, sqlite3; db = sqlite3.connect('crashed.db'); db.executescript('{script}'); os._exit(0)"
    subprocess.run([sys.executable, "-c", crash], cwd=first, check=True)
    with contextlib.closing(sqlite3.connect(first / "open.db")) as database:
        database.executescript(script)
        pull(once, release(2) | lifting(pull(once, 2, code=5)))
        assert not list(once.current.glob("open.db*")) and not list(first.glob("crashed.db*"))
    with contextlib.closing(sqlite3.connect(once.current / "crashed.db")) as database:
        assert database.execute("select * from t").fetchall() == [(7,)]


def test_data_in_the_place_of_a_shared_link_holds_until_the_printed_line_is_published(once):
    once.flags += ["--shared=settings.json", "--keep=1"]
    pull(once, 1)
    (once.current / "settings.json").unlink()
    (once.current / "settings.json").write_bytes(b"replaced the link")
    pull(once, release(3) | lifting(pull(once, 3, code=5)))
    assert live(once) == 3 and (once.current / "settings.json").is_symlink()
    assert set(read_tree(once.dest / "set-aside").values()) == {b"replaced the link"}


@kinds("server", "repository")
def test_data_that_leaves_no_room_is_deleted_only_by_a_line(once, small_disk):
    once.dest = small_disk(5) / "dest"
    pull(once, 1)
    own = {"uploads/2026/video": b"v" * 3_000_000, "notes": b"small"}
    write_tree(once.current, own)
    pull(once, 2)
    pull(once, release(3, 2_500_000), code=1)
    assert read_tree(once.current) == release(2) | own
    third = release(3, 2_500_000) | {LIFTS: b"delete /uploads/"}
    assert "deleted uploads/2026/video" in pull(once, third)
    assert read_tree(once.current) == third | {"notes": b"small"}


@pytest.mark.parametrize("files", [0, 500])
def test_large_files_of_the_application_are_not_read_and_block_nothing(follower, files):
    """With 500 files, the next tree is a spare one."""
    size = 8_000_000
    shipped = {"shipped.log": b"start\n"} | {f"more/{number}": b"%d" % number for number in range(files)}

    def write():
        write_tree(follower.current, {"app.log": bytes(size), "core": b""})
        os.truncate(follower.current / "core", 300 << 30)

    follower.deploy(release(1) | shipped)
    write()
    follower.restart()
    assert not follower.result(1)["switched"]
    with (follower.current / "shipped.log").open("ab") as log:
        log.write(bytes(size))
    follower.deploy(release(2) | shipped)
    write()
    follower.move(1)
    follower.result(1)
    assert read_tree(follower.current, lambda path: path.name in ("app.log", "core")) == release(1) | shipped
    assert (follower.current / "core").stat().st_size == 300 << 30
    assert usage(follower.pull.process.pid).read < size // 2


@pytest.mark.parametrize("pattern", [".env", "/media/"])
def test_excluded_files_below_a_path_that_becomes_a_link_are_set_aside(once, pattern):
    once.flags += [f"--exclude={pattern}", "--keep=1"]
    pull(once, release(1) | {"media/logo": b"logo"})
    write_tree(once.current, {"media/deep/.env": b"secret"})
    source = write_tree(once.work / "linked", release(2))
    (source / "media").symlink_to("lib")
    once.publish_from(source)
    pull(once)
    assert (once.current / "media").is_symlink() and read_tree(once.current) == release(2)
    assert list(read_tree(once.dest / "set-aside").values()) == [b"secret"]


@pytest.mark.parametrize(
    ("flag", "correction"),
    [
        ("--shared=dest/uploads", "Write --shared 'uploads'"),
        ("--shared=cache,uploads", "Write --shared 'cache' --shared 'uploads'"),
        ("--disposable=current/uploads", "Write '/uploads'"),
    ],
)
def test_a_flag_that_covers_nothing_by_mistake_is_refused(once, flag, correction):
    pull(once, 1, flag)
    write_tree(once.current, {"uploads/photo": b"only copy"})
    assert correction in pull(once, 2, flag, code=5) and live(once) == 1


def test_a_shared_path_is_relative_and_may_begin_like_the_destination(once):
    assert "a path within the version" in pull(once, 1, "--shared=/uploads", code=5)
    assert "remove the quotes" in pull(once, None, "--disposable='cache'", code=64)
    for number in (2, 3):
        pull(once, release(number) | {"dest/main.py": b"", "uploads/form.html": b""}, "--shared=dest/uploads")
