"""The CPU time and system calls of processes, from /proc."""

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from idle_processes import is_idle
from streamdiff_tools import processor_seconds, require, wait_until

IDLE_SECONDS = 0.3
# One tick of the kernel's accounting, and a few heartbeats.
IDLE_CPU = 0.015
IDLE_BYTES = 1 << 16
SAMPLE_SECONDS = 0.01


class Usage(NamedTuple):
    """Bytes and calls are those of read(2), write(2) and their like, so they omit memory mappings."""

    cpu: float
    read: int = 0
    written: int = 0
    writes: int = 0

    def since(self, start: "Usage") -> "Usage":
        return Usage._make(now - before for now, before in zip(self, start, strict=True))


def usage(pid: int) -> Usage:
    """Also works for a process that has ended, until its parent reaps it."""
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return Usage(processor_seconds(pid), *(int(fields[name]) for name in ("rchar", "wchar", "syscw")))


def precise_cpu(pid: int) -> float:
    """The CPU seconds of a running process from its own clock, which is finer than the ticks in /proc."""
    return time.clock_gettime(~pid << 3 | 2)


def settle(pids: Sequence[int]) -> None:
    """Waits until the disk has all writes, and the processes are idle."""

    def are_idle() -> bool:
        before = [usage(pid) for pid in pids]
        os.sync()
        time.sleep(IDLE_SECONDS)
        used = [usage(pid).since(start) for pid, start in zip(pids, before, strict=True)]
        are_quiet = all(each.cpu < IDLE_CPU and each.read + each.written < IDLE_BYTES for each in used)
        return are_quiet and all(map(is_idle, pids))

    wait_until(are_idle, 300, f"the processes {pids} to become idle", pause=0)


@contextlib.contextmanager
def peak_memory(pids: Sequence[int]) -> Iterator[dict[int, int]]:
    """Yields the most resident bytes of each process during the block. It samples, because a process may end early."""
    peaks = dict.fromkeys(pids, 0)
    ended = threading.Event()
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")

    def sample() -> None:
        while not ended.wait(2 * SAMPLE_SECONDS):
            for pid in pids:
                if found := re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()):
                    peaks[pid] = int(found[1]) * 1024

    with ThreadPoolExecutor(1) as pool:
        sampler = pool.submit(sample)
        try:
            yield peaks
        finally:
            ended.set()
        sampler.result()


@contextlib.contextmanager
def cpu_during_thread(pid: int, name: str) -> Iterator[Future[float]]:
    """Samples the CPU seconds that a whole process uses while it has a new thread of this name.

    That includes the pools to which the thread hands work. The result is ready after the block.
    """
    tasks = Path(f"/proc/{pid}/task")
    earlier = set(os.listdir(tasks))
    ended = threading.Event()

    def has_name(task: str) -> bool:
        try:
            return (tasks / task / "comm").read_text().strip() == name
        except (FileNotFoundError, ProcessLookupError):
            return False

    def sample() -> float:
        total, before = 0.0, processor_seconds(pid)
        while not ended.wait(SAMPLE_SECONDS):
            now = processor_seconds(pid)
            if any(map(has_name, set(os.listdir(tasks)) - earlier)):
                total += now - before
            before = now
        return total

    with ThreadPoolExecutor(1) as pool:
        try:
            yield pool.submit(sample)
        finally:
            ended.set()


@contextlib.contextmanager
def profiled(pid: int, output: Path) -> Iterator[None]:
    """Records the call stacks of a process with `perf`."""
    with subprocess.Popen(["perf", "record", "--quiet", "-g", "-p", str(pid), "-o", output]) as perf:
        try:
            time.sleep(1)  # perf does not say when it has attached
            require(perf.poll() is None, f"perf record: exit {perf.returncode}")
            yield
        finally:
            perf.send_signal(signal.SIGINT)
