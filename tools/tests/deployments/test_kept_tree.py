"""A rollback switches to the kept tree itself, unless anything about that tree is in doubt."""

import contextlib
import os
import random
import sqlite3
import subprocess
import time

import pytest

from background_command import BackgroundCommand, held_command
from broken_disk_shim import SOURCE, shim
from deploy_commands import deploying_once
from deployed_machine import Machine
from file_trees import read_tree
from local_files import write_tree
from process_usage import usage
from shared_server import own_keyspace
from streamdiff_tools import Server, observe, run, run_json

server = own_keyspace

SIZE = 2_000_000


def release(number, size=1000, files=4):
    same = {f"lib/{index}": b"%d." % index for index in range(files)}
    own = {"number": b"%d" % number, "weights": random.Random(number).randbytes(size), f"only/{number}": b"x"}
    return same | own


def quiet(machine):
    machine.commands = list
    return machine


@pytest.fixture
def once(tmp_path, server):
    with Machine(tmp_path, server, follows=False) as machine:
        yield machine


def deploy_all(machine, *releases):
    """Returns the tree of each release."""
    trees = []
    for files in releases:
        machine.deploy(files)
        trees.append(machine.current.resolve())
    return trees


def move(machine, version):
    machine.move(version)
    machine.sync()
    return machine.result(version)


def edit_unseen(path):
    status = path.stat()
    path.write_bytes(b"?" * status.st_size)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


@pytest.mark.parametrize("files", [4, 500])
def test_a_rollback_reads_and_writes_no_content(tmp_path, server, files):
    """With 500 files, the next tree is a spare one. The kept trees share a file with one that is pruned."""
    with quiet(Machine(tmp_path, server)) as machine:
        machine.flags += ["--keep=3"]
        early = {"early": random.Random(0).randbytes(SIZE)}
        releases = [release(number, SIZE, files) | (early if number < 4 else {}) for number in (1, 2, 3, 4)]
        trees = deploy_all(machine, *releases)
        for version in (2, 4, 3):
            live = {name: (machine.current / name).stat() for name in ("weights", "lib/0")}
            before = usage(machine.pull.process.pid)
            result = move(machine, version)
            used = usage(machine.pull.process.pid).since(before)
            assert machine.current.resolve() == trees[version - 1] and used.read + used.written < SIZE // 2
            assert result["switched"] and result["entries_deleted"] >= 1 and result["entries_changed"] >= 4
            is_equal = read_tree(machine.current) == releases[version - 1]
            assert is_equal
            assert (machine.current / "weights").stat().st_mtime_ns > live["weights"].st_mtime_ns
            assert (machine.current / "lib/0").stat().st_mtime_ns == live["lib/0"].st_mtime_ns
        before = usage(machine.pull.process.pid)
        result = machine.deploy(releases[2] | {"number": b"5"})
        assert result["patches"] == 1 and usage(machine.pull.process.pid).since(before).read < SIZE // 2
        assert not machine.pull.stderr.read_text()


def test_the_server_encodes_a_backward_patch_only_for_a_machine_that_asks(tmp_path):
    with Server(tmp_path / "data") as own, quiet(Machine(tmp_path, own)) as machine:
        deploy_all(machine, release(1), release(2), release(3))
        encoded = observe(own)["counters"]["patches_encoded"]
        move(machine, 2)
        assert move(machine, 1)["patches"] == 1
        assert observe(own)["counters"]["patches_encoded"] == encoded + 1


