"""A first push sends the bytes that its scan has read. The source is larger than the scan's buffers."""

import contextlib
import os
import random
import re
import signal
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from idle_processes import wait_until_idle
from proxy_faults import Hold
from streamdiff_tools import freeze, run, run_json
from tcp_proxy import Proxy
from unfinished_pushes import described, is_marked

MIB = 1 << 20
LARGE_BYTES = 28 * MIB
SMALL_FILES = 600


@pytest.fixture
def source(tmp_path):
    """Pieces repeat within the large file and among the small ones, which fill more than one block."""
    choice = random.Random(1)
    directory = tmp_path / "source"
    (directory / "small").mkdir(parents=True)
    (directory / "first").write_text("sorts before the large file")
    (directory / "large").write_bytes(choice.randbytes(LARGE_BYTES - 3 * MIB) + bytes(3 * MIB))
    for number in range(SMALL_FILES):
        (directory / f"small/{number}").write_text("x" * (number % 7))
    return directory


def bytes_read(push):
    return int(re.search(r"rchar: (\d+)", Path(f"/proc/{push.process.pid}/io").read_text())[1])


@contextlib.contextmanager
def held_within_large_file(source, server):
    """The server has pieces of the large file, and the scan cannot reach its end."""
    hold = Hold(2 * MIB)
    flags = ("--json", "--chunk-max", "64KiB")
    with Proxy(server.address, hold) as proxy:
        with BackgroundCommand(source.parent, "push", source, *flags, server=proxy) as push:
            hold.wait()
            push.wait_until(lambda: described(server).get("bytes", 0) > MIB, "pieces of the large file")
            wait_until_idle(push.process.pid)
            assert bytes_read(push) < LARGE_BYTES
            yield push, hold


def assert_completes(push, source, server):
    assert push.process.wait(90) == 0, push.stderr.read_text()
    summary = push.lines()[-1]
    assert summary["entries_changed"] == summary["entries_total"] == SMALL_FILES + 2
    assert summary["root"] == described(server)["root"]
    assert run("verify", source, server=server).stderr == ""
    assert not is_marked(server)


def assert_reads_once(source, server):
    with BackgroundCommand(source.parent, "push", source, "--json", server=server) as push:
        os.waitid(os.P_PID, push.process.pid, os.WEXITED | os.WNOWAIT)
        assert LARGE_BYTES <= bytes_read(push) < 1.1 * LARGE_BYTES
        assert push.process.wait() == 0, push.stderr.read_text()
    assert (push.lines()[-1]["mode"], push.lines()[-1]["conflicts"]) == ("full", 0)
    run("verify", source, server=server)


def test_the_source_is_read_once(source, server):
    assert_reads_once(source, server)


def test_pieces_of_a_file_that_changes_midway_are_removed(source, server):
    with held_within_large_file(source, server) as (push, hold):
        # A late acknowledgement lets even an idle scan continue, and it must not find the file half rewritten.
        freeze(push.process.pid)
        (source / "large").write_bytes(random.Random(2).randbytes(2 * MIB))
        push.process.send_signal(signal.SIGCONT)
        hold.resume()
        assert_completes(push, source, server)
    assert described(server)["bytes"] < 2.2 * MIB


def test_a_cut_connection_releases_the_scan(source, server):
    with held_within_large_file(source, server) as (push, hold):
        hold.cut()
        assert_completes(push, source, server)


def test_a_killed_push_leaves_no_part_of_a_file(source, server, tmp_path):
    with held_within_large_file(source, server):
        pass
    assert run_json("pull", tmp_path / "copy", "--accept-loss", server=server)["unfinished_push"]
    assert [file.name for file in (tmp_path / "copy").iterdir()] == ["first"]
    assert run_json("push", source, server=server)["entries_changed"] == SMALL_FILES + 1
    run("verify", source, server=server)
    assert not is_marked(server)
