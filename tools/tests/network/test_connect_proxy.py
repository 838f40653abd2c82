"""`https_proxy`, with tinyproxy. The client and the server each have a network namespace."""

import contextlib
import socket
import subprocess
import types

import pytest

from background_command import BackgroundCommand
from certificates import Authority
from isolated_network import IsolatedNetwork
from local_files import write_tree
from monitoring import HTTP_FLAGS, metrics
from streamdiff_tools import Server, run, wait_until
from tcp_proxy import Fault, Proxy

HOST = "192.0.2.1"
PASSWORD = "hunter2"


class Recording(Fault):
    seen = b""

    def filter(self, stream, data):
        self.seen += data
        return data


@pytest.fixture
def lab(tmp_path, outside, monkeypatch):
    authority = Authority(tmp_path / "certs")
    (tmp_path / "proxy.conf").write_text(f"Port 3128\nListen 127.0.0.1\nBasicAuth ci {PASSWORD}\nLogLevel Critical\n")

    def proxy_listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", 3128)) == 0

    with IsolatedNetwork() as inside, contextlib.ExitStack() as stack:
        inside.ip(f"address add {HOST}/32 dev lo")
        flags = ("--listen", f"{HOST}:7400", *authority.node(host=HOST).flags, "--tls=optional", "--insecure")
        server = inside(stack.enter_context, Server(tmp_path / "data", *flags))
        server.client_flags = authority.client("ci").flags
        tinyproxy = stack.enter_context(inside(subprocess.Popen, ["tinyproxy", "-d", "-c", tmp_path / "proxy.conf"]))
        stack.callback(tinyproxy.kill)
        inside(wait_until, proxy_listens, 60, "tinyproxy")
        recording = Recording()
        proxy = stack.enter_context(inside(Proxy, 3128, recording, listener=outside.listen()))
        monkeypatch.setenv("https_proxy", f"http://ci:{PASSWORD}@{proxy.address}/")
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        yield types.SimpleNamespace(inside=inside, server=server, proxy=proxy, recording=recording)


def test_tls_reaches_the_server_through_the_proxy_and_cleartext_only_on_request(lab, outside):
    outside(run, "put", "key", "a secret value", server=lab.server)
    assert f"CONNECT {HOST}:7400 ".encode() in lab.recording.seen and b"a secret value" not in lab.recording.seen
    before = lab.proxy.connections
    outside(run, "get", "key", "--server", HOST, codes=(5,))
    assert lab.proxy.connections == before
    assert "a secret value" in outside(run, "get", "key", "--server", HOST, "--insecure").stdout


def test_a_follower_remembers_that_the_direct_way_is_slow(lab, outside, tmp_path):
    outside.ip(f"address add {HOST}/32 dev lo")
    source, copy = tmp_path / "source", tmp_path / "copy"
    follow = ("pull", copy, "--follow", "--wait-for-keyspace", *lab.server.client_flags)
    order = []

    class Note(Fault):
        def __init__(self, way):
            self.way = way

        def admits(self, connection):
            order.append(self.way)
            return True

    lab.proxy.faults.append(Note("proxy"))
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        Proxy(silent.getsockname()[1], Note("direct"), listener=outside.listen(7400, HOST)),
        outside(BackgroundCommand, tmp_path, *follow, server=lab.server) as follower,
    ):
        for name, first in (("one", "direct"), ("two", "proxy")):
            lab.inside(run, "push", write_tree(source, {name: b""}), server=lab.server)
            follower.wait_until((copy / name).exists, name)
            assert order[0] == first
            order.clear()
            lab.proxy.cut()


def test_a_failure_names_both_ways_and_no_password(lab, outside, monkeypatch):
    for url, cause in (
        (f"http://ci:wrong{PASSWORD}@{lab.proxy.address}", "HTTP 40"),
        (f"ci:{PASSWORD}@127.0.0.1:1", "Connection refused"),
        (f"socks5://ci:{PASSWORD}@{lab.proxy.address}", "must have the form"),
        (f"http://ci:{PASSWORD}", "must have the form"),
    ):
        monkeypatch.setenv("https_proxy", url)
        said = outside(run, "status", server=lab.server, codes=(4,)).stderr
        assert "Network is unreachable" in said and cause in said and PASSWORD not in said
        lab.inside(run, "status", server=lab.server)


def test_loopback_exceptions_and_members_never_use_the_proxy(lab, outside, monkeypatch, tmp_path):
    outside(run, "status", "--server=localhost", codes=(4,))
    member = Server(
        tmp_path / "member", "--node-id=1", f"--peers=1=127.0.0.1:1,2={HOST}:7400", "--insecure", *HTTP_FLAGS
    )
    with contextlib.ExitStack() as stack:
        outside(stack.enter_context, member)
        outside(wait_until, lambda: metrics(member)["peer_connection_failures_total"] > 2, 60, "the member's attempts")
    monkeypatch.setenv("NO_PROXY", "example.com, 192.0.2.0/24")
    outside(run, "status", server=lab.server, codes=(4,))
    assert lab.proxy.connections == 0
