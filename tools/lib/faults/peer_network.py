"""The network between the replicas of a group: proxies that hold back what one of them sends to another."""

import threading
import weakref

from tcp_proxy import Connection, Fault, Proxy, Stream


class PeerNetwork:
    """One proxy before each replica. `cut` and `heal` may be called at any time, from any thread.

    A `Group` closes its network when it ends.
    """

    def __init__(self, delay: float = 0, rate: float | None = None) -> None:
        self.cuts: set[tuple[int, int]] = set()
        self.held: set[tuple[int | None, int | None]] = set()  # the cuts that have held back traffic since `heal`
        self.pids: dict[int, int] = {}  # of the replicas, by number
        self.proxies: dict[int, Proxy] = {}  # by the number of the replica behind it
        self.lock = threading.Condition()
        self._delay, self._rate = delay, rate

    @property
    def carried(self) -> int:
        """Bytes, both ways."""
        return sum(proxy.carried for proxy in self.proxies.values())

    def proxy(self, number: int, port: int) -> int:
        """Returns the port at which the others reach replica `number`."""
        self.proxies[number] = Proxy(port, _Partition(self, number), delay=self._delay, rate=self._rate)
        return self.proxies[number].port

    def set_delay(self, seconds: float) -> None:
        for proxy in self.proxies.values():
            proxy.delay = seconds

    def cut(self, sender: int, receiver: int) -> None:
        with self.lock:
            self.cuts.add((sender, receiver))

    def isolate(self, number: int) -> None:
        with self.lock:
            for other in self.pids.keys() - {number}:
                self.cuts |= {(number, other), (other, number)}

    def heal(self) -> None:
        with self.lock:
            self.cuts, self.held = set(), set()
            self.lock.notify_all()

    def close(self) -> None:
        for proxy in self.proxies.values():
            proxy.close()
        self.heal()

    def alter(self, data: bytes) -> bytes:
        """Returns the bytes to forward. A subclass may damage them."""
        return data


class _Partition(Fault):
    """Applies a network's cuts to the connections to one replica."""

    def __init__(self, network: PeerNetwork, number: int) -> None:
        self._network = network
        self._number = number
        self._callers: weakref.WeakKeyDictionary[Connection, int] = weakref.WeakKeyDictionary()

    def admits(self, connection: Connection) -> bool:
        self._wait(connection, is_reply=False)
        self._wait(connection, is_reply=True)
        return True

    def filter(self, stream: Stream, data: bytes) -> bytes:
        self._wait(stream.connection, stream.is_reply)
        return self._network.alter(data)

    def _wait(self, connection: Connection, is_reply: bool) -> None:
        network = self._network
        if not network.cuts:
            return
        caller = self._caller(connection)
        direction = (self._number, caller) if is_reply else (caller, self._number)
        with network.lock:
            while direction in network.cuts:
                network.held.add(direction)
                network.lock.wait()

    def _caller(self, connection: Connection) -> int | None:
        """Looked up at the first cut, because a replica connects before its process id is in `pids`."""
        if connection not in self._callers:
            numbers = {pid: number for number, pid in list(self._network.pids.items())}
            if owner := connection.owner(numbers):
                self._callers[connection] = numbers[owner]
        return self._callers.get(connection)
