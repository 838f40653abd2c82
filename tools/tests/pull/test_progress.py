"""Pushes and pulls show where they are: as a bar on a terminal, and as lines in a log."""

import contextlib
import os
import pty
import random
import re
import select
import subprocess
import time

import pytest

from background_command import SMALL_MESSAGES, BackgroundCommand, held_command
from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from published_repository import PublishedRepository
from streamdiff_tools import BINARY, run
from tcp_proxy import Proxy

OLD = {"weights": random.Random(1).randbytes(2_000_000)}
# Random bytes replace a tenth of the file, in many places.
NEW = {
    "weights": b"".join(
        random.Random(at).randbytes(400) + OLD["weights"][at + 400 : at + 4000] for at in range(0, 2_000_000, 4000)
    )
}
# A pull that names no version waits for the log, which a proxy might hold behind the content.
NEWEST = "--at=@newest"
STALLED = r", \d+ %, no progress for \d+:\d\d$"


@pytest.fixture
def often(monkeypatch):
    monkeypatch.setenv("STREAMDIFF_PROGRESS_INTERVAL", "100ms")


@pytest.fixture
def source(server, tmp_path):
    """A pushed directory."""
    run("push", write_tree(tmp_path / "source", OLD), "--atomic", server=server)
    return tmp_path / "source"


def wait_for_line(command, pattern):
    line = re.compile(f"^streamdiff: {pattern}", re.MULTILINE)
    command.wait_until(lambda: line.search(command.stderr.read_text()), f"a line like {pattern}")


@contextlib.contextmanager
def held(work, target, *arguments, after, replies=False):
    """Unlike `held_command`, it leaves patches on, and lets the command finish at the end of the block."""
    hold = Hold(after, replies=replies)
    with Proxy(target.address, hold) as proxy, BackgroundCommand(work, *arguments, server=proxy) as command:
        hold.wait()
        yield command
        hold.resume()
        assert command.process.wait(90) == 0, command.stderr.read_text()
    assert not re.search("[\r\x1b]", command.stderr.read_bytes().decode())
    assert not re.search(" %(?! loss)", command.stdout.read_text())


@pytest.mark.main_rows("pull")
@pytest.mark.parametrize("words", ["pull", "deploy default --verbose"])
def test_a_stalled_first_pull_keeps_writing_lines(server, source, tmp_path, often, words):
    command = (*words.split(), tmp_path / "dest", NEWEST)
    with held_command(tmp_path, *command, server=server, after=1_000_000, replies=True) as (pull, _):
        wait_for_line(pull, rf"receiving: \S+ [kM]B of 2.0 MB{STALLED}\n.*receiving: .*{STALLED}")


def test_an_update_by_comparison_has_an_estimated_total(server, source, tmp_path, often):
    write_tree(tmp_path / "dest", NEW)
    command = ("pull", tmp_path / "dest", "--delete", NEWEST, *SMALL_MESSAGES)
    with held(tmp_path, server, *command, after=1_000_000, replies=True) as pull:
        wait_for_line(pull, rf"receiving: \S+ [kM]B of about [12]\.\d MB{STALLED}")
    assert read_tree(tmp_path / "dest") == OLD


def test_a_patch_has_its_phases_in_both_directions(server, source, tmp_path, often):
    run("pull", tmp_path / "dest", server=server)
    with held(tmp_path, server, "push", write_tree(tmp_path / "new", NEW), "--base", source, after=100_000) as push:
        wait_for_line(push, "waiting for the server to apply the patch")
    assert "as a patch" in push.stdout.read_text()
    with held(tmp_path, server, "pull", tmp_path / "dest", NEWEST, after=100_000, replies=True) as pull:
        wait_for_line(pull, rf"receiving a patch: \S+ kB of 2\d\d\.\d kB{STALLED}")
    assert "applied a patch" in pull.stdout.read_text()


