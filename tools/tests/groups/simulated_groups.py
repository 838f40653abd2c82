#!/usr/bin/env python3
"""Groups of three and five replicas on virtual time, with all faults: 200 seeds that nobody has run before, and those that once
found something. Whatever befalls a group, nothing acknowledged is lost, and clients cannot tell it from one replica.

STREAMDIFF_SEED=N runs the 200 seeds from N on, as a failure prints them.

usage: simulated_groups.py [--first N] [--seeds N]
"""

import argparse
import os
import pathlib
import random
import subprocess
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from streamdiff_tools import BINARY, main, require_data

SEEDS = 200
# Each has shown a fault, of the replica or of the simulation itself.
FOUND = [108, 152, 5002, 5092, 10051, 10054, 10605, 20138, 3000023, 3000936, 4000462, 4001911, 11000766]


def groups(first, seeds):
    command = [str(BINARY.parent / "simulate"), "groups", "--first", str(first), "--seeds", str(seeds)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=800)
    require_data(done.returncode == 0, f"{' '.join(command)}: {done.stdout}{done.stderr}")
    return done.stdout.splitlines()[-1]


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--first", type=int, default=random.randrange(1 << 40))
    parser.add_argument("--seeds", type=int, default=SEEDS)
    options = parser.parse_args()
    for seed in FOUND:
        groups(seed, 1)
    first = int(os.environ.get("STREAMDIFF_SEED") or options.first)
    print(f"seeds from {first} on", flush=True)
    return f"seeds from {first} on: {groups(first, options.seeds)}"


if __name__ == "__main__":
    main(law)
