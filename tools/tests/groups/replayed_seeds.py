#!/usr/bin/env python3
"""A seed of the simulator replays byte for byte in another process: every disk call, every event and its virtual time.

usage: replayed_seeds.py [--histories N] [--groups N]
"""

import argparse
import pathlib
import subprocess
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from streamdiff_tools import BINARY, main, require, require_data


def digests(kind, first, seeds, flags):
    """The digest of each seed."""
    command = [BINARY.parent / "simulate", kind, "--first", str(first), "--seeds", str(seeds), "--each", *flags]
    lines = subprocess.run(command, capture_output=True, text=True, check=True, timeout=600).stdout.splitlines()
    return [line.split(": ")[1] for line in lines if line.startswith("seed ")]


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--histories", type=int, default=60)
    parser.add_argument("--groups", type=int, default=12)
    options = parser.parse_args()
    # What is simulated: how many seeds, and flags.
    runs = {"histories": (options.histories, []), "groups": (options.groups, ["--seconds", "30"])}
    for kind, (seeds, flags) in runs.items():
        once, again, others = (digests(kind, first, seeds, flags) for first in (0, 0, seeds))
        require(len(once) == seeds, f"{len(once)} {kind} for {seeds} seeds")
        for seed, (before, after) in enumerate(zip(once, again, strict=True)):
            require_data(before == after, f"another process gives another run of {kind}, seed {seed}: {before}, {after}")
        different = len({*once, *others})
        require(different == 2 * seeds, f"{2 * seeds} seeds give {different} different {kind}")
    return ", ".join(f"{seeds} {kind}" for kind, (seeds, _) in runs.items())


if __name__ == "__main__":
    main(law)
