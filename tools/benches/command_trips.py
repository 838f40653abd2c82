"""tools/bench command_trips [--rtt MS] [--repeats N]: the round trips of a small update with TLS, connection included.

Each command runs over a link without delay and over one with it. The difference of the two times is its round trips.
A machine's time runs from the move of its tag to its switch.

With --scattered, it measures a push in cleartext that compares 500,000 entries, of which a random 1 % have changed.
"""

import argparse
import contextlib
import json
import os
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from certificates import Authority
from lab import Lab, served, why_not
from small_update import write_release
from streamdiff_tools import BINARY, main, require, scratch, wait_until

TARGETS = {"`push --atomic`": 7, "with `--base`": 4, "`deploy --once`": 6, "a machine's switch": 3}
SCATTERED_ENTRIES = 500_000
SCATTERED_ROW = "`push` of scattered changes"
# The digests of the keys decide the depth of their Merkle tree, so it is the same in every run.
SCATTERED_DEPTH = 35
TARGETS[SCATTERED_ROW] = SCATTERED_DEPTH + 3
# The two runs also differ by the noise of their processor time.
TOLERANCE = 0.3


def timed(action: Callable[..., object], *arguments: object) -> float:
    start = time.monotonic()
    action(*arguments)
    return time.monotonic() - start


def start(stack: contextlib.ExitStack, command: list[str]) -> subprocess.Popen[str]:
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def first_line(process: subprocess.Popen[str]) -> str:
    line = process.stdout.readline() if process.stdout else ""
    require(line, f"{process.args!r} has ended")
    return line


def measure(work: Path, rtt: int) -> dict[str, float]:
    """The seconds of each row."""
    releases = [write_release(work, number) for number in range(5)]
    # A push would otherwise find the former release by itself.
    os.environ["STREAMDIFF_CACHE_DIR"] = ""
    with Lab("--rtt", f"{rtt}ms", "--rate", "100mbit") as lab, contextlib.ExitStack() as stack:
        near, far = lab.right, lab.left
        authority = Authority(work / "certificates")
        serve = (BINARY, "serve", "--data-dir", work / "state", "--listen", f"{near.address}:7400")
        first_line(start(stack, near.command(*serve, *authority.node(host=near.address).flags)))
        server = ("--server", f"{near.address}:7400", *authority.client("builder").flags)
        push = (BINARY, "push", "--atomic", *server)
        deploy = (BINARY, "deploy", "default", work / "machine", *server)
        near.run(*push, releases[0], "--tag=stable")
        near.run(*deploy, "--once")
        seconds = {
            "`push --atomic`": timed(far.run, *push, releases[1]),
            "with `--base`": timed(far.run, *push, releases[2], "--base", releases[1]),
        }
        near.run(BINARY, "version", "tag", "v3", "stable", "--move", *server)
        seconds["`deploy --once`"] = timed(far.run, *deploy, "--once")
        near.run(*push, releases[3])
        first_line(start(stack, far.command(*deploy)))
        # The follower reports its first round, and prepares its next tree.
        time.sleep(2)
        link = work / "machine/current"
        before = link.readlink()
        near.run(BINARY, "version", "tag", "v4", "stable", "--move", *server)
        seconds["a machine's switch"] = timed(wait_until, lambda: link.readlink() != before, 60, "the switch", 0.002)
        seconds["`publish --no-wait`"] = timed(far.run, BINARY, "publish", releases[4], "default", "--no-wait", *server)
    return seconds


def write_entries(path: Path, changed: set[int]) -> Path:
    with path.open("w") as out:
        for number in range(SCATTERED_ENTRIES):
            age = "new" if number in changed else "old"
            print(json.dumps({"key": f"user/{number:09}", "value": f"{age} {number * 2654435761 % 2**32:x}"}), file=out)
    return path


def measure_scattered(work: Path, rtt: int) -> dict[str, float]:
    changed = set(random.Random(1).sample(range(SCATTERED_ENTRIES), SCATTERED_ENTRIES // 100))
    old = write_entries(work / "old.ndjson", set())
    new = write_entries(work / "new.ndjson", changed)
    with Lab("--rtt", f"{rtt}ms", "--rate", "1gbit") as lab, served(lab, work / "state") as (_, server):
        lab.right.run(BINARY, "push", old, *server, timeout=300)
        started = time.monotonic()
        summary = json.loads(lab.left.run(BINARY, "push", new, *server, "--json", timeout=300))
        seconds = time.monotonic() - started
    require(summary["entries_changed"] == len(changed), f"entries changed: {summary['entries_changed']}")
    return {SCATTERED_ROW: seconds}


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench command_trips")
    parser.add_argument("--rtt", type=int, default=300, help="milliseconds (300)")
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--scattered", action="store_true", help="measure a comparison of 500,000 entries instead")
    options = parser.parse_args()
    measure_rows = measure_scattered if options.scattered else measure
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    runs: dict[int, list[dict[str, float]]] = {0: [], options.rtt: []}
    for _ in range(options.repeats):
        for rtt, results in runs.items():
            with scratch() as work:
                results.append(measure_rows(Path(work), rtt))
    near, far = ({row: statistics.median(run[row] for run in each) for row in each[0]} for each in runs.values())
    print(f"| | round trips | target | seconds at {options.rtt} ms |\n|---|---|---|---|")
    missed = []
    for row, seconds in far.items():
        trips = (seconds - near[row]) * 1000 / options.rtt
        print(f"| {row} | {trips:.1f} | {TARGETS.get(row, '')} | {seconds:.2f} |")
        missed += [row] * (row in TARGETS and trips > TARGETS[row] + TOLERANCE)
    require(not missed, f"over the target: {', '.join(missed)}")


if __name__ == "__main__":
    main(bench)
