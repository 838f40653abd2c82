"""How `--check` and `--exec` end, and the client as a container's process 1."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from channels import publish
from shared_server import own_keyspace
from streamdiff_tools import BINARY, wait_until

server = own_keyspace
PULL = ("pull", "dest", "--atomic")


@pytest.fixture(autouse=True)
def published(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    publish(server, tmp_path, 1)


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def test_a_command_may_clean_up_and_is_killed_if_it_goes_on(server, tmp_path):
    Path("script").write_text("trap 'sleep 0.3; rm lock' TERM; echo $$ > pid; touch lock; while :; do sleep 0.1; done")
    with BackgroundCommand(tmp_path, *PULL, "--exec=trap 'exit 0' TERM; sh script & wait", server=server) as pull:
        pull.wait_until(Path("lock").exists, "the command")
        pull.process.terminate()
        assert pull.process.wait(90) == -signal.SIGTERM
    assert not Path("lock").exists() and not Path("dest/.streamdiff-atomic/activated").exists()
    wait_until(lambda: not is_running(int(Path("pid").read_text())), 60, "the end of the script")


@pytest.mark.parametrize(("flag", "code", "stays"), [("--check", 1, False), ("--exec", 0, True), ("--exec", 1, True)])
def test_only_a_failed_check_loses_its_background_processes(server, tmp_path, flag, code, stays):
    with BackgroundCommand(tmp_path, *PULL, flag, f"sleep 600 & echo $! > pid; exit {code}", server=server) as pull:
        assert pull.process.wait(90) == code
    pid = int(Path("pid").read_text())
    if has_stayed := is_running(pid):
        os.kill(pid, signal.SIGKILL)
    assert has_stayed == stays


def test_a_parent_that_ignores_sigchld_hides_no_exit_code(server):
    for code in (1, 0):
        command = ["env", "--ignore-signal=CHLD", BINARY, *PULL, f"--check=exit {code}", "--server", server.address]
        assert subprocess.run(command, capture_output=True, timeout=120).returncode == code


def test_process_1_reaps_orphans_and_exits_on_sigterm(server, tmp_path):
    container = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
    if subprocess.run([*container, "true"], capture_output=True).returncode:
        pytest.skip("needs the right to make a PID namespace")
    # `kill -0` also finds a zombie.
    command = "(sleep 0.2 & echo $! > pid); while kill -0 $(cat pid); do sleep 0.05; done; exit 7"
    with BackgroundCommand(tmp_path, *PULL, "--follow", "--exec", command, server=server, prefix=container) as pull:
        pull.wait_until(lambda: "exit code 7" in pull.stderr.read_text(), "the command's status")
        outer = pull.process.pid
        os.kill(int(Path(f"/proc/{outer}/task/{outer}/children").read_text()), signal.SIGTERM)
        assert pull.process.wait(90) == 143
