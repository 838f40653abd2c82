"""Clients with a token learn the addresses of the members and the announced ones, and fall back to them."""

import contextlib
import json
import shutil
import socket

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from invited_member import force_new_group
from local_files import write_tree
from streamdiff_tools import ROOT, Server, free_port, wait_until
from token_group import key_flags


@pytest.fixture(autouse=True)
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state"


@pytest.fixture
def first(tmp_path):
    with InitializedServer(tmp_path) as server:
        yield server


def saved(directory):
    """The addresses in the lists below a directory."""
    addresses = set()
    for path in directory.glob("**/addresses/*.list"):
        # A list has a temporary name while it is written.
        with contextlib.suppress(FileNotFoundError, IndexError):
            addresses.update(path.read_text().splitlines()[1].split()[1:])
    return addresses


def announce(server, *arguments):
    return json.loads(server.operate("member", "announce", *arguments, "--json").stdout)["announced"]


def with_setup_of(first, data, port):
    server = Server(data, f"--setup={first.setup}")
    server.port = port
    return server


def joining(first, number):
    files = first.setup.parent / f"member-{number}"
    command("certs", "node", first.setup, "127.0.0.1", f"--name=node{number}", "--out", files)
    for name in ["ca.crt", "roles.conf"]:
        shutil.copy(first.setup / name, files)
    node = files / f"node{number}"
    tls = [f"--tls-ca={files}/ca.crt", f"--tls-cert={node}.crt", f"--tls-key={node}.key"]
    return Server(files / "data", f"--node-id={number}", "--join", *tls)


def publish(first, text, *flags):
    tree = write_tree(first.setup.parent / text, {"page": text.encode()})
    first.operate("publish", tree, "site", "--no-wait", *flags)


class Machine(BackgroundCommand):
    """A running `deploy` with its own state directory."""

    def __init__(self, work, token):
        self.state = work / "machine"
        self.page = work / "dest/current/page"
        variables = ["env", f"XDG_STATE_HOME={self.state}", f"STREAMDIFF_TOKEN={token}"]
        super().__init__(work, "deploy", "site", work / "dest", "--interval=1s", prefix=variables)

    def wait_for(self, text):
        self.wait_until(lambda: self.page.exists() and self.page.read_text() == text, f"version {text}")

    def wait_for_message(self, text):
        self.wait_until(lambda: text in self.stderr.read_text(), f"the message '{text}'")

    def wait_for_addresses(self, *servers):
        self.wait_until(lambda: saved(self.state) == {each.address for each in servers}, "the saved addresses")


def test_a_machine_follows_the_other_members_and_returns_to_a_restore(first, tmp_path):
    token = first.invite("site")["token"]
    publish(first, "one")
    first.operate("snapshot", "export", tmp_path / "backup.sdx")
    command("snapshot", "restore", tmp_path / "backup.sdx", "--versions", "--data-dir", tmp_path / "restored")
    with joining(first, 2) as second, joining(first, 3) as third:
        with Machine(tmp_path, token) as machine:
            machine.wait_for("one")
            first.operate("member", "add", f"2={second.address}", f"3={third.address}", "--promote")
            machine.wait_for_addresses(first, second, third)
            first.kill()
            first.operate("status", "--wait")
            publish(first, "two")
            machine.wait_for("two")
        assert third.address in first.operate("health", code=None).stdout
        with Machine(tmp_path, token) as machine:
            publish(first, "three")
            machine.wait_for("three")
            with with_setup_of(first, tmp_path / "restored", first.port):
                machine.wait_for_message("staying with the group")
                publish(first, "four")
                machine.wait_for("four")
                machine.wait_for_addresses()


