"""Runs each executable program in this folder as one test."""

import contextlib
import os
import signal
import subprocess
import sys

import pytest

from selection import programs

# Fewer rounds and fixed seeds, with every kind of fault. `tools/bench fire` runs the full sizes.
ARGUMENTS = {
    "catch_up": "--entries 20000 --kills 2",
    "chaos": "--rounds 6 --seed 1",
    "flipped_log": "--flips 12",
    "flipped_state": "--places 16",
    "kill9": "--kills 3",
    "overlapping_pushes": "--rounds 5",
    "simulated_groups": "--first 1000 --seeds 48",
    "two_writers": "--rounds 3",
}
ALONE = {"bulk_memory", "drain", "hostile_peers", "linklab", "proxies", "yields"}
IDLE = {"lost_answers", "overlapping_pushes", "rate_max", "stalled_peers"}
IDLE |= {"careful_push", "damaged_state", "group_faults", "scrub", "source_faults"}
# These start first, so that one worker does not end up waiting for the other.
LONGEST = ["flipped_state", "catch_up", "check_damage", "members"]
TIMEOUT = 540


def cases():
    for name in dict.fromkeys([*LONGEST, *programs()]):
        marks = [mark for mark, names in ((pytest.mark.alone, ALONE), (pytest.mark.idle, IDLE)) if name in names]
        yield pytest.param(name, marks=marks)


def stop(process):
    """Lets a running program clean up, then kills whatever is left in its process group."""
    process.send_signal(signal.SIGINT)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(30)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


@pytest.mark.parametrize("name", list(cases()))
def test_program(name, capfd):
    command = [sys.executable, "-B", str(programs()[name]), *ARGUMENTS.get(name, "").split()]
    # A shell's background job ignores SIGINT, and the programs that test signals must not inherit that.
    process = subprocess.Popen(["env", "--default-signal", *command], stdin=subprocess.DEVNULL, process_group=0)
    try:
        if code := process.wait(TIMEOUT):
            pytest.fail(f"{' '.join(command)}: exit {code}", pytrace=False)
    finally:
        stop(process)
    output = capfd.readouterr().out
    print(output, end="")
    if f"ok {name}: skipped\n" in output:
        pytest.skip(output)
