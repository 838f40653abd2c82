"""A machine gets back to its last good version from a full disk, an edited tree, a reset and a bad hour."""

import contextlib
import errno
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from deployed_machine import Machine, release
from file_trees import read_tree
from idle_processes import wait_until_idle
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import run, run_json
from tcp_proxy import Proxy

server = own_keyspace


@pytest.fixture(params=["single"])
def machine(request, tmp_path, server):
    with Machine(tmp_path, None if request.param == "repository" else server, request.param != "single") as made:
        yield made


def kinds(*names):
    return pytest.mark.parametrize("machine", names, indirect=True)


@pytest.fixture
def ext4(tmp_path):
    """Unlike a tmpfs, it needs a block for each directory."""
    image, disk = tmp_path / "disk.img", tmp_path / "disk"
    disk.mkdir()
    mkfs = shutil.which("mkfs.ext4", path=f"{os.environ['PATH']}:/usr/sbin")
    subprocess.run([mkfs, "-q", "-m0", "-b4096", "-N512", "-O", "^inline_data", image, "16M"], check=True)
    if subprocess.run(["mount", "-o", "loop", image, disk]).returncode:
        pytest.skip("needs the right to mount an image")
    yield disk
    subprocess.run(["umount", "--lazy", disk], check=True)


def fill(machine, disk, resource="blocks"):
    # A follower tidies up after it has printed a round's result, which frees space.
    if machine.pull.process.poll() is None and machine.follows:
        wait_until_idle(machine.pull.process.pid)
    os.sync()
    for size in (1 << 20, 4096, 4096) if resource == "blocks" else ():
        with contextlib.suppress(OSError), open(disk / "log", "ab", buffering=0) as log:
            while log.write(bytes(size)):
                pass
        os.sync()
    # A file cannot take the last block if it also needs one for its extents. A directory can.
    create = Path.mkdir if resource == "blocks" else Path.touch
    with pytest.raises(OSError) as refusal:
        for number in range(512):
            create(disk / f"session-{number}")
    assert refusal.value.errno == errno.ENOSPC


def start_failing(machine, files=2):
    """Returns the file whose removal lets the command of release 2 fail."""
    machine.mark("fail-exec-2")
    gate = machine.mark("wait-exec-2")
    machine.publish(files)
    machine.sync()
    machine.wait(lambda: machine.ran("exec")[-1] == 2, "the command")
    return gate


def replace(path, content):
    path.unlink()
    path.write_bytes(content)


