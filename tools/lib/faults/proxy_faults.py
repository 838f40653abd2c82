"""What a `Proxy` can do to connections: hold them at a byte, cut them, or change their bytes."""

import contextlib
import random
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator

from streamdiff_tools import require
from tcp_proxy import Connection, Fault, Proxy, Stream


class Hold(Fault):
    """Catches a transfer halfway, whatever the speed of the machine.

    Requests pass, or replies with `replies`, until exactly `after` bytes have passed on all connections together, or up
    to the block that completes `at`. That direction of all connections then stands still until `resume` or `cut`.
    """

    def __init__(self, after: int | None = None, *, at: bytes | None = None, replies: bool = False) -> None:
        self._left = after
        self._pattern = at
        self._holds_replies = replies
        self._has_begun = False
        self._caught = threading.Event()
        self._released = threading.Event()
        self._held: list[Connection] = []
        self._recent: weakref.WeakKeyDictionary[Stream, bytes] = weakref.WeakKeyDictionary()
        self._lock = threading.Lock()

    @property
    def is_holding(self) -> bool:
        return self._caught.is_set() and not self._released.is_set()

    def wait(self) -> None:
        """Returns when the proxy has forwarded all that may pass. The receiver may not have handled it yet."""
        require(self._caught.wait(90), "the transfer did not reach the point at which the proxy holds it")

    def resume(self) -> None:
        """Forwards the held bytes, and all later ones."""
        self._released.set()

    def cut(self) -> None:
        """Ends the held connections, and drops their bytes. Later connections pass."""
        with self._lock:
            for connection in self._held:
                connection.cut()
            self._released.set()

    def close(self) -> None:
        self.cut()

    @contextlib.contextmanager
    def failover(self, first: Proxy, others: Iterable[str]) -> Iterator[str]:
        """A value for --server: `first`, then addresses that lead to `others` only once the transfer is caught.

        Given the real addresses, a client would bypass a proxy that takes more than 250 ms to connect.
        """
        with contextlib.ExitStack() as stack:
            gates = [stack.enter_context(Proxy(other, OnConnect(self._caught.wait))) for other in others]
            yield ",".join(proxy.address for proxy in (first, *gates))

    def filter(self, stream: Stream, data: bytes) -> bytes:
        with self._lock:
            if stream.is_reply != self._holds_replies or self._released.is_set():
                return data
            passing = 0 if self._has_begun else self._passing(stream, data)
            if passing == len(data):
                return data
            self._has_begun = True
            self._held.append(stream.connection)
        stream.send(data[:passing])
        self._caught.set()
        self._released.wait()
        return data[passing:]

    def _passing(self, stream: Stream, data: bytes) -> int:
        if self._pattern is not None:
            seen = self._recent.get(stream, b"") + data
            self._recent[stream] = seen[-len(self._pattern) :]
            return 0 if self._pattern in seen else len(data)
        passing = min(self._left or 0, len(data))
        self._left = (self._left or 0) - passing
        return passing


class RandomCuts(Fault):
    """Cuts connections until it has cut `limit` of them, half of them with a reset.

    A cut follows `least` to `most` bytes to the server, or `least` to `most_back` bytes from it, whichever is first.
    """

    def __init__(self, seed: int, limit: int, least: int, most: int, most_back: int) -> None:
        self.count = 0
        self._random = random.Random(seed)
        self._limit, self._least, self._most = limit, least, (most, most_back)
        self._plans: weakref.WeakKeyDictionary[Connection, tuple[list[int], bool]] = weakref.WeakKeyDictionary()
        self._lock = threading.Lock()

    def admits(self, connection: Connection) -> bool:
        with self._lock:
            if self.count < self._limit:
                offsets = [self._random.randint(self._least, most) for most in self._most]
                self._plans[connection] = offsets, self._random.random() < 0.5
        return True

    def filter(self, stream: Stream, data: bytes) -> bytes:
        with self._lock:
            plan = self._plans.get(stream.connection)
            if plan is None or stream.offset + len(data) < plan[0][stream.is_reply]:
                return data
            del self._plans[stream.connection]
            self.count += 1
        offsets, resets = plan
        stream.send(data[: offsets[stream.is_reply] - stream.offset])
        stream.connection.cut(reset=resets)
        return b""


class Rewrite(Fault):
    """Passes each block of the requests, or of the replies with `replies`, through `change`."""

    def __init__(self, change: Callable[[bytes], bytes], *, replies: bool = False) -> None:
        self._change = change
        self._changes_replies = replies

    def filter(self, stream: Stream, data: bytes) -> bytes:
        return self._change(data) if stream.is_reply == self._changes_replies else data


class OnConnect(Fault):
    """Calls `action` when a client has connected, before the server hears of it."""

    def __init__(self, action: Callable[[], object]) -> None:
        self._action = action

    def admits(self, connection: Connection) -> bool:
        self._action()
        return True
