"""Test selection, port reservation and polling."""

import signal
import socket
import subprocess

import pytest

from idle_processes import is_idle, wait_until_idle
from selection import TOOLS, products, sources
from status_connection import StatusConnection
from streamdiff_tools import Server, freeze, observe, run, status
from tcp_proxy import Proxy


@pytest.mark.parametrize(
    ("name", "expected"),
    [("kill9", ["streamdiff"]), ("chaos", ["simulate", "streamdiff"]), ("linklab_setup", ["linklab", "streamdiff"])],
)
def test_a_name_selects_only_the_products_it_runs(name, expected):
    assert products(sources(name)) == expected


def test_an_unknown_name_lists_the_choices():
    with pytest.raises(LookupError, match="kill9"):
        sources("kill10")


def test_file_names_are_unique_across_folders():
    names = [path.name for top in ("tests", "lib") for path in TOOLS.glob(f"{top}/*/*.py")]
    assert names and not {name for name in names if names.count(name) > 1}


def test_polls_share_a_connection_and_agree_with_the_command(server):
    run("put", "key", "value", server=server)
    with Proxy(server.address) as proxy, StatusConnection(int(proxy.address.split(":")[1]), timeout=60) as connection:
        before, printed, after = connection.poll(), status(server), connection.poll()
        assert (after.role, after.leader) == (printed["role"], printed["leader"])
        assert 0 < before.applied <= printed["applied"] <= after.applied
        assert proxy.connections == 1
        server.kill()
        assert connection.poll() is None
        server.start()
        assert connection.poll()


def test_an_observation_starts_no_process_and_agrees_with_the_command(server, monkeypatch):
    run("put", "key", "value", server=server)
    printed = status(server)
    monkeypatch.setattr(subprocess, "run", None)
    observed = observe(server)
    assert observed["counters"].keys() == printed["counters"].keys()
    assert observed["counters"]["operations_applied"] == printed["counters"]["operations_applied"] > 0
    ((seen,), (listed,)) = observed["keyspaces"], printed["keyspaces"]
    assert seen["root"] and seen.items() <= listed.items()


def test_only_a_process_that_waits_for_input_is_idle():
    script = "read line; echo; while :; do :; done"
    with subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            wait_until_idle(process.pid)
            freeze(process.pid)
            process.stdin.close()
            assert not is_idle(process.pid)
            process.send_signal(signal.SIGCONT)
            process.stdout.readline()
            assert not is_idle(process.pid)
        finally:
            process.kill()


def test_a_stopped_server_keeps_its_port(server):
    server.kill()
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind(("127.0.0.1", server.port))
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", server.port))
    run("status", server=server.start())


def test_a_server_on_port_zero_reports_its_port(tmp_path):
    with Server(tmp_path / "data", "--listen", "127.0.0.1:0") as server:
        run("status", server=server)
