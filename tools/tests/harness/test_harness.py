"""Test selection and port reservation."""

import socket

import pytest

from selection import products, sources
from streamdiff_tools import Server, run


@pytest.mark.parametrize(
    ("name", "expected"),
    [("kill9", ["streamdiff"]), ("chaos", ["simulate", "streamdiff"]), ("linklab_setup", ["linklab", "streamdiff"])],
)
def test_a_name_selects_only_the_products_it_runs(name, expected):
    assert products(sources(name)) == expected


def test_an_unknown_name_lists_the_choices():
    with pytest.raises(LookupError, match="kill9"):
        sources("kill10")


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
