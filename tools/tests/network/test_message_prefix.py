"""No checksum covers the five bytes before a gRPC message, yet a transfer survives damage to them."""

import pytest

from streamdiff_tools import ndjson, run
from tcp_proxy import Fault, Proxy


class PrefixFlip(Fault):
    """Flips a bit of the byte at `offset` in the client's first DATA frame."""

    def __init__(self, offset):
        self.offset = offset
        self.has_flipped = False
        self.requests = {}

    def filter(self, stream, data):
        if stream.is_reply or self.has_flipped:
            return data
        sent = self.requests.setdefault(stream, bytearray())
        sent += data
        frame = 24  # after the preface
        while frame + 9 <= len(sent) and sent[frame + 3] != 0:
            frame += 9 + int.from_bytes(sent[frame : frame + 3], "big")
        if frame + 9 + self.offset < len(sent):
            sent[frame + 9 + self.offset] ^= 1 << 5
            self.has_flipped = True
        return bytes(sent[stream.offset :])


@pytest.mark.parametrize("offset", [0, 1], ids=["flag", "length"])
def test_a_push_is_repeated(server, tmp_path, offset):
    ndjson(tmp_path / "source", 100)
    flip = PrefixFlip(offset)
    with Proxy(server.address, flip) as proxy:
        run("push", tmp_path / "source", server=proxy)
        assert flip.has_flipped
    run("verify", tmp_path / "source", server=server)
