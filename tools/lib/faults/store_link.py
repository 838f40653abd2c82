"""The link to a store, which a test can cut or delay."""

import socket
import threading
import time
from collections import Counter
from contextlib import suppress

from tcp_proxy import Connection, Fault, Proxy, Stream


class Trap:
    """Holds back the first request that contains `pattern`. With `disconnects`, its sender loses the connection."""

    def __init__(self, pattern: bytes, disconnects: bool) -> None:
        self.pattern = pattern
        self.disconnects = disconnects
        self.caught = threading.Event()
        self.released = threading.Event()
        self.delivered = threading.Event()
        self.once = threading.Lock()

    def catches(self, data: bytes) -> bool:
        if self.pattern not in data or not self.once.acquire(blocking=False):
            return False
        self.caught.set()
        return True


class StoreLink(Fault):
    """Forwards connections from `port` to a loopback port, through `proxy`."""

    def __init__(self, target: int) -> None:
        self.is_cut = False
        self.barred: set[int] = set()
        # The number of connections that each barred process has tried.
        self.refusals: Counter[int] = Counter()
        # Seconds for which each request is held back.
        self.delay = 0.0
        self.trap: Trap | None = None
        # For each connection whose client a trap has disconnected: set when the store replies.
        self._answered: dict[Connection, threading.Event] = {}
        self._trapped: set[Connection] = set()
        self.proxy = Proxy(target, self)
        self.port = self.proxy.port

    def cut(self) -> None:
        """Ends all connections, and new ones until `heal`."""
        self.is_cut = True
        self.proxy.cut()

    def heal(self) -> None:
        self.is_cut = False

    def bar(self, pids: set[int]) -> None:
        """Ends all connections, and from now on those of these processes."""
        self.barred = pids
        self.proxy.cut()

    def close(self) -> None:
        if self.trap:
            self.trap.released.set()

    def admits(self, connection: Connection) -> bool:
        if self.barred and (owner := connection.owner(self.barred)):
            self.refusals[owner] += 1
            return False
        return not self.is_cut

    def filter(self, stream: Stream, data: bytes) -> bytes:
        if stream.is_reply:
            if answered := self._answered.get(stream.connection):
                answered.set()
                return b""
            if stream.connection in self._trapped:
                # A reply to a client that has died must not end the connection before the held request is delivered.
                with suppress(OSError):
                    stream.send(data)
                return b""
            return data
        if self.delay:
            time.sleep(self.delay)
        trap = self.trap
        if not (trap and trap.catches(data)):
            return data
        self._trapped.add(stream.connection)
        if trap.disconnects:
            self._answered[stream.connection] = threading.Event()
            with suppress(OSError):
                stream.connection.client.shutdown(socket.SHUT_RDWR)
        trap.released.wait()
        try:
            if answered := self._answered.get(stream.connection):
                answered.clear()
            stream.send(data)
            if answered:
                # Until the store has replied, it may still apply the request.
                while not stream.connection.is_cut and not answered.wait(0.1):
                    pass
        finally:
            self._trapped.discard(stream.connection)
            trap.delivered.set()
        return b""
