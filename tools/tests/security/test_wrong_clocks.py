"""The dates of the certificates from `init` and `invite`, and machines and servers whose clocks are behind."""

import json
import socket
import subprocess
import time

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from local_files import write_tree
from recordings import certificate_date

START = "1970-01-01 00:00:00Z"
NO_END = "9999-12-31 23:59:59Z"


def validity(path):
    words = ["openssl", "x509", "-noout", "-dates", "-dateopt", "iso_8601", "-in", path]
    return [line.split("=")[1] for line in subprocess.check_output(words, text=True).splitlines()]


def test_certificates_begin_in_1970_and_record_their_time_of_issue(tmp_path):
    setup = tmp_path / "setup"
    variables = certificate_date(tmp_path, 2030) | {"STREAMDIFF_SETUP": setup}
    assert "until 2031-01-01" in command("init", "localhost:1", **variables).stderr
    machine = json.loads(command("invite", "site", "--json", **variables).stdout)
    assert (machine["issued"], machine["expires"]) == ("2030-01-01T00:00:00Z", NO_END)
    assert validity(setup / "ca.crt") == [START, NO_END]
    assert validity(setup / "node.crt") == [START, "2039-12-30 00:00:00Z"]

    command("certs", "client", setup, "alice", "--role=reader", **variables)
    assert validity(setup / "alice.crt") == ["2029-12-31 23:00:00Z", "2031-01-01 00:00:00Z"]

    assert "the clock says 1970" in command("init", "--renew", **variables | {"FIXED_DATE": 60}).stderr
    assert validity(setup / "node.crt") == [START, "2039-12-30 00:00:00Z"]


@pytest.mark.quick
def test_a_machine_with_a_flat_battery_deploys_after_a_renewal(tmp_path):
    server = InitializedServer(tmp_path)
    token = server.invite("site", "--valid-for=2d")["token"]
    command("init", "--renew", "--setup", server.setup)
    with server:
        server.operate("publish", write_tree(tmp_path / "site", {"page": b"one"}), "site")
        deploy = ("deploy", "site", tmp_path / "web", "--once")
        command(*deploy, STREAMDIFF_TOKEN=token, **certificate_date(tmp_path, 1970))
        assert (tmp_path / "web/current/page").read_bytes() == b"one"
        # Two days are nearly all of this token's lifetime, which does not count from 1970.
        assert "warning" not in command(*deploy, STREAMDIFF_TOKEN=token).stderr
        server.operate("health")


def test_a_server_waits_for_the_date_of_its_certificate(tmp_path):
    server = InitializedServer(tmp_path)
    clock = certificate_date(tmp_path, 1970)

    def install_certificate(seconds_ahead):
        date = {"FIXED_DATE": int(time.time()) + 3600 + seconds_ahead}
        command("certs", "node", server.setup, "127.0.0.1", "--name=next", **clock | date)
        for suffix in ("key", "crt"):
            (server.setup / f"next.{suffix}").rename(server.setup / f"node.{suffix}")

    install_certificate(86_400)
    serve = ("serve", "--setup", server.setup)
    assert "is not valid before" in command(*serve, "--probe", code=5).stderr
    with BackgroundCommand(tmp_path, *serve) as stopped:
        stopped.wait_until(lambda: "waiting for the clock" in stopped.stderr.read_text(), "the reason")
        stopped.process.terminate()
        assert stopped.process.wait(60) == 0

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")
        manager.settimeout(60)
        variable = f"NOTIFY_SOCKET=@{manager.getsockname()[1:].decode()}"
        with BackgroundCommand(tmp_path, *serve, prefix=["env", variable]):
            message = manager.recv(4096)
            assert message.startswith(b"EXTEND_TIMEOUT_USEC=") and b"node.crt is not valid before" in message
            install_certificate(2)
            assert any(manager.recv(4096).startswith(b"READY=1") for _ in range(120))
            server.operate("status")
