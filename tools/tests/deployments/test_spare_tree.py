"""An idle `deploy` links its next tree in advance. The update must still see all that has happened since."""

import collections
import os
import random
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying_once
from deployed_machine import Machine
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from shared_server import own_keyspace
from streamdiff_tools import BINARY, run, wait_until
from tcp_proxy import Proxy

server = own_keyspace

# A smaller tree gets no spare one.
FILES = 600


def release(number):
    return {f"d{index % 4}/f{index}": b"%d." % index for index in range(FILES)} | {"number": b"%d" % number}


def spares(machine):
    return list(machine.dest.glob(".streamdiff-atomic/spare/*"))


def deploy_from_spare(machine, files):
    """Fails unless the spare tree becomes the current one. The descriptor prevents a reuse of its inode number."""
    (spare,) = spares(machine)
    descriptor = os.open(spare, os.O_RDONLY)
    machine.callback(os.close, descriptor)
    result = machine.deploy(files)
    assert os.path.samestat(os.fstat(descriptor), machine.current.stat())
    return result


def traced(log):
    return ["strace", "-f", "--seccomp-bpf", "-o", str(log), "-e", "trace=%%stat,linkat,openat,syncfs,renameat"]


def calls_before_switch(trace):
    """Counts the calls for the tree's files, and the syncs."""
    before, _ = re.split(r'renameat\(.*"current"', trace)
    return collections.Counter(re.findall(r'(\w+)\(\d+, "(?:d\d/)?f\d+"', before) + re.findall(r"(syncfs)\(", before))


@pytest.fixture
def machine(request, tmp_path, server):
    with Machine(tmp_path, None if getattr(request, "param", "") == "repository" else server) as made:
        yield made


def choose_check(machine, has_check):
    machine.commands = lambda: Machine.commands(machine)[0 if has_check else 1 :]


@pytest.mark.main_rows("server-False", "server-True")
@pytest.mark.parametrize("has_check", [False, True])
@pytest.mark.parametrize("machine", ["server", "repository"], indirect=True)
def test_an_update_looks_at_each_file_once_and_links_none(machine, tmp_path, has_check):
    log = tmp_path / "calls"
    choose_check(machine, has_check)
    machine.follows = False
    machine.deploy(release(1))
    machine.pull.process.wait(90)
    machine.follows = True
    # With -D, the process that the test ends is the follower itself.
    prefix = [*traced(log), "-D"]
    follower = BackgroundCommand(tmp_path, *machine.arguments(), server=machine.server, prefix=prefix)
    machine.pulls.append(machine.enter_context(follower))
    machine.result(1)
    for number in (2, 3):
        start = log.stat().st_size
        deploy_from_spare(machine, release(number))
        trace = log.read_text()[start:]
        # During a slow publication, the idle machine audits its tree. A round first looks for the next one.
        calls = calls_before_switch(trace[trace.index("trees/.next") :])
        assert calls["linkat"] == calls["openat"] == 0
        # Just before the switch, and also before a check.
        assert calls["newfstatat"] + calls["statx"] == (1 + has_check) * FILES
        # The file system decides. test_switch_costs.py has the exact numbers.
        assert calls["syncfs"] <= 1
        assert read_tree(machine.current) == release(number)

    start = log.stat().st_size
    machine.move(2)
    assert machine.result(2)["entries_changed"] == 1
    assert calls_before_switch(log.read_text()[start:])["linkat"] == 0
    assert read_tree(machine.current) == release(2)


def test_a_single_deploy_looks_at_each_file_four_times(machine, tmp_path):
    machine.follows = False
    machine.deploy(release(1))
    machine.pull.process.wait(90)
    machine.publish(release(2))
    command = [BINARY, *deploying_once(machine.dest), "--server", machine.server.address]
    subprocess.run([*traced(tmp_path / "calls"), *command], check=True)
    calls = calls_before_switch((tmp_path / "calls").read_text())
    assert (calls["newfstatat"] + calls["statx"], calls["linkat"], calls["openat"]) == (4 * FILES, FILES, 0)


def overwrite_hiding_time(path):
    before = path.stat()
    path.write_bytes(b"x" * before.st_size)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize("has_check", [False, True])
