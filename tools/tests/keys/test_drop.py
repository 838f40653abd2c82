"""`streamdiff drop`."""

import contextlib
import json
import os
import pty
import random
import signal
import subprocess

import pytest

from altered_state import Alteration
from background_command import held_command
from file_trees import extract_tar
from retries import eventually
from streamdiff_tools import BINARY, ROOT, Server, freeze, keyspace, run, run_json, status
from versions import repair

FIXTURE = ROOT / "Tests/Fixtures/format-4/data.tar.xz"


def names(server):
    return [each["name"] for each in status(server)["keyspaces"]]


def create_and_drop(server, name):
    """Returns the id that the keyspace had."""
    run("put", "key", "value", "--keyspace", name, server=server)
    return run_json("drop", name, "--yes", server=server)["id"]


@contextlib.contextmanager
def started(*arguments, server, stdin=None):
    command = [BINARY, *arguments, "--server", server.address]
    with subprocess.Popen(command, stdin=stdin, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def answering(server, answer, exit_code):
    """Runs drop at a terminal. The block runs while drop waits for the answer."""
    keyboard, terminal = pty.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stdin:
        with started("drop", "default", server=server, stdin=stdin) as process:
            assert b"default (1 entry, 8 B)?" in os.read(process.stderr.fileno(), 1000)
            yield
            keys.write(answer)
            assert process.wait(60) == exit_code


@pytest.mark.quick
def test_drop_needs_a_name_and_consent(server):
    run("put", "key", "value", server=server)
    run("drop", "", "--yes", server=server, codes=(64,))
    assert "no keyspace absent" in run("drop", "absent", "--yes", server=server, codes=(1,)).stderr
    assert "--yes" in run("drop", "default", stdin="", server=server, codes=(5,)).stderr
    with answering(server, b"\n", exit_code=1):
        pass
    with answering(server, b"y\n", exit_code=0):
        assert names(server) == ["default"]
    assert names(server) == []


def test_consent_does_not_extend_to_a_newer_keyspace(server):
    run("put", "key", "value", server=server)
    with answering(server, b"yes\n", exit_code=0):
        run("drop", "default", "--yes", server=server)
        run("put", "key", "newer", server=server)
    assert run("get", "key", server=server).stdout == "newer"


@pytest.mark.main_rows("plain-False", "directory-True")
@pytest.mark.parametrize("reconnects", [False, True])
@pytest.mark.parametrize("kind", ["directory", "plain"])
def test_drop_ends_a_running_push(kind, reconnects, server, tmp_path):
    values = random.Random(1)
    (tmp_path / "source").mkdir()
    lines = tmp_path / "source/entries.ndjson"
    entries = ({"key": f"{number}", "value": values.randbytes(8000).hex()} for number in range(100))
    lines.write_text("".join(json.dumps(entry) + "\n" for entry in entries))
    source = lines if kind == "plain" else lines.parent
    with held_command(tmp_path, "push", source, server=server, after=400_000) as (push, hold):
        push.wait_until(lambda: keyspace(server)["entries"], "the first entries")
        if reconnects:
            freeze(push.process.pid)
            server.kill()
            hold.cut()
            server.start()
        run("drop", "default", "--yes", server=server)
        hold.resume()
        push.process.send_signal(signal.SIGCONT)
        assert push.process.wait(60) == 5
        assert "was dropped" in push.stderr.read_text()
    assert names(server) == []
    run("push", source, server=server)
    run("verify", source, server=server)


def test_ids_are_not_reused_after_restarts_or_a_repair(group, tmp_path):
    run("put", "key", "value", server=group)
    run("put", "key", "value", "--keyspace", "old", server=group)

    def damage_and_drop(member):
        Alteration(tmp_path).alter_value(member, b"key")
        assert run_json("drop", "old", "--yes", server=group)["id"] == 2

    repair(group, group.replicas[2], damage_and_drop)
    group.replicas[0].kill()
    for member in group.replicas[1:]:
        member.stop()
    for member in group.replicas:
        assert run_json("check", "--data-dir", member.data_dir)["sound"]
        member.start()
    eventually("transfer-leader", 3, server=group)
    assert create_and_drop(group, "old") == 3
    eventually("verify", "--group", server=group)
    assert [each["name"] for each in group.agreed()] == ["default"]


def test_recorded_format_4_opens_alone_and_can_found_a_group(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    assert run_json("check", "--data-dir", tmp_path / "data")["sound"]
    joining = ("--join", "--node-id", "2")
    with Server(tmp_path / "data") as server, Server(tmp_path / "new", *joining) as new:
        assert run("get", "key", server=server).stdout == "kept"
        assert names(server) == ["default"]
        run("member", "add", f"2={new.address}", server=server)
        assert create_and_drop(server, "next") == 4
        eventually("verify", "--group", server=server)
        assert server.stop() == 0
    assert (server.data_dir / "mode").read_text() == "group\n"
    (server.data_dir / "mode").unlink()
    assert "mode" in run("check", "--data-dir", server.data_dir, codes=(3,)).stdout
