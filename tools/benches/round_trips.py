"""tools/bench round_trips: how many round trips a push waits for when one of a hundred entries has changed, all over.

usage: round_trips.py [--repeats N] [--rtt MS]

500 000 entries of NDJSON are in a server; 5000 of them, chosen at random, get new values. That push runs over a link
without delay and over one with it, in turns. The difference of the two times, in round trips, includes connecting and
TCP's slow start. At most the depth of the Merkle tree and three are wanted.
"""

import argparse
import json
import pathlib
import random
import statistics
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from lab import Lab, served, why_not
from streamdiff_tools import BINARY, main, require, scratch

ENTRIES = 500_000
# Of the tree of these keys: their digests decide it, so it is the same in every run.
DEPTH = 35


def write(path, changed):
    with open(path, "w") as out:
        for number in range(ENTRIES):
            value = ("new" if number in changed else "old") + f" {number * 2654435761 % 2**32:x}"
            out.write(json.dumps({"key": f"user/{number:09}", "value": value}) + "\n")


def push(work, old, new, rtt):
    """- Returns: seconds of the push of `new` to a server that has `old`."""
    with Lab("--rtt", f"{rtt}ms", "--rate", "1gbit") as lab, served(lab, work / "state") as (_, to):
        lab.right.run(BINARY, "push", old, *to, timeout=300)
        started = time.monotonic()
        report = json.loads(lab.left.run(BINARY, "push", new, *to, "--json", timeout=300))
        seconds = time.monotonic() - started
    require(report["entries_changed"] == ENTRIES // 100, f"entries changed: {report['entries_changed']}")
    return seconds


def bench():
    parser = argparse.ArgumentParser(prog="tools/bench round_trips")
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--rtt", type=int, default=80, help="milliseconds (80)")
    options = parser.parse_args()
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    trips = []
    with scratch() as work:
        work = pathlib.Path(work)
        old, new = work / "old.ndjson", work / "new.ndjson"
        write(old, set())
        write(new, set(random.Random(1).sample(range(ENTRIES), ENTRIES // 100)))
        for _ in range(options.repeats):
            near, far = (push(work, old, new, rtt) for rtt in (0, options.rtt))
            trips.append((far - near) * 1000 / options.rtt)
            print(f"{near:.2f} s without delay, {far:.2f} s at {options.rtt} ms: {trips[-1]:.1f} round trips", flush=True)
    median = statistics.median(trips)
    told = f"{median:.1f} round trips for a tree of depth {DEPTH}"
    require(median <= DEPTH + 3, f"{told}; wanted {DEPTH + 3}")
    return told


if __name__ == "__main__":
    main(bench)
