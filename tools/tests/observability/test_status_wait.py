"""`status --wait`."""

from background_command import BackgroundCommand
from certificates import Authority
from replica_group import Group
from streamdiff_tools import run
from tcp_proxy import Proxy


def test_it_waits_for_the_server_and_for_a_leader(tmp_path):
    group = Group(tmp_path)
    first, *others = group.replicas
    with Proxy(first.port) as proxy, BackgroundCommand(tmp_path, "status", "--wait", "--json", server=proxy) as waiting:
        waiting.wait_until(lambda: proxy.connections > 1, "a second attempt")
        with group:
            assert waiting.process.wait(90) == 0, waiting.stderr.read_text()
            [status] = waiting.lines()
            assert status["node_id"] == 1 and status["leader"] != 0
            survivor = group.followers()[0]
            for member in {first, *others} - {survivor}:
                member.kill()
            assert "not ready after 1s" in run("status", "--wait", "--timeout=1s", server=survivor, codes=(4,)).stderr


def test_a_refusal_ends_it_at_once(server, tmp_path):
    flags = Authority(tmp_path / "certs").client("admin").flags
    assert "does not use TLS" in run("status", "--wait", *flags, server=server, codes=(5,)).stderr
    assert "needs --wait" in run("status", "--timeout=1s", codes=(64,)).stderr