@pytest.mark.parametrize("phase, is_patch", [("sending", False), ("sending a patch", True)])
def test_a_push_knows_the_total_of_its_changes(server, source, tmp_path, often, phase, is_patch):
    new = write_tree(tmp_path / "new", NEW | {"same": b"x"})
    flags = ["--base", source] if is_patch else SMALL_MESSAGES
    # The limit keeps the changes from fitting into the socket's buffer at once.
    with BackgroundCommand(tmp_path, "push", new, *flags, "--rate-max", "10kB", server=server) as push:
        wait_for_line(push, rf"{phase}: \S+ k?B of 2.0 MB, \d+ %")


def test_a_follower_of_a_repository_counts_its_download(tmp_path, nginx, often, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    repo = PublishedRepository(tmp_path / "repo")
    repo.push(OLD)
    (nginx.root / "site").symlink_to(repo.directory)
    with Proxy(nginx.port, Hold(500_000, replies=True)) as proxy:
        reading = ("--repo", f"http://{proxy.address}/site", "--trust", repo.public_key)
        with BackgroundCommand(tmp_path, "pull", tmp_path / "dest", *reading, "--follow") as pull:
            wait_for_line(pull, rf"receiving: 4\d\d\.\d kB of 2.0 MB{STALLED}")


def test_only_a_running_transfer_without_json_writes_lines(server, source, tmp_path, often):
    with BackgroundCommand(tmp_path, "pull", tmp_path / "idle", "--follow", server=server) as follower:
        follower.wait_until(follower.stdout.read_text, "the first round")
        dest = tmp_path / "dest"
        with held(tmp_path, server, "pull", dest, NEWEST, "--json", after=500_000, replies=True) as quiet:
            before = follower.stderr.read_text()
            # The lines of this pull measure the time in which the others stay silent.
            with BackgroundCommand(tmp_path, "pull", dest, "--wait", "10m", server=server) as waiting:
                wait_for_line(waiting, r"waiting for the lock \(0:01\)")
            assert follower.stderr.read_text() == before
        assert quiet.stderr.read_text() == "" and quiet.lines()[0]["entries_changed"] == 1


def test_a_transfer_shorter_than_the_interval_writes_nothing(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_PROGRESS_INTERVAL", "1h")
    assert run("push", write_tree(tmp_path / "source", OLD), "--keep-base", server=server).stderr == ""
    assert run(*deploying_once(tmp_path / "dest"), server=server).stderr == ""


def watch_terminal(screen, shown, pattern):
    """Adds a terminal's output to `shown` until that has the pattern."""
    deadline = time.monotonic() + 90
    # Reading fails once the command has ended.
    with contextlib.suppress(OSError):
        while not re.search(pattern, shown) and time.monotonic() < deadline:
            if select.select([screen], [], [], 1)[0]:
                shown += screen.read(4096)
    assert re.search(pattern, shown), shown
    return shown


def test_a_terminal_shows_the_total_and_the_time_left(server, tmp_path):
    # An empty DEST gets content at once, and the proxy might hold the answer about the server's history behind that.
    run("push", write_tree(tmp_path / "source", {"first": b"1"}), "--atomic", server=server)
    run("pull", tmp_path / "dest", NEWEST, server=server)
    run("push", write_tree(tmp_path / "source", OLD), "--atomic", server=server)
    holds = [Hold(500_000, replies=True), Hold(1_000_000, replies=True)]
    frames = [rb"receiving  \S+ kB of 2.0 MB  \d+ %", rb"of 2.0 MB  \d+ %  \S+ k?M?B/s  \d+:\d\d left  \[#+-+\]"]
    screen, terminal = pty.openpty()
    with Proxy(server.address, *holds) as proxy, open(screen, "rb", buffering=0) as output:
        command = [BINARY, "pull", tmp_path / "dest", NEWEST, *SMALL_MESSAGES, "--server", proxy.address]
        with subprocess.Popen(command, stdout=terminal, stderr=terminal) as pull:
            os.close(terminal)
            try:
                shown = b""
                for hold, frame in zip(holds, frames, strict=True):
                    shown = watch_terminal(output, shown, frame)
                    hold.resume()
                shown = watch_terminal(output, shown, rb"root \w+")
            finally:
                pull.kill()
    bars, summary = shown.rsplit(b"\r\x1b[K", 1)
    assert b"\n" not in bars, shown
    assert summary.startswith(b"pulled default"), shown
