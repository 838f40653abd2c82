"""Directory pushes that stop half way, for the tests of the unfinished-push mark."""

import contextlib
import random
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from streamdiff_tools import BINARY, require, status, wait_until

FILES = 24
FILE_BYTES = 64_000


def write_release(directory: Path, seed: int) -> Path:
    """Every release has the same names, and no content in common with another."""
    choice = random.Random(seed)
    directory.mkdir()
    for number in range(FILES):
        (directory / f"file-{number:02}").write_bytes(choice.randbytes(FILE_BYTES))
    return directory


def files_of(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def described(server: Any, name: str = "default") -> dict[str, Any]:
    """The keyspace in `status`; empty if it does not exist."""
    return next((each for each in status(server)["keyspaces"] if each["name"] == name), {})


def is_marked(server: Any, name: str = "default") -> bool:
    return bool(described(server, name)["unfinished_push"])


@contextlib.contextmanager
def started_push(
    source: Path, server: Any, *flags: str, binary: Path = BINARY, through: str | None = None
) -> Iterator[subprocess.Popen[str]]:
    """A push that has changed the default keyspace. Flags or a proxy must keep it from completing."""
    before = described(server).get("root")
    command = [str(binary), "push", str(source), *flags, "--server", through or server.address]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as push:
        try:
            wait_until(lambda: described(server).get("root") != before, 60, "the first operation", pause=0.02)
            require(push.poll() is None, "the push ended before it could be interrupted")
            yield push
        finally:
            push.kill()


def interrupt_push(source: Path, server: Any, how: signal.Signals = signal.SIGTERM, binary: Path = BINARY) -> None:
    with started_push(source, server, "--rate-max", "100KB", "--chunk-max", "16KiB", binary=binary) as push:
        push.send_signal(how)
        require(push.wait(60) != 0, "the push completed")


class HoldingProxy:
    """Passes the first `budget` bytes from clients to a server, and the rest after `release`.

    Bytes that are still held at the end of the block are dropped. A killed client may have sent its whole push already.
    """

    def __init__(self, server: Any, budget: int = FILES * FILE_BYTES * 3 // 4) -> None:
        self.port = server.port
        self.budget = budget
        self.is_holding = threading.Event()
        self.is_released = threading.Event()
        self.drops_held_bytes = False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self) -> "HoldingProxy":
        return self

    def __exit__(self, *_: object) -> None:
        self.drops_held_bytes = not self.is_released.is_set()
        self.release()
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def release(self) -> None:
        self.is_released.set()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                server = socket.create_connection(("127.0.0.1", self.port))
                threading.Thread(target=self._forward, args=(client, server, True), daemon=True).start()
                threading.Thread(target=self._forward, args=(server, client, False), daemon=True).start()

    def _forward(self, source: socket.socket, destination: socket.socket, is_limited: bool) -> None:
        with contextlib.suppress(OSError), source:
            while data := source.recv(16_384):
                self.budget -= len(data) if is_limited else 0
                if is_limited and self.budget < 0:
                    self.is_holding.set()
                    self.is_released.wait()
                    if self.drops_held_bytes:
                        break
                destination.sendall(data)
            destination.shutdown(socket.SHUT_WR)
