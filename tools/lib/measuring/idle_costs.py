"""What a process costs while it has nothing to do: CPU time, wakeups and changes of files."""

import contextlib
import os
import time
from pathlib import Path
from typing import NamedTuple

DAY = 86_400


class IdleCost(NamedTuple):
    writes_a_day: float
    cpu_seconds_a_day: float
    wakeups_a_second: float


def change_times(directory: Path) -> dict[Path, int]:
    """Any write or touch changes the result. It omits the content of deployed trees, which may be large."""
    times = {}
    for parent, directories, files in os.walk(directory):
        for name in directories + files:
            with contextlib.suppress(FileNotFoundError):
                times[Path(parent, name)] = Path(parent, name).lstat().st_ctime_ns
        directories[:] = [name for name in directories if name not in ("trees", "spare")]
    return times


def exact_cpu_seconds(pid: int) -> float:
    """Reads the clock that clock_getcpuclockid(3) names. /proc counts only hundredths."""
    return time.clock_gettime(~pid << 3 | 2)


def sleeps(pid: int) -> dict[str, int]:
    """How often each thread has gone to sleep."""
    counts = {}
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            status = (thread / "status").read_text()
            counts[thread.name] = int(status.split("\nvoluntary_ctxt_switches:")[1].split()[0])
    return counts


class IdleMeter:
    """Call `sample` every second: a thread that has been idle for five ends, and its counts go with it."""

    def __init__(self, pid: int, directory: Path) -> None:
        self.pid = pid
        self.directory = directory
        self.start = time.monotonic()
        self.cpu_before = exact_cpu_seconds(pid)
        self.sleeps = sleeps(pid)
        self.sleeps_before = sum(self.sleeps.values())
        self.times = change_times(directory)
        self.writes = 0

    def sample(self) -> None:
        self.sleeps |= sleeps(self.pid)
        times = change_times(self.directory)
        self.writes += len(times.items() - self.times.items())
        self.times = times

    def cost(self) -> IdleCost:
        seconds = time.monotonic() - self.start
        cpu = exact_cpu_seconds(self.pid) - self.cpu_before
        wakeups = sum(self.sleeps.values()) - self.sleeps_before
        return IdleCost(self.writes * DAY / seconds, cpu * DAY / seconds, wakeups / seconds)