def contents(root):
    return {path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.mark.main_rows("single-inodes", "follower-blocks")
@pytest.mark.parametrize("resource", ["blocks", "inodes"])
@kinds("single", "follower", "repository")
def test_a_full_disk_blocks_no_rollback_and_loses_no_excluded_file(machine, ext4, resource):
    machine.dest = ext4 / "dest"
    machine.flags += ["--exclude=*.env", "--exclude=/cache/", "--shared=logs/"]
    machine.deploy(1)
    good = write_tree(machine.current.resolve(), {"a.env": b"old", "gone.env": b"gone", "cache/0": b"0"})
    gate = start_failing(machine, release(2) | {"new/page": b"2"})
    (machine.current / "gone.env").unlink()
    local = {"b.env": b"added", "new/c.env": b"nested", "cache/0": b"0", "cache/deep/1": b"1"}
    local |= {"uploads/photo": b"photo", "new/settings": b"settings"}
    write_tree(machine.current, {name: content for name, content in local.items() if name != "cache/0"})
    replace(machine.current / "a.env", b"new")
    fill(machine, ext4, resource)
    gate.unlink()
    assert machine.result(2)["rolled_back"] and machine.ran("exec") == [1, 2, 1]
    assert machine.current.resolve() == good
    expected = release(1) | local | {"a.env": b"new"}
    assert read_tree(machine.current, lambda path: path.name == "logs") == expected

    # The rejection was saved without space.
    machine.restart()
    machine.says("switched back to v1 and waits for another version")
    assert machine.ran("exec") == [1, 2, 1]
    for ballast in [*ext4.glob("session-*"), *ext4.glob("log")]:
        (Path.rmdir if ballast.is_dir() else Path.unlink)(ballast)
    machine.deploy(3)
    machine.deploy(4)
    assert {b"old", b"gone"} <= contents(machine.dest / "set-aside")
    assert (machine.current / "a.env").read_bytes() == b"new"


@pytest.mark.main_rows("follower")
@kinds("single", "follower", "repository")
def test_a_tag_goes_back_on_a_full_disk(machine, ext4):
    machine.dest = ext4 / "dest"
    machine.flags += ["--exclude=.env"]
    machine.deploy(1)
    first = machine.current.resolve()
    machine.deploy(2)
    local = {".env": b"secret", "new/deep/.env": b"nested", "uploads/photo": b"photo", "lib/settings": b"mine"}
    write_tree(machine.current, local)
    fill(machine, ext4)
    machine.move(1)
    machine.sync()
    assert machine.result(1)["switched"] and machine.current.resolve() == first
    assert read_tree(machine.current) == release(1) | local
    assert machine.ran("check") == machine.ran("exec") == [1, 2, 1]


def test_a_full_disk_leads_to_no_switch_without_consent(machine, ext4):
    machine.dest = ext4 / "dest"
    machine.commands = lambda: ["--allow=deploy-file"]
    for number in (1, 2):
        machine.deploy(release(number) | {".streamdiffdeploy": b"exec = true\n"})
    # A tree with an added directory is no longer proven, so the rollback needs a new one.
    machine.pull.process.wait(90)
    (min(machine.dest.glob("trees/0*")) / "added").mkdir()
    live = machine.current.resolve()
    fill(machine, ext4)
    machine.move(1)
    machine.commands = list
    machine.sync()
    assert machine.pull.process.wait(90) == 1 and machine.current.resolve() == live
    assert "takes the kept tree" in (said := machine.pull.stderr.read_text()) and "--allow deploy-file" in said


@pytest.mark.main_rows("follower")
@kinds("single", "follower", "repository")
def test_a_tag_goes_back_when_a_shipped_log_has_filled_the_disk(machine, ext4):
    machine.dest = ext4 / "dest"
    machine.deploy(release(1) | {"app.log": b"start\n"})
    first = machine.current.resolve()
    machine.deploy(release(2) | {"app.log": b"start\n"})
    (ext4 / "log").hardlink_to(machine.current / "app.log")
    fill(machine, ext4)
    machine.move(1)
    machine.sync()
    assert machine.result(1)["switched"] and machine.current.resolve() == first
    assert machine.ran("exec") == [1, 2, 1]
    machine.says("takes the kept tree of v1 with its edits")
    if machine.server:
        warning = {"kind": "edited_tree", "paths": ["app.log"], "more": False}
        machine.wait(lambda: warning in machine.warnings(), "the warning")


def test_a_kept_tree_gets_a_newer_shared_link_on_a_full_disk(machine, ext4):
    machine.dest = ext4 / "dest"
    machine.deploy(1)
    machine.flags += ["--shared=data/app.db"]
    gate = start_failing(machine)
    (machine.current / "data/app.db").write_bytes(b"rows")
    fill(machine, ext4)
    gate.unlink()
    assert machine.result(2)["rolled_back"] and (machine.current / "data/app.db").read_bytes() == b"rows"


@pytest.mark.parametrize("is_automatic", [True, False])
def test_what_the_failed_version_leaves_in_its_tree_holds_no_rollback_back(machine, is_automatic):
    machine.flags += ["--exclude=*.db*", "--shared=logs"]
    machine.deploy(1)
    gate = start_failing(machine)
    failed = machine.current.resolve()
    (failed / "logs").unlink()
    write_tree(failed, {"logs/own": b"line"})
    crash = (
        "import os, sqlite3; db = sqlite3.connect('a.db'); db.execute('pragma journal_mode=wal'); "
        "db.execute('create table t as select 7'); db.commit(); os._exit(0)"
    )
    subprocess.run([sys.executable, "-c", crash], cwd=failed, check=True)
    assert (failed / "a.db-wal").stat().st_size > 0
    if not is_automatic:
        (machine.work / "fail-exec-2").unlink()
    gate.unlink()
    assert machine.result(2).get("rolled_back", False) == is_automatic
    if not is_automatic:
        machine.move(1)
        machine.sync()
        machine.result(1)
    assert machine.ran("exec") == [1, 2, 1]
    assert (machine.current / "logs").is_symlink() and (failed / "logs/own").exists()
    assert not list(failed.glob("a.db*"))
    with contextlib.closing(sqlite3.connect(machine.current / "a.db")) as database:
        assert database.execute("select * from t").fetchall() == [(7,)]


def test_a_database_that_is_open_gets_no_second_name(machine):
    machine.flags += ["--exclude=*.db*"]
    machine.deploy(1)
    gate = start_failing(machine)
    with contextlib.closing(sqlite3.connect(machine.current / "a.db")) as database:
        database.execute("pragma journal_mode=wal")
        database.execute("create table t(x)")
        gate.unlink()
        assert machine.pull.process.wait(90) != 0 and (machine.current / "a.db").stat().st_nlink == 1
    machine.says("cannot roll back")
    machine.sync()
    machine.wait(lambda: machine.ran("exec") == [1, 2, 1], "the rollback")


def test_the_next_pull_finishes_the_exchange_of_excluded_files(machine):
    """A pull that is killed right after its switch to a kept tree leaves this."""
    machine.flags += ["--exclude=*.env"]
    machine.deploy(1)
    old = machine.current.resolve()
    machine.deploy(2)
    write_tree(old, {"waits.env": b"new", "done.env": b"old"})
    write_tree(machine.current, {"waits.env": b"old"})
    journal = machine.dest / ".streamdiff-atomic/carrying"
    journal.symlink_to("1 2")
    done = machine.current / "done.env"

    def is_later():
        done.write_bytes(b"new")
        return done.stat().st_ctime_ns > journal.lstat().st_ctime_ns

    machine.wait(is_later, "the next tick of the clock")
    machine.sync()
    machine.result(2)
    assert read_tree(machine.current) == release(2) | {"waits.env": b"new", "done.env": b"new"}
    assert (old / "waits.env").read_bytes() == b"old" and not journal.is_symlink()


def append(path):
    with path.open("ab") as file:
        file.write(b"one more line\n")


HARMS = {
    "append": append,
    "overwrite": lambda path: path.write_bytes(b"x."),
    "chmod": lambda path: path.chmod(0o666),
    "remove": lambda path: path.unlink(),
    "remove the tree": lambda path: shutil.rmtree(path.parents[1]),
}


@pytest.mark.main_rows("single-remove the tree", "follower-append", "repository-overwrite")
@pytest.mark.parametrize("harm", HARMS)
@kinds("single", "follower", "repository")
def test_an_edited_good_tree_is_pulled_again(machine, harm):
    machine.deploy(release(1, 300_000))
    good = machine.current.resolve()
    gate = start_failing(machine)
    HARMS[harm](good / "lib/0")
    gate.unlink()
    result = machine.result(2)
    assert result["rolled_back"] and machine.ran("exec") == [1, 2, 1]
    assert read_tree(machine.current) == release(1, 300_000) and machine.current.resolve() != good
    assert (machine.current / "lib/0").stat().st_mode & 0o777 == 0o644
    if harm != "remove the tree":
        assert result["bytes_received"] < 100_000
        machine.says("edited: lib/0; --shared or --exclude")


@kinds("follower")
def test_without_a_source_the_edited_tree_is_the_last_resort(machine, server):
    with Proxy(server.address) as proxy:
        machine.route = proxy
        machine.deploy(1)
        good = machine.current.resolve()
        gate = start_failing(machine)
        append(good / "weights")
        proxy.target = 1
        proxy.cut()
        gate.unlink()
        machine.says("switching back to the kept tree of v1, although it has changed (edited: weights)")
        machine.wait(lambda: machine.ran("exec") == [1, 2, 1], "the command")
        assert machine.current.resolve() == good
        proxy.target = server.address

        def failure():
            return (run_json("rollout", "status", server=server)["machines"][0]["failure"] or {}).get("message", "")

        machine.wait(lambda: "It runs an edited tree (edited: weights;" in failure(), "the report")


def test_a_source_that_has_forgotten_the_version_leaves_the_edited_tree(machine, server):
    machine.deploy(1)
    gate = start_failing(machine)
    append(next(machine.dest.glob("trees/000001-*")) / "weights")
    machine.move(None)
    run("version", "keep", "1", server=server)
    gate.unlink()
    assert machine.result(2)["rolled_back"] and machine.ran("exec") == [1, 2, 1]
    machine.says("the source no longer has that version")


def python_release(work, number):
    """Half of its modules are shipped with bytecode."""
    modules = {f"app/m{index}.py": b"N = %d\n" % index for index in range(12)}
    source = write_tree(work / f"build-{number}", release(number) | modules)
    for index in range(6):
        os.utime(source / f"app/m{index}.py", (1, 1))
        compiling = ["-m", "compileall", "-q", "--invalidation-mode=timestamp", source / f"app/m{index}.py"]
        subprocess.run([sys.executable, *compiling], check=True)
    return read_tree(source)


def import_all(tree):
    imports = "; ".join(f"import app.m{index}" for index in range(12))
    subprocess.run([sys.executable, "-E", "-c", imports], cwd=tree, check=True)


def bytecode(tree):
    return {name: content for name, content in read_tree(tree).items() if name.endswith(".pyc")}


def test_what_python_writes_voids_nothing_and_reaches_no_other_tree(machine):
    first, second = (python_release(machine.work, number) for number in (1, 2))
    machine.deploy(first)
    shipped = bytecode(machine.current)
    import_all(machine.current)
    assert len(bytecode(machine.current)) == 12 and not shipped.items() & bytecode(machine.current).items()
    machine.sync()
    assert not machine.result(1)["switched"]
    good = machine.current.resolve()

    gate = start_failing(machine, second)
    # The way back then links a new tree.
    os.mkfifo(good / "control")
    assert read_tree(machine.current) == second
    gate.unlink()
    assert machine.result(2)["rolled_back"] and "edited" not in machine.pull.stderr.read_text()
    assert read_tree(machine.current) == {name: first[name] for name in first.keys() - shipped.keys()}
    assert machine.ran("exec") == [1, 2, 1]


def interrupt_commands(machine, count, number):
    for _ in range(count):
        starts = machine.ran("exec").count(2)
        machine.sync()
        machine.wait(lambda starts=starts: machine.ran("exec").count(2) > starts, "the command")
        machine.pull.process.send_signal(number)
        assert machine.pull.process.wait(90) == -number


@pytest.mark.main_rows("follower")
@kinds("single", "follower")
def test_the_third_start_without_a_result_is_a_failure_but_a_clean_stop_is_none(machine):
    machine.deploy(1)
    machine.kill()
    machine.mark("wait-exec-2")
    machine.publish(2)
    for count, number in ((2, signal.SIGKILL), (2, signal.SIGTERM), (1, signal.SIGKILL)):
        interrupt_commands(machine, count, number)
    machine.sync()
    result = machine.result(2)
    assert result["rolled_back"] and "3 starts had no result" in result["exec_failure"]
    assert machine.ran("exec") == [1, 2, 2, 2, 2, 2, 1] and read_tree(machine.current) == release(1)


@pytest.mark.parametrize("is_bad", [False, True])
@kinds("follower")
def test_a_version_gets_one_more_try_if_the_good_tree_has_failed_too(machine, is_bad):
    machine.deploy(1)
    outage = [machine.mark("fail-exec-1"), machine.mark("fail-exec-2")]
    machine.publish(2)
    machine.wait(lambda: machine.ran("exec")[:4] == [1, 2, 1, 1], "the failures on the good tree")
    for fault in reversed(outage[: 1 if is_bad else 2]):
        fault.unlink()
    machine.wait(lambda: machine.ran("exec").count(2) == 2, "the second try")
    if not is_bad:
        machine.reports("current")
        return
    machine.wait(lambda: machine.ran("exec")[-2:] == [2, 1], "the rollback")
    machine.restart()
    machine.says("switched back to v1 and waits for another version")
    assert machine.ran("exec").count(2) == 2