def test_changes_of_the_current_tree_after_the_preparation_are_undone(machine, has_check):
    choose_check(machine, has_check)
    machine.deploy(release(1))
    tree = machine.current
    changes = [
        (1, lambda: overwrite_hiding_time(tree / "d0/f0")),
        (1, lambda: (tree / "d1/f1").chmod(0o600)),
        (1, lambda: (write_tree(tree, {"new": b"other"}) / "new").replace(tree / "d2/f2")),
        (1, lambda: (tree / "d3/f3").unlink()),
        (0, lambda: (tree / "d2").chmod(0o700)),
    ]
    for number, (count, change) in enumerate(changes, 2):
        change()
        assert deploy_from_spare(machine, release(number))["entries_changed"] == 1 + count
        run("verify", tree, server=machine.server)


@pytest.mark.parametrize("change", ["edit", "rename", "drop"])
def test_an_edited_file_does_not_spoil_a_version_that_builds_on_it(machine, change):
    choose_check(machine, False)
    data = random.Random(1).randbytes(200_000)
    machine.deploy(release(1) | {"d0/data": data})
    overwrite_hiding_time(machine.current / "d0/data")
    files = release(2) | {"edit": {"d0/data": data + b"more"}, "rename": {"d1/moved": data}, "drop": {}}[change]
    machine.deploy(files)
    assert read_tree(machine.current) == files


def test_a_version_without_changes_seals_no_edited_file(machine):
    choose_check(machine, False)
    machine.flags += ["--exclude=/notes"]
    machine.deploy(release(1))
    overwrite_hiding_time(machine.current / "d0/f0")
    machine.deploy(release(1) | {"notes": b"excluded"})
    assert read_tree(machine.current) == release(1)


def test_what_the_application_writes_during_the_download_is_noticed(machine):
    choose_check(machine, False)
    hold = Hold(500_000, replies=True)
    files = release(2) | {"weights": random.Random(2).randbytes(1_000_000)}
    with Proxy(machine.server.address, hold) as proxy:
        machine.route = proxy
        machine.deploy(release(1))
        assert spares(machine)
        machine.publish(files)
        hold.wait()
        wait_until((machine.dest / "trees/.next").exists, 90, "the next tree")
        own = {"d1/upload": b"only copy", "d2/new/deep": b"too"}
        write_tree(machine.current, own)
        overwrite_hiding_time(machine.current / "d0/f0")
        hold.resume()
        machine.result(2)
        assert read_tree(machine.current) == files | own


def test_changes_of_the_spare_tree_never_go_live(machine):
    machine.deploy(release(1))
    changes = [
        lambda spare: write_tree(spare, {"d0/added": b""}),
        lambda spare: shutil.rmtree(spare / "d1"),
        lambda spare: overwrite_hiding_time(spare / "d2/f2"),
        lambda spare: shutil.rmtree(spare.parent),
    ]
    for number, change in enumerate(changes, 2):
        change(*spares(machine))
        machine.deploy(release(number))
        assert read_tree(machine.current) == release(number)
    assert len(os.listdir(machine.dest / "trees")) == 2


def test_files_that_were_added_after_the_preparation_are_carried(machine):
    machine.deploy(release(1))
    own = {f"d0/own{index}": b"only copy %d" % index for index in range(2 * FILES)} | {"d1/deep/er/added": b""}
    write_tree(machine.current, own)
    for number in (2, 3):
        assert deploy_from_spare(machine, release(number))["entries_changed"] == 1
        assert read_tree(machine.current) == release(number) | own
        assert read_tree(*spares(machine)) == release(number)


def test_local_paths_are_linked_only_for_a_switch(machine):
    machine.flags += ["--exclude=*.env", "--exclude=/uploads/", "--disposable=cache", "--shared=d0/data"]
    machine.deploy(release(1))
    write_tree(machine.current, {"d1/old.env": b"1", "d1/gone.env": b"1", "uploads/a/first": b"1", "d2/cache/x": b""})
    deploy_from_spare(machine, release(2))
    assert read_tree(*spares(machine)) == release(2)

    (machine.current / "d1/gone.env").unlink()
    (machine.current / "d1/old.env").unlink()
    own = {"d1/old.env": b"2", "d3/new.env": b"2", "uploads/a/second": b"2", "uploads/a/first": b"1"}
    write_tree(machine.current, own | {"d2/cache/x": b""})
    # A directory that the version drops stays for its excluded file.
    third = {path: content for path, content in release(3).items() if not path.startswith("d3/")}
    deploy_from_spare(machine, third)
    assert (machine.current / "d0/data").resolve() == machine.dest / "shared/d0/data"
    assert read_tree(machine.current) == third | own

    machine.move(2)
    machine.result(2)
    assert (machine.current / "d0/data").is_symlink()
    assert read_tree(machine.current) == release(2) | own