def test_a_machine_keeps_its_group_while_an_empty_server_has_the_first_address(first, tmp_path):
    token = first.invite("site")["token"]
    publish(first, "one")
    empty = Server(tmp_path / "empty", *key_flags(first.setup))
    empty.port = first.port
    with joining(first, 2) as second:
        with Machine(tmp_path, token) as machine:
            first.operate("member", "add", f"2={second.address}", "--promote")
            publish(first, "two")
            machine.wait_for("two")
            first.operate("member", "remove", 1)
            machine.wait_for_addresses(second)
        first.kill()
        second.stop()
        with empty, Machine(tmp_path, token) as machine:
            machine.wait_for_message("may belong to another group")
            machine.wait_for_addresses()

        # The machine restarts, and the server that has replaced its list is gone.
        second.start()
        with Machine(tmp_path, token) as machine:
            publish(first, "three", "--server", second.address)
            machine.wait_for("three")

        with empty:
            publish(first, "four", "--server", second.address)
            variables = {"XDG_STATE_HOME": machine.state, "STREAMDIFF_TOKEN": token}
            assert "staying with" in command("deploy", "site", tmp_path / "dest", "--once", **variables).stderr
            assert machine.page.read_text() == "four"

            with Machine(tmp_path, token) as machine:
                machine.wait_for_message("staying with the group")
                publish(first, "stranger")
                publish(first, "five", "--server", second.address)
                machine.wait_for("five")
                command("deploy", "site", tmp_path / "dest", "--once", "--accept-loss", **variables)
                publish(first, "six")
                machine.wait_for("six")


def test_a_machine_ignores_a_removed_first_host_that_was_forced(first, tmp_path):
    token = first.invite("site")["token"]
    publish(first, "one")
    with joining(first, 2) as second, joining(first, 3) as third, Machine(tmp_path, token) as machine:
        first.operate("member", "add", f"2={second.address}", f"3={third.address}", "--promote")
        machine.wait_for_addresses(first, second, third)
        first.stop()
        first.operate("member", "remove", "1", "--server", f"{second.address},{third.address}")
        machine.wait_until(lambda: first.address not in saved(machine.state), "the list without the first host")
        publish(first, "two")
        machine.wait_for("two")
        second.stop()
        third.stop()
        force_new_group(first)
        second.start()
        third.start()
        wait_until(lambda: "has removed the forced member" in first.log_text(), 60, "the fence")
        publish(first, "three")
        machine.wait_for("three")
        assert "staying with the group" not in machine.stderr.read_text(), "it has used the forced host"
        publish(first, "four")
        machine.wait_for("four")


def test_a_forced_survivor_is_used_only_at_its_former_address(first, tmp_path):
    token = first.invite("site")["token"]
    publish(first, "one")
    with joining(first, 2) as second, joining(first, 3) as third, Machine(tmp_path, token) as machine:
        first.operate("member", "add", f"2={second.address}", f"3={third.address}", "--promote")
        machine.wait_for_addresses(first, second, third)
        second.stop()
        older = shutil.copytree(second.data_dir, tmp_path / "older")
        publish(first, "two")
        machine.wait_for("two")
        first.kill()
        third.kill()

        # The copy even claims the address of its original.
        drill = Server(older, *second.arguments, f"--advertise={second.address}")
        drill.port = third.port
        try:
            force_new_group(drill)
            machine.wait_for_message(f"fallback address {third.address}: it belongs to another group")
        finally:
            drill.kill()

        lost = force_new_group(second)
        recorded = (ROOT / "Tests/Fixtures/member-2/left").read_text()
        assert (second.data_dir / "left").read_text() == recorded.format(group=lost, address=second.address)
        machine.wait_for_message("does not continue the history")
        assert machine.page.read_text() == "two"

        # The former members come back. One of them has the token's address.
        first.start()
        third.start()
        wait_until(lambda: all("is fenced" in each.log_text() for each in (first, third)), 60, "their fences")
        publish(first, "three")
        machine.wait_for("three")
        machine.wait_for_addresses(second)


def test_a_machine_leaves_a_first_server_that_was_removed(first, tmp_path):
    token = first.invite("site")["token"]
    publish(first, "one")
    with joining(first, 2) as second, Machine(tmp_path, token) as machine:
        first.operate("member", "add", f"2={second.address}", "--promote")
        machine.wait_for_addresses(first, second)
        first.operate("member", "remove", 1)
        publish(first, "two")
        machine.wait_for("two")
        machine.wait_for_addresses(second)
        # A server that waits to join accepts the token, and serves nothing.
        first.kill()
        waiting = joining(first, 3)
        waiting.port = first.port
        with waiting:
            publish(first, "three")


