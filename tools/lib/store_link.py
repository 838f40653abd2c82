"""A TCP proxy in front of a store, which a test can cut or delay."""

import contextlib
import socket
import threading
import time
from collections import Counter
from pathlib import Path


class StoreLink:
    """Forwards connections from `port` to a loopback port."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.is_cut = False
        self.barred: set[int] = set()
        # The number of connections that each barred process has tried.
        self.refusals: Counter[int] = Counter()
        # Seconds for which each request is held back.
        self.delay = 0.0
        self.sockets: set[socket.socket] = set()
        self.lock = threading.Lock()
        self.trap: Trap | None = None
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """Ends all connections, and new ones until `heal`."""
        with self.lock:
            self.is_cut = True
            for each in self.sockets:
                _shut(each)

    def heal(self) -> None:
        self.is_cut = False

    def bar(self, pids: set[int]) -> None:
        """Ends all connections, and from now on those of these processes."""
        self.barred = pids
        self.cut()
        self.heal()

    def close(self) -> None:
        self.cut()
        if self.trap:
            self.trap.released.set()
        _shut(self.listener)
        self.listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self.listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.target)) as store:
            with self.lock:
                barred = [pid for pid in self.barred if _has_connected(pid, client)]
                self.refusals.update(barred)
                if self.is_cut or barred:
                    return
                self.sockets |= {client, store}
            replies = threading.Thread(target=self._forward_replies, args=(store, client), daemon=True)
            for each in (client, store):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies.start()
            with contextlib.suppress(OSError):
                self._forward_requests(client, store, replies)
            _shut(store)
            replies.join()
            with self.lock:
                self.sockets -= {client, store}

    def _forward_requests(self, client: socket.socket, store: socket.socket, replies: threading.Thread) -> None:
        while data := client.recv(1 << 20):
            if self.delay:
                time.sleep(self.delay)
            trap = self.trap
            if not (trap and trap.catches(data)):
                store.sendall(data)
                continue
            if trap.disconnects:
                _shut(client)
            trap.released.wait()
            try:
                store.sendall(data)
                if trap.disconnects:
                    replies.join(2)
            finally:
                trap.delivered.set()

    @staticmethod
    def _forward_replies(store: socket.socket, client: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := store.recv(1 << 20):
                client.sendall(data)
        _shut(client)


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


def _has_connected(pid: int, accepted: socket.socket) -> bool:
    """Whether the process holds the other end of a loopback connection."""
    ports = [f"{address[1]:04X}" for address in (accepted.getpeername(), accepted.getsockname())]
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if str(descriptor.readlink()) in sockets:
                return True
    return False


def _shut(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
