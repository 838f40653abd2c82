"""`pull --wait` and `deploy --once`: several workers pull into one DEST, and each takes its turn."""

import contextlib
import fcntl
import os
import random
import signal
import subprocess

import pytest

from background_command import BackgroundCommand, held_command
from broken_disk_shim import shim
from deploy_commands import default_keyspace, deploying_once
from file_trees import read_tree
from local_files import write_tree
from shared_server import own_keyspace
from streamdiff_tools import ROOT, run

server = own_keyspace

WAIT = ("--wait", "10m", "--json")


def model(number):
    return {"weights": random.Random(number).randbytes(300_000), "config": b"%d" % number}


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


def single_run(dest, deploys):
    return deploying_once(dest) if deploys else ["pull", dest]


@contextlib.contextmanager
def locked(directory):
    """Holds the lock that a pull would hold."""
    directory.mkdir(exist_ok=True)
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def wait_until_queued(worker):
    worker.wait_until(lambda: "waiting for up to 10m" in worker.stderr.read_text(), "the pull to wait for the lock")


def result_of(worker):
    assert worker.process.wait(90) == 0, worker.stderr.read_text()
    return worker.lines()[0]


@pytest.mark.main_rows("False")
@pytest.mark.parametrize("deploys", [False, True])
def test_eight_workers_download_once(server, tmp_path, deploys):
    run("push", write_tree(tmp_path / "source", model(1)), "--atomic", server=server)
    dest, hooks = tmp_path / "dest", tmp_path / "hooks"
    flags = ["--check", f"echo check >> {hooks}", "--exec", f"echo exec >> {hooks}"] if deploys else []
    with contextlib.ExitStack() as stack:
        command = (*single_run(dest, deploys), *WAIT, *flags)
        workers = [stack.enter_context(BackgroundCommand(tmp_path, *command, server=server)) for _ in range(8)]
        results = [result_of(worker) for worker in workers]
    assert sorted(result["bytes_received"] > 100_000 for result in results) == [False] * 7 + [True]
    assert read_tree(dest / "current" if deploys else dest) == model(1)
    if deploys:
        assert hooks.read_text().split() == ["check", "exec"]


def test_hosts_that_share_a_deployment_on_nfs_take_turns(server, tmp_path, monkeypatch):
    run("push", write_tree(tmp_path / "source", model(1)), "--atomic", server=server)
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, ROOT / "tools/tests/shims/local_directory_locks.c")))
    dest, hooks, gate = tmp_path / "dest", tmp_path / "hooks", tmp_path / "gate"
    check = f"echo check >> {hooks}; until [ -e {gate} ]; do sleep 0.05; done"
    with contextlib.ExitStack() as stack:
        command = deploying_once(dest, "--check", check, "--json")
        workers = [stack.enter_context(BackgroundCommand(tmp_path, *command, server=server)) for _ in range(3)]

        def queued():
            return sum("waiting for up to 10m" in worker.stderr.read_text() for worker in workers)

        workers[0].wait_until(lambda: hooks.exists() and queued() == 2, "two hosts to wait for the third")
        assert "another pull" in run(*deploying_once(dest, "--wait=0s"), server=server, codes=(5,)).stderr
        gate.touch()
        for worker in workers:
            result_of(worker)
    assert read_tree(dest / "current") == model(1) and hooks.read_text() == "check\n"


@pytest.mark.main_rows("repository-False", "server-True")
@pytest.mark.parametrize("deploys", [False, True])
@pytest.mark.parametrize("origin", ["server", "repository"])
def test_a_worker_resolves_its_tag_after_the_wait(request, tmp_path, origin, deploys):
    name, dest, key = default_keyspace(), tmp_path / "dest", tmp_path / "sign.key"
    if origin == "server":
        reading = writing = ["--server", request.getfixturevalue("server").address]
    else:
        run("repo", "keygen", key)
        writing = ["--repo", tmp_path / "repo", "--sign-key", key]
        reading = ["--repo", tmp_path / "repo" / ("" if deploys else name), "--trust", f"{key}.pub"]

    def publish(number):
        run("publish", write_tree(tmp_path / "source", model(number)), name, *writing)

    publish(1)
    command = [*(["deploy", "--once"] if deploys else ["pull"]), f"{name}:stable", dest, *WAIT, *reading]
    with contextlib.ExitStack() as stack:
        with locked(dest):
            worker = stack.enter_context(BackgroundCommand(tmp_path, *command))
            wait_until_queued(worker)
            publish(2)
            assert not list(dest.iterdir())
        assert result_of(worker)["version"] == 2
    assert read_tree(dest / "current" if deploys else dest) == model(2)


