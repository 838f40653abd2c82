"""No checksum covers the five bytes before a gRPC message, yet a transfer survives damage to them."""

import contextlib

import pytest

from flipped_wire import Proxy
from streamdiff_tools import ndjson, run


class PrefixProxy(Proxy):
    """Counts `offset` from the start of the client's first DATA frame."""

    def forward(self, source, destination, harm):
        if not harm:
            super().forward(source, destination, harm)
            return
        with contextlib.suppress(OSError), source.makefile("rb") as frames:
            destination.sendall(frames.read(24))  # the preface
            while head := frames.read(9):
                payload = bytearray(frames.read(int.from_bytes(head[:3], "big")))
                if head[3] == 0 and not self.flipped:
                    payload[self.offset] ^= 1 << self.bit
                    self.flipped = True
                destination.sendall(head + payload)


@pytest.mark.parametrize("offset", [0, 1], ids=["flag", "length"])
def test_a_push_is_repeated(server, tmp_path, offset):
    ndjson(tmp_path / "source", 100)
    with contextlib.closing(PrefixProxy(server.address, offset, bit=5)) as proxy:
        run("push", tmp_path / "source", server=proxy)
        assert proxy.flipped
    run("verify", tmp_path / "source", server=server)
