"""Runs each executable program in the folders of tools/tests as one test."""

import contextlib
import os
import signal
import subprocess
import sys

import pytest

from selection import FEWER_ROUNDS, TIMED, VARIANTS, programs
from verdicts import REPEATABLE_STATUS, DataVerdict, Unsettled

# Fewer rounds and fixed seeds, with every kind of fault. `tools/bench fire` runs the full sizes.
ARGUMENTS = {
    "bulk_memory": "--files 128 --lines 125000 --share 0.25",
    "catch_up": "--entries 5000 --kills 2 --small-disks",
    "chaos": "--rounds 6 --pause 0.03 --seed 1",
    "check_damage": "--flips 2",
    "damaged_member": "--members 2",
    "damaged_state": "--reads 60 --births 8 --small-disk",
    "exactly_once": "--cuts 10 --kills 2",
    "flipped_log": "--flips 6",
    "flipped_state": "--places 8",
    "flipped_wire": "--flips 4",
    "hostile_peers": "--skip silent_crowd",
    "idle_connections": "--connections 400",
    "kill9": "--kills 3 --entries 20000",
    "killed_pull": "--kills 3",
    "overlapping_pushes": "--rounds 3",
    "replayed_seeds": "--histories 15 --groups 3",
    "simulated_groups": "--first 1000 --seeds 16",
    "stalled_peers": "--entries 20000 --clients 8",
    "two_writers": "--rounds 3 --entries 15000",
}
# These measure time or peak memory from start to end.
ALONE = {"bulk_memory", "yields"}
# These kill servers or damage logs, so their logs have spare segments as by default.
PREFILLED = {"broken_disk", "chaos", "check_damage", "exactly_once", "flipped_log", "full_disk", "kill9"}
QUICK = {"bad_inputs", "cut_chunks", "exactly_once", "flipped_log", "python_client"}
# These start first, so that the other workers do not end up waiting for one.
LONGEST = ["lost_answers", "group_faults", "stalled_peers", "hostile_peers", "members", "group", "catch_up", "chaos"]
TIMEOUT = 540


def cases():
    for name in dict.fromkeys([*LONGEST, *programs()]):
        marks = [mark for mark, names in ((pytest.mark.alone, ALONE), (pytest.mark.quick, QUICK)) if name in names]
        yield pytest.param(name, marks=marks)


def stop(process):
    """Lets a running program clean up, then kills whatever is left in its process group."""
    process.send_signal(signal.SIGINT)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(30)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def run_program(name, arguments, capfd):
    command = [sys.executable, str(programs()[name]), *arguments.split()]
    # A shell's background job ignores SIGINT, and the programs that test signals must not inherit that.
    launcher = ["env", "--default-signal", *(["--unset=STREAMDIFF_LOG_PREFILL"] if name in PREFILLED else [])]
    process = subprocess.Popen([*launcher, *command], stdin=subprocess.DEVNULL, process_group=0)
    try:
        code = process.wait(TIMEOUT)
        if code:
            raise (Unsettled if code == REPEATABLE_STATUS else DataVerdict)(f"{' '.join(command)}: exit {code}")
    finally:
        stop(process)
    output = capfd.readouterr().out
    print(output, end="")
    if f"ok {name}: skipped\n" in output:
        pytest.skip(output)


@pytest.mark.parametrize("name", list(cases()))
def test_program(name, capfd):
    run_program(name, f"{ARGUMENTS.get(name, '')} {FEWER_ROUNDS.get(name, '')}", capfd)


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", [case for case in cases() if case.values[0] in FEWER_ROUNDS])
def test_more_rounds(name, capfd):
    run_program(name, ARGUMENTS.get(name, ""), capfd)


@pytest.mark.main_rows("kill9-0")
@pytest.mark.parametrize(("name", "number"), [(name, n) for name in VARIANTS for n in range(len(VARIANTS[name]))])
def test_variant(name, number, capfd):
    run_program(name, f"{ARGUMENTS[name]} {VARIANTS[name][number]}", capfd)


@pytest.mark.alone
@pytest.mark.main_rows("drain", "hostile_peers", "proxies")
@pytest.mark.parametrize("name", TIMED)
def test_timed_part(name, capfd):
    run_program(name, TIMED[name], capfd)
