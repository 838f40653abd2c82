"""Groups of replicas for scripts: real processes on loopback, each with a data directory of its own."""

import contextlib
import json
import pathlib
import subprocess
import time
from typing import Any

from status_connection import StatusConnection
from streamdiff_tools import (
    BINARY,
    DataVerdict,
    Failure,
    Server,
    TimedOut,
    free_port,
    observe_directly,
    require,
    wait_until,
)


class Group:
    """Replicas 1 to N. `address` names all of them, as a client's --server does.

    `network` stands between them if it is given: a `PeerNetwork`.

    The long `election` timeout keeps a busy machine from causing elections. None leaves the product's default, for
    benchmarks, demos and tests of elections.
    """

    client_flags: tuple[str, ...] = ()
    network = None
    election_pause = 0.05

    def __init__(self, directory, count=3, arguments=(), network=None, ports=None, election="2s"):
        ports = ports or [free_port() for _ in range(count)]
        known = [network.proxy(number, port) for number, port in enumerate(ports, 1)] if network else ports
        self.peers = ",".join(f"{number}=127.0.0.1:{port}" for number, port in enumerate(known, 1))
        self.address = ",".join(f"127.0.0.1:{port}" for port in ports)
        self.network = network
        self.replicas = []
        # A long election takes seconds, and with TLS each poll starts a process for each replica.
        self.election_pause = 0.5 if election else 0.05
        arguments = [*(["--election", election] if election else []), *arguments]
        for number, port in enumerate(ports, 1):
            flags = ["--node-id", str(number), "--peers", self.peers, *arguments]
            replica = Server(pathlib.Path(directory) / f"node-{number}", *flags)
            replica.port, replica.number = port, number
            self.replicas.append(replica)

    def __enter__(self):
        for replica in self.replicas:
            replica.start()
        return self

    def __exit__(self, *_):
        for replica in self.replicas:
            if replica.process and replica.process.poll() is None:
                replica.kill()
        if self.network:
            self.network.close()

    def status(self, replica):
        """What one replica says of itself; None if it does not answer."""
        command = [BINARY, "status", "--json", "--server", replica.address, *self.client_flags]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def observe(self, replica: Server) -> Any:
        """Like `status`, with the fields of `StatusConnection.observe`. It usually starts no process."""
        return (None if self.client_flags else observe_directly(replica)) or self.status(replica)

    @contextlib.contextmanager
    def _polling(self):
        """Yields a function that returns a replica's `RaftStatus`, or None where only `status` can tell.

        A wait starts the program only for what these polls cannot tell.
        """
        with contextlib.ExitStack() as stack:
            connections = {
                replica: stack.enter_context(StatusConnection(replica.port))
                for replica in self.replicas
                if not self.client_flags and replica.address == f"127.0.0.1:{replica.port}"
            }
            yield lambda replica: connections[replica].poll() if replica in connections else None

    def leader(self, seconds=60):
        """The replica that leads now."""
        end = time.monotonic() + seconds
        with self._polling() as poll:
            while time.monotonic() < end:
                for replica in self.replicas:
                    if replica.process and replica.process.poll() is None:
                        polled = poll(replica)
                        if (polled.role if polled else (self.status(replica) or {}).get("role")) == "leader":
                            return replica
                time.sleep(self.election_pause)
        raise Failure(f"no leader within {seconds} s: " + "".join(replica.messages() for replica in self.replicas))

    def followers(self) -> list[Server]:
        """The members other than the one that leads now."""
        leader = self.leader()
        return [replica for replica in self.replicas if replica is not leader]

    def rejoin(self, replica, seconds=30):
        """Starts a replica again, and waits until it hears its leader: then the others have told it what they know."""
        replica.start()

        def has_leader():
            polled = poll(replica)
            return polled.leader if polled else (self.status(replica) or {"leader": 0})["leader"]

        with self._polling() as poll:
            wait_until(has_leader, seconds, f"a leader of node {replica.number}")

    def agreed(self, seconds=30):
        """Waits until all replicas have the same roots at the same index, and returns the keyspaces."""
        end = time.monotonic() + seconds
        with self._polling() as poll:
            while len({each.applied for each in map(poll, self.replicas) if each}) > 1 and time.monotonic() < end:
                time.sleep(0.05)
        while True:
            statuses, is_level = [self.observe(replica) for replica in self.replicas], False
            if all(statuses):
                states = [(status["applied"], [(k["name"], k["root"]) for k in status["keyspaces"]]) for status in statuses]
                if all(state == states[0] for state in states):
                    return statuses[0]["keyspaces"]
                is_level = len({applied for applied, _ in states}) == 1
            if time.monotonic() > end:
                raise (DataVerdict if is_level else TimedOut)(f"the replicas do not agree: {statuses}")
            time.sleep(0.1)


def refused(server, *words, code=5):
    """Starts a replica that has to stop by itself, with this exit code and a message that has the words."""
    try:
        server.start()
        server.process.wait(60)
    except Failure:
        pass
    found, text = server.process.returncode, server.messages()
    server.kill()
    require(found == code, f"exit {found}, not {code}: {text}")
    for word in words:
        require(word in text, f"{word!r} is not in: {text}")