def test_a_rollback_in_doubt_turns_the_spare_tree_into_the_kept_one(machine):
    first = release(1) | {"old/deep/file": b"old", "turns": b"a file"}
    second = release(2) | {"new/deep/file": b"new", "turns/into": b"a directory"}
    machine.deploy(first)
    kept = machine.current.resolve()
    deploy_from_spare(machine, second)
    withdrawn = machine.current.resolve()
    inode = spares(machine)[0].stat().st_ino
    (kept / "added").mkdir()
    machine.move(1)
    assert machine.result(1)["entries_changed"] == 5
    assert machine.current.stat().st_ino == inode and machine.current.resolve() != kept
    assert read_tree(machine.current) == first and read_tree(withdrawn) == second
    run("verify", machine.current, "--at", "v1", "--exclude=added", server=machine.server)
    deploy_from_spare(machine, release(3))
    assert read_tree(machine.current) == release(3)


def test_an_archive_keeps_its_links_and_times(machine):
    source = write_tree(machine.work / "archive", release(1))
    os.link(source / "d0/f0", source / "twin")
    for number in (1, 2):
        write_tree(source, {"number": b"%d" % number})
        machine.publish_from(source, "--archive")
        machine.sync()
        machine.result(number)
        assert spares(machine)
        run("verify", machine.current, server=machine.server)
    machine.move(1)
    machine.result(1)
    run("verify", machine.current, "--at", "v1", server=machine.server)


def test_no_spare_tree_outlives_a_clean_end_or_the_next_switch(machine):
    machine.deploy(release(1))
    assert spares(machine)
    machine.pull.process.send_signal(signal.SIGTERM)
    machine.pull.process.wait(90)
    assert not spares(machine) and len(os.listdir(machine.dest / "trees")) == 1

    machine.sync()
    machine.result(1)
    machine.kill()
    write_tree(*spares(machine), {"d0/added": b""})
    machine.follows = False
    machine.deploy(release(2))
    assert read_tree(machine.current) == release(2)
    assert not spares(machine) and len(os.listdir(machine.dest / "trees")) == 2


def test_a_follower_goes_on_after_another_deploy_has_switched(machine):
    machine.deploy(release(1))
    assert spares(machine)
    run("push", write_tree(machine.work / "other", release(2)), "--atomic", server=machine.server)
    run(*deploying_once(machine.dest, "--wait=90s"), server=machine.server)
    machine.deploy(release(3))
    assert read_tree(machine.current) == release(3) and spares(machine)


def test_a_disk_without_room_for_a_spare_tree_costs_only_time(machine, tmp_path):
    # tmpfs counts each hard link as an inode. The mount exists only for the follower.
    machine.dest.mkdir()
    if subprocess.run(["unshare", "-m", "mount", "-t", "tmpfs", "none", machine.dest], capture_output=True).returncode:
        pytest.skip("needs the right to mount")
    script = f'mount -t tmpfs -o nr_inodes={FILES + 100} none {machine.dest} && exec "$@"'
    machine.publish(release(1))
    prefix = ["unshare", "-m", "sh", "-c", script, "sh", *traced(tmp_path / "calls"), "-D"]
    with BackgroundCommand(tmp_path, *machine.arguments(), server=machine.server, prefix=prefix) as pull:
        pull.wait_until(pull.lines, "the result")
        dest = Path(f"/proc/{pull.process.pid}/root{machine.dest}")
        assert "ENOSPC" in (tmp_path / "calls").read_text()
        assert not (dest / ".streamdiff-atomic/spare").exists()
        assert read_tree(dest / "current") == release(1)
        assert pull.lines()[0]["switched"] and not pull.stderr.read_text()
