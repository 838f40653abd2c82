"""tools/bench simulate: what virtual time costs, and histories of one replica and of groups at full size.

usage: simulate.py [PART…] [--histories N] [--packs N] [--groups N] [--versions N] [--first N] [--runs N]

Fails when a put costs over 100 µs of CPU, a second of CPU covers fewer virtual seconds than wanted, or a run breaks a rule. Groups
run on all processors; what happened to them is summed up.

PART: speed, histories, versions, expiry, packs, groups; the default is all. `packs` has old versions in packs under power cuts,
collections and damage: in single states, and then in groups of mixed formats.
"""

import argparse
import collections
import concurrent.futures
import os
import pathlib
import re
import statistics
import subprocess
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from streamdiff_tools import BINARY, main, require

# Puts in a virtual second: virtual seconds wanted from a second of CPU.
WANTED = {1: 3000, 10: 800}
PARTS = ["speed", "histories", "versions", "expiry", "packs", "groups"]


def simulate(*arguments):
    command = [BINARY.parent / "simulate", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True)
    require(done.returncode == 0, f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def groups(first, count):
    """Runs the seeds in parts, and prints how often each thing happened."""
    part = 500
    parts = [(start, min(part, first + count - start)) for start in range(first, first + count, part)]
    events = collections.Counter()
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        runs = pool.map(lambda each: simulate("groups", "--first", each[0], "--seeds", each[1]), parts)
        speeds = []
        for (start, _), run in zip(parts, runs, strict=True):
            events.update({event: int(times) for times, event in re.findall(r"^(\d+) × (.*)$", run, re.MULTILINE)})
            speeds.append(run.splitlines()[-1])
            print(f"from {start} on: {speeds[-1]}", flush=True)
    for event, times in events.items():
        print(f"{times} × {event}")
    seconds = statistics.median(int(re.search(r"(\d+) virtual", speed)[1]) for speed in speeds)
    hourly = statistics.median(int(re.search(r"(\d+) seeds an hour", speed)[1]) for speed in speeds)
    return f"{count} groups: {seconds} virtual seconds in a second of CPU (aim 1000), {hourly} seeds an hour of CPU"


def workload(name: str, first: int, count: int, result: str) -> None:
    """Runs the seeds of a workload in parts, and prints how often each thing happened."""
    part = 250
    parts = [(start, min(part, first + count - start)) for start in range(first, first + count, part)]
    events: collections.Counter[str] = collections.Counter()
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for run in pool.map(lambda each: simulate(name, "--first", each[0], "--seeds", each[1]), parts):
            events.update({event: int(times) for times, event in re.findall(r"^(\d+) × (.*)$", run, re.MULTILINE)})
    for event, times in events.items():
        print(f"{times} × {event}")
    print(f"{count} {result}", flush=True)


def check_speed(options):
    for rate, wanted in WANTED.items():
        runs = [simulate("speed", "--writes", rate, "--seconds", 4000) for _ in range(options.runs)]
        seconds = statistics.median(int(re.search(r": (\d+) virtual", run)[1]) for run in runs)
        cost = statistics.median(int(re.search(r"(\d+) µs a put", run)[1]) for run in runs)
        print(f"{rate} puts a second: {seconds} virtual seconds in one of CPU (wanted {wanted}), {cost} µs a put")
        require(seconds >= wanted, f"{seconds} virtual seconds in a second of CPU; wanted {wanted}")
        require(rate == 1 or cost <= 100, f"{cost} µs of CPU a put; wanted 100")


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", default=PARTS)
    parser.add_argument("--histories", type=int, default=20_000)
    parser.add_argument("--packs", type=int, default=2000, help="further histories, whose log and state share packs")
    parser.add_argument("--groups", type=int, default=20_000, help="of 60 virtual seconds, with 3 and 5 replicas")
    parser.add_argument("--versions", type=int, default=2000, help="further groups, with atomic pushes and reverts")
    parser.add_argument("--expiry", type=int, default=1000, help="further groups, with keys that expire")
    parser.add_argument("--packed-states", type=int, default=2000, help="single states with old versions in packs")
    parser.add_argument("--packed-groups", type=int, default=500, help="groups with old versions in packs")
    parser.add_argument("--first", type=int, default=0, help="the first of them, to go on where an earlier run ended")
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    require(set(options.parts) <= set(PARTS), f"the parts are {', '.join(PARTS)}")
    if "speed" in options.parts:
        check_speed(options)
    if "histories" in options.parts:
        print(simulate("histories", "--seeds", options.histories))
        print("with packs:", simulate("histories", "--packs", "--seeds", options.packs))
    if "versions" in options.parts:
        workload("versions", options.first, options.versions, "groups with a versioned keyspace: readers saw only published versions")
    if "expiry" in options.parts:
        workload("expiry", options.first, options.expiry, "groups with skewed clocks: no key went before its last deadline")
    if "packs" in options.parts:
        workload("packed-versions", options.first, options.packed_states, "states had the entries and roots of one without packs")
        workload("packs", options.first, options.packed_groups, "groups with packs lost nothing, and their writes resumed")
    if "groups" in options.parts:
        print(groups(options.first, options.groups))


if __name__ == "__main__":
    main(law)
