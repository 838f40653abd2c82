"""The TCP proxy of all tests and benchmarks. `proxy_faults` has the common things that it does to connections."""

import contextlib
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self


class Fault:
    """Changes what a proxy does. The methods run on a connection's own threads, and may block."""

    def admits(self, connection: "Connection") -> bool:
        """Whether the proxy connects this client to the server."""
        return True

    def filter(self, stream: "Stream", data: bytes) -> bytes:
        """Returns what the proxy forwards in place of `data`."""
        return data

    def close(self) -> None:
        """The proxy has closed its connections. Lets blocked threads go."""


class Connection:
    """A client's connection to the proxy, and the proxy's connection to the server."""

    def __init__(self, number: int, client: socket.socket) -> None:
        self.number = number  # from 1
        self.client = client
        self.server = socket.socket()
        self.is_cut = False
        self.delay = 0.0  # seconds each way, which a fault may add to those of the proxy
        self._ports = [f"{address[1]:04X}" for address in (client.getpeername(), client.getsockname())]

    def cut(self, reset: bool = False) -> None:
        """Ends both connections. Bytes that a fault holds back are lost."""
        self.is_cut = True
        for end in (self.client, self.server):
            with contextlib.suppress(OSError):
                if reset:
                    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                # Without SHUT_WR no FIN precedes the reset, which the socket sends when its thread closes it.
                end.shutdown(socket.SHUT_RD if reset else socket.SHUT_RDWR)

    def owner(self, pids: Iterable[int]) -> int | None:
        """The process among `pids` that holds the client's end."""
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == self._ports}
        for pid in pids:
            for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
                with contextlib.suppress(OSError):
                    if str(descriptor.readlink()) in sockets:
                        return pid
        return None


class Stream:
    """One direction of a connection."""

    def __init__(self, proxy: "Proxy", connection: Connection, is_reply: bool) -> None:
        self.connection = connection
        self.is_reply = is_reply
        self.offset = 0  # of the block that the faults are looking at
        self._proxy = proxy
        ends = connection.client, connection.server
        self._source, self._destination = reversed(ends) if is_reply else ends
        self._delayed: ThreadPoolExecutor | None = None

    def send(self, data: bytes) -> None:
        """Forwards bytes at once. A fault calls it for the part of a block that precedes its effect."""
        if not data or self.connection.is_cut:
            return
        self._proxy.count(len(data))
        if self._proxy.rate:
            time.sleep(len(data) / self._proxy.rate)
        self._after_delay(lambda: self._destination.sendall(data))

    def run(self) -> None:
        try:
            while data := self._source.recv(16_384 if self._proxy.rate else 65_536):
                size = len(data)
                for fault in list(self._proxy.faults):
                    data = fault.filter(self, data) if data else data
                self.send(data)
                self.offset += size
                if self.connection.is_cut:
                    break
            if not self.connection.is_cut:
                self._after_delay(lambda: self._destination.shutdown(socket.SHUT_WR))
        except OSError:
            if not self.connection.is_cut:
                self._after_delay(self.connection.cut)
        finally:
            if self._delayed:
                self._delayed.shutdown()

    def _after_delay(self, action: Callable[[], None]) -> None:
        delay = self._proxy.delay + self.connection.delay
        if not delay and not self._delayed:
            return action()
        due = time.monotonic() + delay

        def act() -> None:
            time.sleep(max(0.0, due - time.monotonic()))
            try:
                action()
            except OSError:
                self.connection.cut()

        self._delayed = self._delayed or ThreadPoolExecutor(1)
        self._delayed.submit(act)


class Proxy:
    """Listens on loopback, and forwards to `target`: a loopback port, or HOST:PORT.

    A test may change `target`, `faults`, `delay` (seconds each way) and `rate` (bytes a second for each direction of a
    connection) at any time. A proxy has an `address`, so `run(..., server=proxy)` works.
    """

    def __init__(
        self,
        target: int | str,
        *faults: Fault,
        delay: float = 0,
        rate: float | None = None,
        listener: socket.socket | None = None,
    ) -> None:
        self.target = target
        self.faults = list(faults)
        self.delay = delay
        self.rate = rate
        self.connections = 0
        self.carried = 0  # bytes, both ways
        self._open: set[Connection] = set()
        self._is_closed = False
        self._lock = threading.Lock()
        self._listener = listener or socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        threading.Thread(target=self._accept, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def cut(self) -> None:
        """Ends the open connections."""
        with self._lock:
            for connection in self._open:
                connection.cut()

    def close(self) -> None:
        """Drops what the faults hold back: a killed client's last bytes must not reach the server."""
        with self._lock:
            self._is_closed = True
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()
        for fault in self.faults:
            fault.close()

    def count(self, size: int) -> None:
        with self._lock:
            self.carried += size

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client:
            with self._lock:
                if self._is_closed:
                    return
                connection = Connection(self.connections + 1, client)
                self.connections += 1
                self._open.add(connection)
            try:
                self._relay(connection)
            finally:
                with self._lock:
                    self._open.remove(connection)
                connection.server.close()

    def _relay(self, connection: Connection) -> None:
        if not all(fault.admits(connection) for fault in list(self.faults)) or connection.is_cut:
            return
        host, _, port = str(self.target).rpartition(":")
        connection.server.connect((host or "127.0.0.1", int(port)))
        for end in (connection.client, connection.server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        replies = threading.Thread(target=Stream(self, connection, is_reply=True).run, daemon=True)
        replies.start()
        Stream(self, connection, is_reply=False).run()
        replies.join()
