"""A TCP proxy that interrupts a transfer once, at a point that the test chooses."""

import contextlib
import socket
import threading
from collections.abc import Iterable
from typing import Self

from streamdiff_tools import require


class TrippingProxy:
    """Forwards to `target` until it trips: after `limit` bytes to the server, or at a reply that contains `reply`.

    It then holds that direction back until `resume` or `cut`. Later connections pass unhindered.
    """

    def __init__(self, target: str, limit: int | None = None, reply: bytes | None = None) -> None:
        self.limit = limit
        self.reply = reply
        self.tripped = threading.Event()
        self.released = threading.Event()
        self.is_cut = False
        self.listeners: list[socket.socket] = []
        self.address = self._listen(target, waits_for_trip=False)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cut()
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def followed_by(self, others: Iterable[str]) -> str:
        """A value for --server: this proxy, then addresses that lead to `others` only after it has tripped.

        Given the real addresses, a client would bypass a proxy that takes more than 250 ms to connect.
        """
        return ",".join([self.address, *(self._listen(other, waits_for_trip=True) for other in others)])

    def wait(self) -> None:
        require(self.tripped.wait(90), "the transfer did not reach the point of its interruption")

    def resume(self) -> None:
        self.released.set()

    def cut(self) -> None:
        """Drops what was held back, and closes that connection."""
        self.is_cut = True
        self.released.set()

    def _listen(self, target: str, waits_for_trip: bool) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        self.listeners.append(listener)
        threading.Thread(target=self._accept, args=(listener, target, waits_for_trip), daemon=True).start()
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def _accept(self, listener: socket.socket, target: str, waits_for_trip: bool) -> None:
        if waits_for_trip:
            self.tripped.wait()
        while True:
            try:
                client, _ = listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client, target), daemon=True).start()

    def _serve(self, client: socket.socket, target: str) -> None:
        host, port = target.rsplit(":", 1)
        with client, contextlib.suppress(OSError), socket.create_connection((host, int(port))) as server:
            replies = threading.Thread(target=self._forward, args=(server, client, True), daemon=True)
            replies.start()
            self._forward(client, server, False)
            replies.join()

    def _forward(self, source: socket.socket, destination: socket.socket, is_reply: bool) -> None:
        carried = 0
        recent = b""
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                carried += len(data)
                recent = recent[-64:] + data
                if is_reply:
                    trips = self.reply is not None and self.reply in recent
                else:
                    trips = self.limit is not None and carried > self.limit
                if trips and not self.tripped.is_set():
                    self.tripped.set()
                    self.released.wait()
                    if self.is_cut:
                        break
                destination.sendall(data)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)
