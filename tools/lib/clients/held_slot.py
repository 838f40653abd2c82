"""A pull that takes one of a server's transfer slots and does not finish."""

from typing import Any

from raw_http2 import EMPTY_ROOT, SYNC, Peer, field, hello, message
from streamdiff_tools import observe


class HeldSlot(Peer):
    """Returns once the server has answered. The keyspace must not be empty."""

    def __init__(self, server: Any) -> None:
        super().__init__(server, timeout=60)
        self.server = server
        self.stream = self.open(SYNC, message(hello(2, root=EMPTY_ROOT)), end=False)
        while self.stream not in self.bodies and self.read():
            pass

    def stay_busy(self) -> None:
        """Sends an empty hint, so that the server does not end the pull as idle."""
        self.send(self.stream, message(field(11, b"")))
        self.settle()

    def waiting(self) -> int:
        """The number of transfers that wait for a slot."""
        self.stay_busy()
        return observe(self.server)["counters"]["transfers_waiting"]
