"""A server from `init` never starts empty by accident."""

import contextlib
import re
import shlex
import shutil

import pytest

from initialized_server import InitializedServer, command
from retries import eventually
from streamdiff_tools import Failure, Server, wait_until
from token_group import key_flags


def unmount(server):
    volume = server.data_dir.rename(server.data_dir.with_name("volume"))
    server.data_dir.mkdir()
    return volume


def printed(message, flag):
    """The arguments of the suggested `init` command with this flag."""
    return shlex.split(re.search(f"`streamdiff (init {flag}[^`]*)`", message)[1])


@pytest.mark.quick
def test_a_single_server_waits_for_its_volume_or_a_decision(tmp_path):
    server = InitializedServer(tmp_path)
    with server:
        server.operate("put", "lock", "alice")
    volume = unmount(server)
    message = command("serve", "--setup", server.setup, "--node-id=1", code=5).stderr
    assert printed(message, "--restore") == ["init", "--restore", "BACKUP", "--setup", str(server.setup)]
    assert (
        "--force-new-group" in command("serve", "--setup", server.setup, "--force-new-group", "ab" * 16, code=5).stderr
    )
    assert list(server.data_dir.iterdir()) == []

    server.data_dir.rmdir()
    assert "has no data" in command("serve", "--setup", server.setup, "--probe", code=5).stderr
    volume.rename(server.data_dir)
    assert "is not empty" in command(*printed(message, "--empty"), code=5).stderr
    with server:
        assert server.operate("get", "lock").stdout.strip() == "alice"

    shutil.rmtree(server.data_dir)
    command(*printed(message, "--empty"))
    with server:
        server.operate("put", "lock", "bob", "--if-absent")
    # The permission was for one start.
    unmount(server)
    command("serve", "--setup", server.setup, "--probe", code=5)


def test_a_first_start_that_was_killed_continues(tmp_path):
    server = InitializedServer(tmp_path)
    (server.data_dir / "format").write_text("streamdiff data 1\n")
    (server.data_dir / "mode.new").touch()
    with server:
        server.operate("put", "key", "value")


def test_another_data_directory_needs_its_own_decision(tmp_path):
    server = InitializedServer(tmp_path)
    probe = ("serve", "--setup", server.setup, "--data-dir", tmp_path / "other", "--probe")
    assert "--data-dir" in command(*printed(command(*probe, code=5).stderr, "--empty")).stderr
    command(*probe)


def starts(server):
    with contextlib.suppress(Failure):
        return server.start()
    return None


def test_a_server_that_grew_by_member_add_waits_to_be_added(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    first = InitializedServer(tmp_path)
    record = first.setup / "member.conf"
    with first, Server(tmp_path / "second", "--node-id=2", "--join", *key_flags(first.setup)) as second:
        first.operate("put", "key", "value")
        first.operate("snapshot", "export", tmp_path / "backup.sdx")
        eventually("member", "add", f"2={second.address}", f"--token-file={save_token(first)}", server=first)
        wait_until(lambda: record.exists() and second.address in record.read_text(), 60, "the record of the group")
        wait_until((second.data_dir / "wal").exists, 60, "the second member to join")
        first.kill()
        shutil.rmtree(first.data_dir)
        first.start()
        assert "member 1 waits" in first.log_text()

        # A read-only setup has no record, so only the call of the other member shows that there is a group.
        first.kill()
        shutil.rmtree(first.data_dir)
        record.unlink()
        wait_until(lambda: starts(first), 120, "a start that hears the other member")
        first.kill()
        second.kill()
        first.start()
        assert first.log_text().count("so this server waits to be added") == 3

    command("init", "--restore", tmp_path / "backup.sdx", "--setup", first.setup)
    with first:
        assert first.operate("get", "key").stdout.strip() == "value"


def save_token(server):
    path = server.setup.parent / "operator.token"
    path.write_text(server.operator)
    return path
