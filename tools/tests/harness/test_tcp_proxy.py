"""The proxy that the other tests rely on does exactly what they ask of it."""

import contextlib
import random
import socket
import threading

import pytest

from proxy_faults import Hold, RandomCuts
from tcp_proxy import Proxy

DATA = random.Random(1).randbytes(300_000)


@pytest.fixture
def connect():
    """Returns a function that puts a proxy with these faults between two sockets."""
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as stack:
        listener.settimeout(60)

        def connect(*faults, **link):
            proxy = stack.enter_context(Proxy(listener.getsockname()[1], *faults, **link))
            client = stack.enter_context(socket.create_connection(("127.0.0.1", proxy.port), timeout=60))
            server = stack.enter_context(listener.accept()[0])
            server.settimeout(60)
            return proxy, client, server

        yield connect


def send(end, data):
    def write():
        with contextlib.suppress(OSError):
            end.sendall(data)
            end.shutdown(socket.SHUT_WR)

    threading.Thread(target=write, daemon=True).start()


def received(end):
    data = b""
    with contextlib.suppress(ConnectionResetError):
        while block := end.recv(1 << 16):
            data += block
    return data


@pytest.mark.parametrize("replies", [False, True])
@pytest.mark.parametrize("ending", ["resume", "cut", "close"])
def test_a_hold_stops_at_its_byte_and_delivers_the_rest_only_on_resume(connect, replies, ending):
    hold = Hold(100_001, replies=replies)
    proxy, *ends = connect(hold)
    sender, receiver = reversed(ends) if replies else ends
    send(sender, DATA)
    hold.wait()
    assert hold.is_holding and proxy.carried == 100_001
    {"resume": hold.resume, "cut": hold.cut, "close": proxy.close}[ending]()
    assert received(receiver) == (DATA if ending == "resume" else DATA[:100_001])


def test_a_hold_finds_a_pattern_that_spans_two_blocks(connect):
    hold = Hold(at=b"needle")
    _, client, server = connect(hold)
    client.sendall(b"hay nee")
    assert server.recv(100) == b"hay nee"
    client.sendall(b"dle hay")
    hold.wait()
    hold.cut()
    assert received(server) == b""


@pytest.mark.parametrize("seed", range(4))
def test_cuts_end_after_their_limit(connect, seed):
    cuts = RandomCuts(seed, 1, 1000, 2000, 2000)
    for is_cut in (True, False):
        _, client, server = connect(cuts)
        send(client, DATA)
        data = received(server)
        assert DATA.startswith(data) and (len(data) <= 2000 if is_cut else data == DATA)
    assert cuts.count == 1


def test_a_delay_keeps_the_order_and_the_end_of_the_stream(connect):
    _, client, server = connect(delay=0.02, rate=10e6)
    send(client, DATA)
    assert received(server) == DATA
