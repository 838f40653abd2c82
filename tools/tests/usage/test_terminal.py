"""Colours, the width of tables, and completion in Bash."""

import contextlib
import os
import pty
import re
import subprocess
import termios

import pytest

from certificates import Authority
from local_files import write_tree
from streamdiff_tools import BINARY, Server, run

KEYSPACE = "storefront-production-eu-central-1-static-assets-and-translations"
MACHINE = "ip-10-0-12-134.eu-central-1.compute.internal"
MESSAGE = "Raise the prices for the winter season, and replace the photographs on the landing page"
RED_FAILED = "\x1b[31mfailed\x1b[0m"


def on_terminal(*command, columns=80, streams=("stdout",), typed="", **variables):
    """Returns what the terminal has received, and what the other streams have."""
    screen, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (50, columns))
    files = {name: terminal if name in streams else subprocess.PIPE for name in ("stdin", "stdout", "stderr")}
    environment = os.environ | {"TERM": "xterm", "NO_COLOR": ""} | variables
    shown = b""
    with subprocess.Popen(command, env=environment, text=True, start_new_session=True, **files) as process:
        os.close(terminal)
        with open(screen, "r+b", buffering=0) as device, contextlib.suppress(OSError):
            device.write(typed.encode())
            while part := device.read(65536):
                shown += part
        piped = "".join(filter(None, process.communicate()))
    return shown.decode().replace("\r\n", "\n"), piped


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    """A server with long names and a failed machine, which commands reach without flags."""
    work = tmp_path_factory.mktemp("fleet")
    site = write_tree(work / "site", {"page": b"1"})
    authority = Authority(work / "certs")
    client = authority.client("deployment-pipeline@example.com")
    authority.node("other", MACHINE)
    with Server(work / "data", *authority.node().flags) as server, pytest.MonkeyPatch.context() as patch:
        patch.chdir(work)
        files = {"TLS_CERT": client.certificate, "TLS_KEY": client.key, "TLS_CA": client.ca}
        for name, value in {"SERVER": server.address, "KEYSPACE": KEYSPACE, **files}.items():
            patch.setenv(f"STREAMDIFF_{name}", str(value))
        run("publish", site, KEYSPACE, "--message", MESSAGE)
        run("deploy", KEYSPACE, "web", "--once", "--name", MACHINE, "--check=false", codes=(1,))
        run("snapshot", "create")
        run("repo", "init", "repo")
        run("push", site, "--repo=repo", "--message", MESSAGE)
        yield work


@pytest.mark.parametrize(
    "command",
    [
        "rollout status",
        "version log",
        "version moves stable",
        "ls --keyspaces",
        "certs show certs",
        "snapshot list",
        "repo log repo",
        "status --sessions",
        "health",
        "tune",
    ],
)
def test_a_table_fits_the_terminal_and_loses_no_word(fleet, command):
    piped = run(*command.split(), codes=(0, 1)).stdout
    rows = [line for line in piped.splitlines() if "  " in line and not line.isupper()]
    assert "\x1b" not in piped and "  " in piped
    for columns in (80, 50):
        shown, _ = on_terminal(BINARY, *command.split(), columns=columns, NO_COLOR="1")
        # The terminal itself wraps the sentences around a table.
        table = [line for line in shown.splitlines() if "  " in line and not line.startswith("health ")]
        assert max(map(len, table)) <= columns
        assert all(word in "".join(shown.split()) for word in re.findall(r"[a-z]\S{3,}", " ".join(rows)))


def test_a_pipe_gets_each_row_on_one_line(fleet):
    _, piped = on_terminal(BINARY, "version", "log", streams=("stdin", "stderr"))
    assert re.search(f"^v1 .* {MESSAGE}$", piped, re.M)


def test_a_message_wraps_between_words_only_on_a_terminal(fleet):
    write_tree(fleet / "secrets", {"page": b"1", "the settings of our old shop in the east/.env": b"A=1"})
    for words in (["--dry-run"], ["--via=stable"]):
        command = (BINARY, "publish", "secrets", "wrapped", *words)
        piped = on_terminal(*command, columns=40)[1]
        shown = on_terminal(*command, columns=40, streams=("stderr",))[0].rpartition("\x1b[K")[2]
        assert shown.split() == piped.split() and shown != piped and "SOURCE" not in shown
        for line in shown.splitlines():
            if line.startswith("/"):
                assert line in piped.splitlines()
            else:
                assert len(line) <= 40 or "streamdiff publish" in line


def test_colour_depends_on_the_stream_and_the_environment(fleet):
    status = (BINARY, "rollout", "status")
    assert RED_FAILED in on_terminal(*status)[0]
    assert "\x1b" not in on_terminal(*status, NO_COLOR="1")[0] + on_terminal(*status, TERM="dumb")[0]
    assert "\x1b" not in on_terminal(*status, streams=("stderr",))[1]
    wait = (BINARY, "rollout", "wait", "stable", "--count=1")
    assert RED_FAILED in on_terminal(*wait, streams=("stderr",))[0]
    assert "\x1b" not in on_terminal(*wait)[1]


def test_only_a_person_is_told_of_channels_at_the_first_version(fleet):
    push = (BINARY, "push", "site", "--atomic")
    assert "v1 is on no channel" in on_terminal(*push, "--keyspace=typed", streams=("stderr",))[0]
    assert on_terminal(*push, "--keyspace=scripted")[1] == ""


def test_bash_completes_paths_commands_and_flags(tmp_path, monkeypatch):
    monkeypatch.chdir(write_tree(tmp_path / "home", {"public/index": b"", "my files/ca.crt": b""}))
    script = run("--generate-completion-script", "bash").stdout
    (tmp_path / "rc").write_text(script + 'streamdiff() { echo "$*" >> ../completed; }\n')
    cases = {
        "pus\tpu\t": "push public/",
        "pull --server host:7400 ./pu\t": "pull --server host:7400 ./public/",
        "push --server host:7400 public --dry\t": "push --server host:7400 public --dry-run",
        "push my\t\t": "push my files/ca.crt",
        "status --tls-ca=my\t\t": "status --tls-ca=my files/ca.crt",
        "serve --data-dir ~/pu\t": f"serve --data-dir {tmp_path}/home/public/",
        "snapshot export pu\t\t": "snapshot export public/index",
        "version rev\t": "version revert",
        "verify pu\t site:canary --js\t": "verify public/ site:canary --json",
        "version diff site v1 v2 --js\t": "version diff site v1 v2 --json",
        "rollout retry --in site:canary --js\t": "rollout retry --in site:canary --json",
        "ls --in\t\t site": "ls --in site",
        "pull --at \t": "pull --at @latest",
        "snapshot delete \t": "snapshot delete @latest",
    }
    typed = "".join(f"streamdiff {line}\n" for line in cases) + "exit\n"
    streams = ("stdin", "stdout", "stderr")
    on_terminal("bash", "--rcfile", "../rc", "-i", streams=streams, typed=typed, HOME=os.getcwd())
    assert (tmp_path / "completed").read_text().splitlines() == list(cases.values())