def test_a_waiting_pull_creates_a_private_dest_for_a_private_source(server, tmp_path):
    source = write_tree(tmp_path / "source", model(1))
    source.chmod(0o700)
    run("push", source, server=server)
    run("pull", tmp_path / "dest", *WAIT, server=server, timeout=90)
    assert read_tree(tmp_path / "dest") == model(1) and (tmp_path / "dest").stat().st_mode & 0o777 == 0o700


def test_refusals_name_the_remedy_and_the_holder(server, tmp_path):
    run("push", write_tree(tmp_path / "source", model(1)), server=server)
    dest = tmp_path / "dest"
    with locked(dest):
        assert "pass --wait" in run("pull", dest, server=server, codes=(5,)).stderr
        assert "another pull" in run(*deploying_once(dest, "--wait=0s"), server=server, codes=(5,)).stderr
        for deploys in (False, True):
            late = run(*single_run(dest, deploys), "--wait", "100ms", server=server, codes=(5,)).stderr
            assert f"(process {os.getpid()}) still writes to {dest} after 100ms" in late
        run("pull", dest, "--keyspace", "typo", *WAIT, server=server, codes=(1,))
    assert not list(dest.iterdir())
    run("pull", tmp_path / "other", "--keyspace", "typo", *WAIT, server=server, codes=(1,))
    assert not (tmp_path / "other").exists()
    assert "--wait needs" in run("pull", "-", *WAIT, codes=(64,)).stderr


@pytest.mark.parametrize("deploys, number", [(False, signal.SIGTERM), (True, signal.SIGINT)])
def test_a_signal_ends_the_wait(server, tmp_path, deploys, number):
    run("push", write_tree(tmp_path / "source", model(1)), server=server)
    dest = tmp_path / "dest"
    with locked(dest), BackgroundCommand(tmp_path, *single_run(dest, deploys), *WAIT, server=server) as worker:
        wait_until_queued(worker)
        worker.process.send_signal(number)
        assert worker.process.wait(90) == -number


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [[], ["--file"]])
def test_a_killed_holder_frees_the_lock(server, tmp_path, flags):
    files = {"weights": model(1)["weights"]}
    run("push", write_tree(tmp_path / "source", files), server=server)
    folder = tmp_path / "folder"
    folder.mkdir()
    command = ("pull", folder / "weights" if flags else folder, *flags, *WAIT)
    with contextlib.ExitStack() as stack:
        with held_command(tmp_path, *command, server=server, after=150_000, replies=True) as (holder, _):
            worker = stack.enter_context(BackgroundCommand(tmp_path, *command, server=server))
            wait_until_queued(worker)
            assert f"process {holder.process.pid}" in worker.stderr.read_text()
        result_of(worker)
    assert read_tree(folder) == files and os.listdir(folder) == ["weights"]


def test_workers_share_a_file_of_lines(server, tmp_path):
    run("put", "key", "value", server=server)
    folder = tmp_path / "folder"
    with contextlib.ExitStack() as stack:
        with locked(folder):
            command = ("pull", folder / "lines", *WAIT)
            workers = [stack.enter_context(BackgroundCommand(tmp_path, *command, server=server)) for _ in range(3)]
            for worker in workers:
                wait_until_queued(worker)
        assert sorted(result_of(worker)["entries_changed"] for worker in workers) == [0, 0, 1]
    assert os.listdir(folder) == ["lines"]


def test_a_dry_run_waits_and_the_holder_may_remove_dest(server, tmp_path):
    run("push", write_tree(tmp_path / "source", model(1)), server=server)
    dest = tmp_path / "dest"
    with locked(dest), BackgroundCommand(tmp_path, "pull", dest, *WAIT, "--dry-run", server=server) as worker:
        wait_until_queued(worker)
        dest.rmdir()
        assert result_of(worker)["entries_changed"] == 2
    assert not dest.exists()
    with locked(dest), BackgroundCommand(tmp_path, "pull", dest, *WAIT, server=server) as worker:
        wait_until_queued(worker)
        dest.rmdir()
        result_of(worker)
    assert read_tree(dest) == model(1)


def test_dest_may_vanish_just_as_a_waiting_pull_opens_it(server, tmp_path):
    run("push", write_tree(tmp_path / "source", model(1)), server=server)
    dest, log = tmp_path / "dest", tmp_path / "calls"
    holds = ["strace", "-f", "-o", log, f"-P{dest}", "-etrace=openat", "-einject=openat:delay_enter=90s"]
    with locked(dest), BackgroundCommand(tmp_path, "pull", dest, *WAIT, server=server) as worker:
        wait_until_queued(worker)
        # The end of strace releases the call.
        with subprocess.Popen([*holds, f"-p{worker.process.pid}"], stderr=subprocess.DEVNULL) as trace:
            try:
                worker.wait_until(lambda: log.exists() and "openat(" in log.read_text(), "the held call")
                dest.rmdir()
            finally:
                trace.kill()
        result_of(worker)
    assert read_tree(dest) == model(1)
