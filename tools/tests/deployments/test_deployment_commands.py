"""How `--check` and `--exec` end, and the client as a container's process 1."""

import contextlib
import fcntl
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from channels import publish
from deploy_commands import default_keyspace, deploying, deploying_once
from idle_processes import wait_until_idle
from shared_server import own_keyspace
from streamdiff_tools import BINARY, run, wait_until

server = own_keyspace


@pytest.fixture(autouse=True)
def published(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    publish(server, tmp_path, 1)


def once():
    return deploying_once("dest")


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


@pytest.fixture
def session():
    """Kills what is left of the session whose id a command writes to the file `session`."""
    yield
    leader = int(Path("session").read_text())
    Path("stop").touch()
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(int(entry.name)) == leader:
                os.kill(int(entry.name), signal.SIGKILL)


def holding(step):
    """A script whose processes all inherit a lock on the file `held`. `step` creates `ready` once it is in place."""
    return f"echo $$ > session; exec 9> held; flock 9; {step} & until [ -e ready ]; do sleep 0.02; done"


def is_held():
    with open("held") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def python(code):
    return f"{sys.executable} -c 'import ctypes, os, signal, threading, time\nos.setpgid(0, 0)\n{code}'"


UNDER_TIMEOUT = "timeout 600 sh -c 'touch ready; sleep 600'"
# Each of these steps runs outside the command's first process group.
STEPS = {
    "timeout": UNDER_TIMEOUT,
    "job": "bash -c 'set -m; sleep 600 & touch ready'",
    # One process at a time lives, and each is soon replaced by its child in a new group.
    "forking": python(
        "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
        'open("ready", "w")\n'
        'while not os.path.exists("stop") and not os.fork(): os.setpgid(0, 0); time.sleep(0.005)\n'
        "os._exit(0)"
    ),
    "without main thread": python(
        "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n"
        "threading.Thread(target=time.sleep, args=[600]).start()\n"
        'open("ready", "w")\n'
        "ctypes.CDLL(None).pthread_exit(None)"
    ),
}


@pytest.mark.parametrize("step", STEPS)
def test_a_failed_check_leaves_no_process_of_its_session(server, session, step):
    check = holding(STEPS[step]) + "; exec 9>&-; flock -n held true || exit 7"
    stderr = run(*once(), "--check", f"exec > log 2>&1; {check}", server=server, codes=(1,)).stderr
    assert "exit code 7" in stderr and "cannot end" not in stderr
    assert not is_held()


def test_a_stopped_process_is_continued_so_that_it_can_clean_up(server, session):
    # The kernel would continue a stopped group that loses its parent, so the parent ends first.
    Path("step").write_text("trap 'touch cleaned; exit' TERM; echo $$ > pid; while :; do sleep 0.05; done")
    start = "bash -c 'set -m; sh step &'; until [ -s pid ]; do sleep 0.02; done"
    stop = "kill -STOP $(cat pid); until grep -q stopped /proc/$(cat pid)/status; do sleep 0.02; done"
    run(*once(), "--check", f"echo $$ > session; exec > log 2>&1; {start}; {stop}; exit 1", server=server, codes=(1,))
    assert Path("cleaned").exists() and not is_running(int(Path("pid").read_text()))


def test_a_rollback_waits_until_the_steps_of_the_failed_command_have_ended(server, tmp_path, session):
    run(*once(), "--exec=true", server=server)
    publish(server, tmp_path, 2)
    Path("step").write_text("trap 'trap \"\" TERM; sleep 1; echo 2 >> order; exit' TERM; touch ready; sleep 600 & wait")
    bad = holding("timeout 600 sh step") + "; wait"
    command = f'exec > log 2>&1; if [ "$STREAMDIFF_VERSION" = 1 ]; then echo 1 >> order; else {bad}; fi'
    done = run(*once(), "--exec", command, "--exec-timeout=3s", server=server, codes=(1,))
    assert "killed after 3s" in done.stderr
    assert Path("order").read_text().split() == ["2", "1"] and not is_held()


def test_a_process_that_has_left_the_session_keeps_running(server):
    check = "setsid sh -c 'echo $$ > pid; exec sleep 600' > log 2>&1 & until [ -s pid ]; do sleep 0.02; done; exit 1"
    run(*once(), "--check", check, server=server, codes=(1,))
    pid = int(Path("pid").read_text())
    assert is_running(pid)
    os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize("words", [deploying_once, deploying], ids=["once", "follower"])
def test_sighup_ends_the_command_and_is_no_failure(server, tmp_path, session, words):
    arguments = words("dest", "--exec", holding(UNDER_TIMEOUT) + "; wait")
    with BackgroundCommand(tmp_path, *arguments, server=server, prefix=["env", "--default-signal=HUP"]) as pull:
        pull.wait_until(Path("ready").exists, "the step")
        pull.process.send_signal(signal.SIGHUP)
        assert pull.process.wait(90) == -signal.SIGHUP
    assert not is_held() and "failed" not in pull.stderr.read_text()


def test_a_pull_under_nohup_ignores_sighup(server, tmp_path):
    command = "kill -HUP $PPID; touch sent; until [ -e proceed ]; do sleep 0.02; done; touch done"
    with BackgroundCommand(tmp_path, *once(), "--exec", command, server=server, prefix=["nohup"]) as pull:
        pull.wait_until(Path("sent").exists, "the signal")
        wait_until_idle(pull.process.pid)
        Path("proceed").touch()
        assert pull.process.wait(90) == 0
    assert Path("done").exists()


def test_a_command_may_clean_up_and_is_killed_if_it_goes_on(server, tmp_path):
    Path("script").write_text("trap 'sleep 0.3; rm lock' TERM; echo $$ > pid; touch lock; while :; do sleep 0.1; done")
    with BackgroundCommand(tmp_path, *once(), "--exec=trap 'exit 0' TERM; sh script & wait", server=server) as pull:
        pull.wait_until(Path("lock").exists, "the command")
        pull.process.terminate()
        assert pull.process.wait(90) == -signal.SIGTERM
    assert not Path("lock").exists() and not Path("dest/.streamdiff-atomic/activated").exists()
    wait_until(lambda: not is_running(int(Path("pid").read_text())), 60, "the end of the script")


@pytest.mark.parametrize(("flag", "code", "stays"), [("--check", 1, False), ("--exec", 0, True), ("--exec", 1, True)])
def test_only_a_failed_check_loses_its_background_processes(server, tmp_path, flag, code, stays):
    with BackgroundCommand(tmp_path, *once(), flag, f"sleep 600 & echo $! > pid; exit {code}", server=server) as pull:
        assert pull.process.wait(90) == code
    pid = int(Path("pid").read_text())
    if has_stayed := is_running(pid):
        os.kill(pid, signal.SIGKILL)
    assert has_stayed == stays


@pytest.mark.exhaustive
def test_health_checks_that_leave_processes_behind_keep_a_limited_number_of_pipes(server, tmp_path):
    def left():
        return [int(line) for line in Path("pids").read_text().split()]

    def pipes():
        count = 0
        for descriptor in Path(f"/proc/{deploy.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                count += os.readlink(descriptor).startswith("pipe:")
        return count

    Path("pids").touch()
    run("version", "tag", "v1", "stable", server=server)
    health = "setsid sh -c 'sleep 600 & echo $! >> pids'; exit 1"
    name = default_keyspace()
    try:
        with BackgroundCommand(tmp_path, "deploy", name, "dest", "--health", health, server=server) as deploy:
            for count in (40, 80):
                deploy.wait_until(lambda count=count: len(left()) >= count, f"{count} checks")
            assert all(map(is_running, left())) and pipes() < 10
    finally:
        for pid in left():
            os.kill(pid, signal.SIGKILL)


def test_a_parent_that_ignores_sigchld_hides_no_exit_code(server):
    for code in (1, 0):
        command = ["env", "--ignore-signal=CHLD", BINARY, *once(), f"--check=exit {code}", "--server", server.address]
        assert subprocess.run(command, capture_output=True, timeout=120).returncode == code


@pytest.fixture
def container():
    prefix = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
    if subprocess.run([*prefix, "true"], capture_output=True).returncode:
        pytest.skip("needs the right to make a PID namespace")
    return prefix


def signal_process_1(pull, number):
    outer = pull.process.pid
    os.kill(int(Path(f"/proc/{outer}/task/{outer}/children").read_text()), number)


def test_process_1_lets_the_command_clean_up_after_sighup(server, tmp_path, container):
    Path("step").write_text("trap 'trap \"\" TERM; sleep 0.3; rm ready; exit' TERM; touch ready; sleep 600 & wait")
    prefix = ["env", "--default-signal=HUP", *container]
    with BackgroundCommand(tmp_path, *once(), "--exec=timeout 600 sh step; true", server=server, prefix=prefix) as pull:
        pull.wait_until(Path("ready").exists, "the step")
        signal_process_1(pull, signal.SIGHUP)
        assert pull.process.wait(90) == 129
    assert not Path("ready").exists()


def test_the_pull_names_a_process_that_it_may_not_kill_and_goes_on(server, tmp_path, container):
    # Root without CAP_KILL cannot signal another user's process. The namespace ends that process with the pull.
    prefix = [*container, "setpriv", "--bounding-set=-kill"]
    flags = ("--exec=exec setpriv --reuid=65534 sleep 600", "--exec-timeout=2s")
    with BackgroundCommand(tmp_path, *once(), *flags, server=server, prefix=prefix) as pull:
        assert pull.process.wait(90) == 1
    assert "warning: cannot end process" in pull.stderr.read_text() and "killed after 2s" in pull.stderr.read_text()


def test_process_1_reaps_orphans_and_exits_on_sigterm(server, tmp_path, container):
    # `kill -0` also finds a zombie.
    command = "(sleep 0.2 & echo $! > pid); while kill -0 $(cat pid); do sleep 0.05; done; exit 7"
    with BackgroundCommand(tmp_path, *deploying("dest", "--exec", command), server=server, prefix=container) as pull:
        pull.wait_until(lambda: "exit code 7" in pull.stderr.read_text(), "the command's status")
        signal_process_1(pull, signal.SIGTERM)
        assert pull.process.wait(90) == 143
