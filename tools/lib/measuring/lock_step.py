"""Counts the round trips of a command without measuring time.

A relay holds all bytes until the command and its server have nothing left to do, then delivers them in one direction.
A slow machine only makes it wait longer. The TCP handshake is not counted.
"""

import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from idle_processes import thread_activity
from streamdiff_tools import BINARY, Server, require


@dataclass
class Result:
    round_trips: int
    stdout: str
    stderr: str


@dataclass
class _Connection:
    client: socket.socket
    server: socket.socket
    up: bytearray = field(default_factory=bytearray)
    down: bytearray = field(default_factory=bytearray)


def _drain(source: socket.socket, held: bytearray) -> bool:
    size = len(held)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 20, socket.MSG_DONTWAIT):
            held += data
    return len(held) > size


class _Relay:
    def __init__(self, server: Server, stack: contextlib.ExitStack) -> None:
        self.server = server
        self.stack = stack
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.setblocking(False)
        self.connections: list[_Connection] = []

    def _collect(self) -> bool:
        with contextlib.suppress(BlockingIOError):
            client = self.stack.enter_context(self.listener.accept()[0])
            server = self.stack.enter_context(socket.create_connection(("127.0.0.1", self.server.port)))
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.connections.append(_Connection(client, server))
            return True
        return any([_drain(each.client, each.up) | _drain(each.server, each.down) for each in self.connections])

    def wait_until_idle(self, command: subprocess.Popen[bytes], deadline: float) -> None:
        """Returns when no thread of either side has run between two samples, or the command has ended."""
        pids = [command.pid, self.server.pid]
        while command.poll() is None:
            require(time.monotonic() < deadline, "the command did not end")
            before = thread_activity(pids)
            # Sampling competes with the threads that it waits for.
            time.sleep(0.002 if before else 0.02)
            if not self._collect() and before is not None and before == thread_activity(pids):
                return


def _deliver(held: bytearray, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.sendall(held)
    held.clear()


class LockStep:
    """A client command whose bytes pass only during `run`. The end of the `with` block kills it."""

    def __init__(self, *arguments: object, server: Server, binary: Path = BINARY) -> None:
        self._stack = contextlib.ExitStack()
        self._relay = _Relay(server, self._stack)
        self._outputs = [self._stack.enter_context(tempfile.TemporaryFile()) for _ in range(2)]
        address = f"127.0.0.1:{self._relay.listener.getsockname()[1]}"
        words = [str(binary), *map(str, arguments), "--server", address]
        self.command = subprocess.Popen(words, stdout=self._outputs[0], stderr=self._outputs[1])
        self._stack.enter_context(self.command)
        self._stack.callback(self.command.kill)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def output(self) -> list[str]:
        """Standard output and standard error so far."""
        return [os.pread(each.fileno(), 1 << 24, 0).decode() for each in self._outputs]

    def run(self, until: Callable[[], object] = bool, alter: Callable[[bytearray], None] | None = None) -> int:
        """Returns the number of flights from the server until the command ends, or `until` holds while all is idle.

        `alter` may change each of those flights.
        """
        relay, command = self._relay, self.command
        deadline = time.monotonic() + 300
        flights = 0
        while command.poll() is None:
            relay.wait_until_idle(command, deadline)
            if until():
                break
            for connection in relay.connections:
                _deliver(connection.up, connection.server)
            relay.wait_until_idle(command, deadline)
            flights += command.poll() is None and any(each.down for each in relay.connections)
            for connection in relay.connections:
                if alter:
                    alter(connection.down)
                _deliver(connection.down, connection.client)
        return flights

    @property
    def is_quiet(self) -> bool:
        """Whether the relay holds no bytes."""
        return not any(each.up or each.down for each in self._relay.connections)


def run_in_lock_step(
    *arguments: object, server: Server, alter: Callable[[bytearray], None] | None = None, binary: Path = BINARY
) -> Result:
    """Runs a client command that must succeed. `alter` may change each flight of bytes from the server."""
    with LockStep(*arguments, server=server, binary=binary) as link:
        result = Result(link.run(alter=alter), *link.output)
        require(link.command.returncode == 0, f"{arguments}: exit {link.command.returncode}: {result.stderr}")
        return result
