"""One fast machine beside a fleet at 20 kB/s, all on the same channel."""

import contextlib
import os
import random
import signal
import time
from pathlib import Path

from background_command import BackgroundCommand
from local_files import write_tree
from raw_http2 import EMPTY_ROOT
from slow_pulls import RATE, SlowPulls
from streamdiff_tools import BINARY, Server, freeze, keyspace, observe, require, run, status, wait_until
from tcp_proxy import Proxy

BASE_BYTES = 4_500_000  # too much for a short pull


class SlowFleet(contextlib.ExitStack):
    """`fast` is the program of the publisher and of the fast machine. Call `begin` first."""

    def __init__(self, work: Path, server: Server, fast: Path = BINARY) -> None:
        super().__init__()
        self.work = work
        self.server = server
        self.fast = fast
        self.link = self.enter_context(Proxy(server.address))
        self.slow_machines: dict[str, BackgroundCommand] = {}
        self.crowd: SlowPulls | None = None
        self._random = random.Random(1)
        self._crowd_size = 0
        self._crowd_root = EMPTY_ROOT
        self._crowd_scope = self.enter_context(contextlib.ExitStack())
        self._newest = 0
        self._live = 0

    def begin(self) -> None:
        self._publish(BASE_BYTES)
        self._machine = self._deploy("fast", self.server, self.fast)
        self._await("fast", self._machine)

    def add_slow(self, light: int, real: int, has_base: bool, binary: Path = BINARY) -> None:
        """Without a base, they begin their first copy. The light ones start again at each release."""
        self.link.rate = None if has_base else RATE
        for number in range(real):
            self.slow_machines[f"slow-{number}"] = self._deploy(f"slow-{number}", self.link, binary)
        self._crowd_size = light
        if has_base:
            self._crowd_root = bytes.fromhex(keyspace(self.server, "app")["root"])
            for name, machine in self.slow_machines.items():
                self._await(name, machine)
        else:
            self._await_transfers(real)
            self._restart_crowd()
            self._await_transfers(real + light)
        self.link.rate = RATE
        self.link.carried = 0

    def release(self, new_bytes: int | None) -> float:
        """Publishes so many new bytes, or rolls back for None. The fast machine asks after all light pulls.

        Returns the seconds that the command and the fast machine have taken.
        """
        freeze(self._machine.process.pid)
        start = time.monotonic()
        if new_bytes is None:
            self._live -= 1
            run("rollback", "app", f"--to=v{self._live}", "--no-wait", server=self.server, binary=self.fast, timeout=60)
        else:
            self._publish(new_bytes)
        command = time.monotonic() - start
        self._restart_crowd()
        start = time.monotonic()
        os.kill(self._machine.process.pid, signal.SIGCONT)
        self._await("fast", self._machine)
        seconds = command + time.monotonic() - start
        require(
            not self.crowd or self.crowd.unfinished == self._crowd_size, "a slow pull has ended before the fast one"
        )
        return seconds

    def finish(self, speeds_up: bool = True) -> int:
        """Waits for all slow machines, and returns the most bytes that a light one has received."""
        assert self.crowd
        if speeds_up:
            self.link.rate = None
            self.crowd.speed_up()
        received = self.crowd.finish()
        self.link.rate = None
        for name, machine in self.slow_machines.items():
            self._await(name, machine)
        return max(received)

    def _publish(self, new_bytes: int) -> None:
        self._newest += 1
        self._live = self._newest
        files = {"version": b"%d" % self._newest, f"data-{self._newest}": self._random.randbytes(new_bytes)}
        source = write_tree(self.work / "source", files)
        run("publish", source, "app", "--no-wait", server=self.server, binary=self.fast, timeout=60)

    def _restart_crowd(self) -> None:
        self._crowd_scope.close()
        if self._crowd_size:
            crowd = SlowPulls(self.server, self._crowd_size, "app", f"v{self._live}", self._crowd_root)
            self.crowd = self._crowd_scope.enter_context(crowd)

    def _deploy(self, name: str, server: Server | Proxy, binary: Path) -> BackgroundCommand:
        arguments = ("deploy", "app", self.work / name, "--name", name)
        return self.enter_context(BackgroundCommand(self.work, *arguments, server=server, binary=binary))

    def _await(self, name: str, machine: BackgroundCommand) -> None:
        file = self.work / name / "current/version"
        machine.wait_until(lambda: file.exists() and int(file.read_text()) == self._live, f"{name} to switch", 0.01)

    def _await_transfers(self, count: int) -> None:
        def transfers() -> int:
            seen = status(self.server)
            return len(seen["sessions"]) + seen["counters"]["transfers_waiting"]

        wait_until(lambda: transfers() >= count, 90, f"{count} slow downloads")


def check_slow_fleet(work: Path, has_base: bool, slow: Path = BINARY, fast: Path = BINARY) -> None:
    """An update, a hotfix and a rollback overtake more slow downloads than there are slots, and those then finish."""
    update = 3_000_000
    with Server(work / "data", "--max-transfers", "4") as server, SlowFleet(work, server, fast) as fleet:
        fleet.begin()
        fleet.add_slow(light=5, real=2, has_base=has_base, binary=slow)
        for new_bytes in (update, 100, None):
            fleet.release(new_bytes)
        queued = observe(server)["counters"]["transfers_queued"]
        require((queued == 0) == has_base, f"{queued} transfers have waited")
        needed = update + (0 if has_base else BASE_BYTES)
        require(needed <= fleet.finish() < 1.05 * needed, "a light pull has received the wrong amount")
        require(fleet.link.carried < 2 * 1.3 * needed, f"two machines took {fleet.link.carried} bytes for {needed}")