DOUBTS = {
    "own file": lambda tree: edit_unseen(tree / "weights"),
    "shared file": lambda tree: edit_unseen(tree / "lib/0"),
    "mode": lambda tree: (tree / "number").chmod(0o600),
    "set-id bit": lambda tree: (tree / "number").chmod(0o4644),
    "added file": lambda tree: (tree / "lib/upload").write_bytes(b"data"),
    "added directory": lambda tree: (tree / "new").mkdir(),
    "removed file": lambda tree: (tree / "only/1").unlink(),
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_a_tree_in_doubt_is_built_anew(once, doubt):
    kept, _ = deploy_all(quiet(once), release(1), release(2))
    mode = (kept / "number").stat().st_mode
    DOUBTS[doubt](kept)
    move(once, 1)
    late = {"lib/upload": b"data"} if doubt == "added file" else {}
    assert once.current.resolve() != kept and (once.current / "number").stat().st_mode == mode
    once.flags += ["--keep=1"]
    move(once, 1)
    assert read_tree(once.current) == release(1) | late


def test_an_edit_during_the_download_of_the_next_version_is_repaired(tmp_path, server):
    """The edit comes after the scan, and right after the pull has changed the file's ctime itself."""
    library = shim(tmp_path, SOURCE.with_name("edit_after_call.c"))
    order = tmp_path / "order"
    with quiet(Machine(tmp_path, server)) as machine:
        prefix = ["env", f"LD_PRELOAD={library}", f"EDIT_ORDER={order}"]
        command = BackgroundCommand(tmp_path, *machine.arguments(), server=server, prefix=prefix)
        machine.pulls.append(machine.enter_context(command))
        first = release(1) | {"gone/f7": b"7."}
        machine.deploy(first)
        order.symlink_to(f"unlinkat {machine.current.resolve()}/gone/f7")
        machine.deploy(release(2))
        assert not order.is_symlink(), "no edit was made"
        move(machine, 1)
        assert read_tree(machine.current) == first


def test_a_failed_version_goes_back_to_the_tree_itself_or_repairs_it(once):
    (kept,) = deploy_all(once, release(1))
    once.mark("fail-exec-2")
    assert once.deploy(release(2))["rolled_back"] and once.current.resolve() == kept
    once.mark("fail-exec-3")
    waiting = once.mark("wait-exec-3")
    once.publish(release(3))
    once.sync()
    once.wait(lambda: 3 in once.ran("exec"), "the command")
    edit_unseen(kept / "weights")
    waiting.unlink()
    assert once.pull.process.wait(90) == 1
    assert read_tree(once.current) == release(1) and once.ran("exec") == [1, 2, 1, 3, 1]


def test_bytecode_and_an_empty_log_are_no_additions(once, tmp_path):
    database = sqlite3.connect(tmp_path / "app.db")
    database.executescript("pragma journal_mode=wal; create table t(x)")
    database.close()
    shipped = {"app.db": (tmp_path / "app.db").read_bytes(), "lib/__pycache__/old.pyc": b"shipped"}
    kept, _ = deploy_all(quiet(once), release(1) | shipped, release(2))
    write_tree(kept, {"__pycache__/a.pyc": b"new", "lib/__pycache__/old.pyc": b"rewritten", "app.db-wal": b""})
    move(once, 1)
    assert once.current.resolve() == kept
    move(once, 2)
    (kept / "app.db-wal").write_bytes(b"commits")
    move(once, 1)
    assert once.current.resolve() != kept and not (once.current / "app.db-wal").exists()


def test_the_check_sees_the_paths_of_the_application_as_in_a_new_tree(once):
    once.commands = lambda: [f'--check=cd "$STREAMDIFF_TREE" && cat .env data/row > {once.work}/seen; ! test -e cache']
    once.flags += ["--exclude=.env", "--exclude=logs", "--disposable=cache", "--shared=data"]
    (kept,) = deploy_all(once, release(1))
    write_tree(kept, {".env": b"old,", "cache/page": b"stale", "logs/cache/x": b"stale", "data/row": b"row"})
    once.deploy(release(2))
    (once.current / ".env").unlink()
    write_tree(once.current, {".env": b"new,", "logs/today": b"line"})
    move(once, 1)
    assert once.current.resolve() == kept and (once.work / "seen").read_bytes() == b"new,row"
    assert read_tree(kept / "logs") == {"today": b"line"}
    assert list(read_tree(once.dest / "set-aside").values()) == [b"old,"]


def test_a_check_that_edits_the_kept_tree_leads_to_a_new_one(once):
    kept, _ = deploy_all(quiet(once), release(1), release(2))
    once.commands = lambda: [f'--check=test "$STREAMDIFF_TREE" != {kept} || echo edit >> {kept}/number']
    move(once, 1)
    assert "has changed since its verification" in once.pull.stderr.read_text()
    assert once.current.resolve() != kept and read_tree(once.current) == release(1)


def test_trees_are_removed_in_the_order_of_their_use(once):
    once.flags += ["--keep=3"]
    previous = once.dest / ".streamdiff-previous"
    first, _ = deploy_all(quiet(once), release(1), release(2))
    move(once, 1)
    assert not previous.is_symlink()
    once.deploy(release(3))
    run(*once.arguments(), server=once.server)
    assert previous.resolve() == first
    once.deploy(release(4))
    assert once.trees() == [1, 3, 4]


def test_a_new_time_leaves_the_other_trees_intact(once):
    once.flags += ["--keep=3"]
    shared = {"shared": random.Random(0).randbytes(SIZE)}
    first, second, _ = deploy_all(quiet(once), release(1) | shared, release(2) | shared, release(3))
    time = (first / "shared").stat().st_mtime_ns
    move(once, 2)
    assert once.current.resolve() == second and (first / "shared").stat().st_mtime_ns > time
    once.move(1)
    log = once.work / "calls"
    opens = ["strace", "-f", "--seccomp-bpf", "-o", log, "-etrace=openat"]
    with BackgroundCommand(once.work, *once.arguments(), server=once.server, prefix=opens) as command:
        assert command.process.wait(90) == 0 and not command.stderr.read_text()
    assert once.current.resolve() == first and '"shared", O_RDONLY|O_NONBLOCK' not in log.read_text()


def test_a_rollback_changes_the_second_that_http_caches_compare(once):
    """A time just ahead of the clock stands for a release within the rollback's second."""
    once.flags += ["--keep=2"]
    first, second = deploy_all(quiet(once), release(1), release(2))
    # The product follows a time that is at most 10 s ahead, and the file's own may already be ahead.
    served = int(time.time()) + 10
    os.utime(second / "number", (served, served))
    move(once, 1)
    assert once.current.resolve() == first and int((first / "number").stat().st_mtime) > served


def test_releases_within_one_second_give_a_file_different_seconds(once):
    deploy_all(quiet(once), release(1))
    once.publish(release(2))
    served = int(time.time()) + 9
    os.utime(once.current / "number", (served, served))
    once.sync()
    once.result(2)
    assert read_tree(once.current) == release(2) and int((once.current / "number").stat().st_mtime) > served


def test_an_edit_during_the_download_of_an_archive_ends_with_that_version(server, tmp_path):
    dest = tmp_path / "dest"
    pull = deploying_once(dest, "--archive", "--delta=never", at="@newest")

    def push(number):
        weights = {"weights": random.Random(number).randbytes(600_000)}
        run("push", write_tree(source, weights), "--atomic", "--archive", server=server)

    source = write_tree(tmp_path / "source", {"same": b"in every version"})
    push(1)
    run(*pull, server=server)
    push(2)
    with held_command(tmp_path, *pull, server=server, after=300_000, replies=True) as (running, hold):
        edit_unseen(dest / "current/same")
        hold.resume()
        assert running.process.wait(90) == 0
    push(3)
    run(*pull, server=server)
    assert read_tree(dest / "current") == read_tree(source)


@pytest.mark.parametrize("cause", ["moved channel", "failed version"])
def test_a_rollback_that_may_not_set_a_time_builds_a_new_tree(once, cause):
    once.flags += ["--keep=2"]
    (kept,) = deploy_all(once, release(1))
    before = (kept / "number").stat().st_mtime_ns
    if cause == "moved channel":
        once.deploy(release(2))
        once.move(1)
    else:
        once.mark("fail-exec-2")
        once.publish(release(2))
    log = once.work / "calls"
    refuses = ["strace", "-f", "--seccomp-bpf", "-o", log, f"-P{kept}", "-etrace=utimensat"]
    refuses += ["-einject=utimensat:error=EPERM"]
    with BackgroundCommand(once.work, *once.arguments(), server=once.server, prefix=refuses) as command:
        assert command.process.wait(90) == (0 if cause == "moved channel" else 1)
    assert "(INJECTED)" in log.read_text()
    assert once.current.resolve() != kept and read_tree(once.current) == release(1)
    assert (once.current / "number").stat().st_mtime_ns > before and once.ran("exec") == [1, 2, 1]


def test_an_archive_keeps_its_times(once):
    once.flags += ["--keep=2"]
    quiet(once).deploy(release(1), "--archive")
    kept, time = once.current.resolve(), (once.current / "weights").stat().st_mtime_ns
    once.deploy(release(2), "--archive")
    move(once, 1)
    assert once.current.resolve() == kept and (kept / "weights").stat().st_mtime_ns == time


@contextlib.contextmanager
def slow_calls(machine, call, directory):
    log = machine.work / "calls"
    delay = [f"-P{directory}", f"-etrace={call}", f"-einject={call}:delay_enter=300000"]
    with subprocess.Popen(
        ["strace", "-f", "-o", log, *delay, f"-p{machine.pull.process.pid}"], stderr=subprocess.PIPE
    ) as trace:
        try:
            assert b"attached" in trace.stderr.readline()
            yield log
        finally:
            trace.terminate()


@pytest.mark.parametrize("call", ["unlinkat", "linkat"])
def test_pruning_and_the_spare_tree_yield_to_a_rollback(tmp_path, server, call):
    """Each such call takes 0.3 s, so that 500 of them would outlast the wait for the rollback."""
    with quiet(Machine(tmp_path, server)) as machine:
        first, second = deploy_all(machine, release(1, files=500), release(2, files=500))
        # Only the calls in the oldest tree, or those that link the newest one, are slow.
        source = write_tree(tmp_path / "third", release(3, files=500))
        third = run_json("push", source, f"{machine.keyspace}-other", server=server)["root"][:12]
        folder = f".sorting-{first.name}" if call == "unlinkat" else f"000003-v3-{third}"
        with slow_calls(machine, call, machine.dest / "trees" / folder / "lib") as log:
            machine.publish(release(3, files=500))
            machine.wait(lambda: "DELAYED" in log.read_text(), "the slow work")
            machine.move(2)
            machine.wait(lambda: machine.current.resolve() == second, "the rollback")
        machine.result(2)
        assert sorted(path.name[0] for path in (machine.dest / "trees").iterdir()) == ["0", "0"]
