"""Upgrades servers in place, while clients use them."""

import itertools
import os
import signal
from pathlib import Path

from streamdiff_tools import BINARY, Server, require, run, wait_until


def signal_upgrade(server: Server, outcome: str = "resumed serving") -> str:
    """Sends SIGUSR2 and waits until the server logs `outcome`. Returns what it has logged since the signal."""
    start = len(server.log_text())
    os.kill(server.pid, signal.SIGUSR2)

    def is_done() -> bool:
        require(server.process.poll() is None, f"the server ended during its upgrade: {server.messages()}")
        return outcome in server.log_text()[start:]

    wait_until(is_done, 90, f"{outcome!r} in the log", pause=0.02)
    return server.log_text()[start:]


class Writer:
    """An action that puts a new key with the command line, and reads it back."""

    def __init__(self, target: object, keyspace: str = "load", binary: Path = BINARY) -> None:
        self.run = lambda *arguments: run(*arguments, "--keyspace", keyspace, server=target, binary=binary).stdout
        self.keys = (f"key-{number:06}" for number in itertools.count())
        self.acknowledged: list[str] = []

    def __call__(self) -> None:
        key = next(self.keys)
        self.run("put", key, key)
        self.acknowledged.append(key)
        require(self.run("get", key) == key, f"get missed the put of {key}")

    def check(self) -> None:
        stored = self.run("scan")
        lost = [key for key in self.acknowledged if key not in stored]
        require(self.acknowledged and not lost, f"lost {lost} of {len(self.acknowledged)} acknowledged writes")
