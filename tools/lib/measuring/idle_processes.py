"""Tells a process that has nothing to do from one that gets no processor time.

Memory and counters stand still in both. Only the states of the threads differ.
"""

import time
from pathlib import Path

from streamdiff_tools import wait_until


def thread_activity(pids: list[int]) -> list[str] | None:
    """The context switches of all threads, or None if one of them runs or waits for a disk."""
    switches = []
    for pid in pids:
        for task in Path(f"/proc/{pid}/task").iterdir():
            try:
                lines = (task / "status").read_text().splitlines()
            except OSError:
                return None
            if not any(line.startswith(("State:\tS", "State:\tZ")) for line in lines):
                return None
            switches += [line for line in lines if "ctxt_switches" in line]
    return switches


def is_idle(pid: int) -> bool:
    """Whether all threads slept at one moment. A single sample could miss work that passes between two threads."""
    before = thread_activity([pid])
    if before is None:
        return False
    time.sleep(0.002)
    return before == thread_activity([pid])


def wait_until_idle(pid: int) -> None:
    """Returns when only new input or a timer can give the process more work."""
    wait_until(lambda: is_idle(pid), 120, f"process {pid} to become idle", pause=0.02)
