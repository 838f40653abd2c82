"""A TCP proxy that interrupts a transfer once, at a point that the test chooses."""

import contextlib
import socket
import threading
from typing import Self

from streamdiff_tools import require


class TrippingProxy:
    """Forwards to `target` until it trips: after `limit` bytes to the server, or at a reply that contains `reply`.

    It then holds that direction back until `resume` or `cut`. Later connections pass unhindered.
    """

    def __init__(self, target: str, limit: int | None = None, reply: bytes | None = None) -> None:
        host, port = target.rsplit(":", 1)
        self.target = (host, int(port))
        self.limit = limit
        self.reply = reply
        self.tripped = threading.Event()
        self.released = threading.Event()
        self.is_cut = False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.cut()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def wait(self) -> None:
        require(self.tripped.wait(90), "the transfer did not reach the point of its interruption")

    def resume(self) -> None:
        self.released.set()

    def cut(self) -> None:
        """Drops what was held back, and closes that connection."""
        self.is_cut = True
        self.released.set()

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(self.target) as server:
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
