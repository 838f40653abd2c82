"""One timed copy across a link of its own, whichever program makes it."""

import contextlib
import os
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from host_models import HOSTS, INTERFACE
from lab import Lab
from process_usage import settle
from shipping import workspace
from streamdiff_tools import require

POLL_SECONDS = 0.01


class RateChange(NamedTuple):
    """Bytes trigger it. With a fixed time, the ratio of the two rates would multiply every delay at the start."""

    after_bytes: int
    megabits: int


class Link(NamedTuple):
    megabits: int
    rtt_milliseconds: int = 20
    change: RateChange | None = None
    # Endless loops for each processor, which compete with both ends during the copy.
    busy_loops: int = 0

    @property
    def title(self) -> str:
        if self.busy_loops:
            return f"{self.megabits:,}, busy hosts"
        return f"{self.megabits} to {self.change.megabits}" if self.change else f"{self.megabits:,}"


class Cost(NamedTuple):
    seconds: float
    # What the link has delivered in both directions, with packet headers.
    link_bytes: int


class Trial:
    """A lab and a work directory. `cost` is set at the end of the block `timed`."""

    cost: Cost

    def __init__(self, link: Link, lab: Lab, work: Path) -> None:
        self.link, self.lab, self.work = link, lab, work
        # The end of the trial stops these processes and closes these sockets.
        self.resources = contextlib.ExitStack()
        self.server_pids: list[int] = []

    @contextlib.contextmanager
    def timed(self) -> Iterator[None]:
        """Starts when the servers and the disk are idle."""
        settle(self.server_pids)
        before = self._delivered_bytes()
        with self._changing_link(), busy_processors(self.link.busy_loops):
            start = time.monotonic()
            yield
            seconds = time.monotonic() - start
        self.cost = Cost(seconds, self._delivered_bytes() - before)

    @contextlib.contextmanager
    def _changing_link(self) -> Iterator[None]:
        if not self.link.change:
            yield
            return
        ended = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            changing = pool.submit(self._change_link, self.link.change, ended)
            try:
                yield
            finally:
                ended.set()
        require(changing.result(), "the copy ended before its link changed")

    def _change_link(self, change: RateChange, ended: threading.Event) -> bool:
        """Polls the kernel's counters, because each `linklab stats` would start a process."""
        with self.lab.left.entered():
            due = interface_bytes() + change.after_bytes
            while interface_bytes() < due:
                if ended.wait(POLL_SECONDS):
                    return False
        self.lab.set("--rate", f"{change.megabits}mbit")
        return True

    def _delivered_bytes(self) -> int:
        stats = self.lab.stats()
        return int(stats["up"]["bytes_out"] + stats["down"]["bytes_out"])


@contextlib.contextmanager
def busy_processors(loops_for_each: int) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for _ in range(loops_for_each * len(os.sched_getaffinity(0))):
            loop = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            stack.callback(loop.kill)
        yield


def interface_bytes() -> int:
    """What the host of this thread has received from the link, and sent to it."""
    counters = Path("/proc/thread-self/net/dev").read_text().split(f"{INTERFACE}:")[1].split()
    return int(counters[0]) + int(counters[8])


@contextlib.contextmanager
def new_trial(link: Link) -> Iterator[Trial]:
    """The lab is new too, so that no kernel remembers the link from an earlier copy."""
    with workspace() as work, Lab("--rate", f"{link.megabits}mbit", "--rtt", f"{link.rtt_milliseconds}ms") as lab:
        HOSTS["package"].apply(lab)
        trial = Trial(link, lab, work)
        with trial.resources:
            yield trial