def test_a_server_is_found_at_an_announced_address(first, tmp_path, state):
    revoked = first.invite("site")["token"]
    first.invite("--revoke=site")
    first.operate("put", "key", "value")
    assert not state.exists()
    port = free_port()
    announce(first, f"127.0.0.1:{port}")
    first.stop()
    with with_setup_of(first, first.data_dir, port):
        assert "value" in first.operate("get", "key").stdout
        first.operate("get", "key", "--server", first.address, code=4)
        command("get", "key", code=4, STREAMDIFF_TOKEN=first.operator, STREAMDIFF_SERVER=first.address)
        assert "revoked" in command("status", code=5, STREAMDIFF_TOKEN=revoked).stderr

        with socket.create_server(("127.0.0.1", first.port)) as silent:
            assert "value" in first.operate("get", "key").stdout
            silent.setblocking(False)
            silent.accept()[0].close()

        stranger = InitializedServer(tmp_path / "stranger")
        stranger.port = first.port
        with stranger:
            assert "TLS" in first.operate("get", "key", "--server", first.address, code=5).stderr
            assert "value" in first.operate("get", "key").stdout

        # This client is away while the server becomes a group, which gets a new id.
        away = shutil.copytree(state, tmp_path / "away")
        with joining(first, 2) as second:
            first.operate("member", "add", f"2={second.address}")
            command("get", "key", STREAMDIFF_TOKEN=first.operator, XDG_STATE_HOME=away)
            assert second.address in saved(away)


def test_a_restore_drill_at_a_fallback_address_is_not_used(first, tmp_path):
    ports = [free_port(), free_port()]
    addresses = announce(first, *(f"127.0.0.1:{port}" for port in ports))
    first.operate("put", "key", "old")
    first.operate("snapshot", "export", tmp_path / "backup.sdx")
    command("snapshot", "restore", tmp_path / "backup.sdx", "--data-dir", tmp_path / "drill")
    first.stop()
    with with_setup_of(first, tmp_path / "drill", ports[0]) as drill:
        assert announce(first, "--server", drill.address) == addresses
        assert "another group" in first.operate("status", "--wait", "--timeout=3s", code=4).stderr
        with with_setup_of(first, first.data_dir, ports[1]) as moved:
            first.operate("put", "key", "new")
            assert "new" in first.operate("get", "key", "--server", moved.address).stdout
        assert "old" in first.operate("get", "key", "--server", drill.address).stdout


def test_announcing_and_withdrawing(first, state):
    assert announce(first) == []
    near, named = f"127.0.0.1:{free_port()}", f"127.0.0.9:{free_port()}"
    assert first.operate("member", "announce", near).stderr == ""
    assert "`streamdiff init --renew 127.0.0.9`" in first.operate("member", "announce", named, near).stderr
    assert saved(state) == {near, named}
    pipeline = first.invite("site", "--publish")["token"]
    command("member", "announce", "--withdraw", near, code=5, STREAMDIFF_TOKEN=pipeline)
    for wrong in ["0.0.0.0:7400", "127.0.0.1:0", "--withdraw"]:
        first.operate("member", "announce", wrong, code=64)
    assert announce(first, "--withdraw", near) == [named]
    assert "is not announced" in first.operate("member", "announce", "--withdraw", near, named, code=5).stderr
    assert saved(state) == {named}


def test_where_the_list_is_saved_and_what_a_bad_store_costs(first, tmp_path, state):
    def status(**variables):
        return command("status", STREAMDIFF_TOKEN=first.operator, **variables).stderr

    addresses = set(announce(first, f"127.0.0.1:{free_port()}"))
    [path] = state.glob("streamdiff/addresses/*")
    inode = path.stat().st_ino
    assert status() == ""
    assert path.stat().st_ino == inode
    path.write_bytes(path.read_bytes()[:40])
    assert "damaged fallback addresses" in status()
    assert saved(state) == addresses

    unit = tmp_path / "streamdiff-deploy/srv-site"
    status(STATE_DIRECTORY=unit)
    assert saved(unit) == addresses
    assert status(XDG_STATE_HOME=path, STREAMDIFF_CACHE_DIR=tmp_path / "cache") == ""
    assert saved(tmp_path / "cache") == addresses
    assert "cannot save the fallback addresses" in status(XDG_STATE_HOME=path, STREAMDIFF_CACHE_DIR="")

    # After a restart, the announcement is only on disk.
    first.stop()
    first.start()
    shutil.rmtree(state)
    wait_until(lambda: status() == "" and saved(state) == addresses, 30, "the saved addresses")
