"""tools/bench short: pushes that are over in a second or two, as they come and with settings that an operator might choose.

usage: short.py [LINK/KIND/MB…] [--repeats N]     LINK: loopback, rack, near, metro; KIND: json, libraries, entries; MB: 10, 125

Each push goes to an empty server. The settings take turns; the time is the whole program's, from its start to its exit.
Fails when the default has less than 0.95 of the best setting's speed in the median cell, or less than 0.90 in one.
"""

import pathlib
import statistics
import subprocess
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
import adaptation
from lab import Lab, command, served
from lab_bench import Options
from streamdiff_tools import BINARY, main, require, scratch

LINKS = {"loopback": None, "rack": ("1ms", "1gbit"), "near": ("4ms", "400mbit"), "metro": ("10ms", "200mbit")}
KINDS = ("json", "libraries", "entries")
SIZES = (10, 125)
CELLS = [f"{link}/{kind}/{size}" for link in LINKS for kind in KINDS for size in SIZES]
DEFAULT = "default"
SETTINGS = {
    DEFAULT: (),
    **{
        f"{codec} {chunk}": ("--policy", "fixed", "--chunk-max", chunk, "--chunk", chunk, *flags)
        for codec, flags in (("none", ("--codec", "none")), ("zstd 1", ("--codec", "zstd", "--level", "1")))
        for chunk in ("64KiB", "1MiB")
    },
}
# Of the best setting's speed: in the median cell, and in each.
WANTED, LEAST = 0.95, 0.90


def push(lab, work, data, settings):
    """- Returns: seconds of one push to an empty server."""
    with served(lab, work / "state") as (_, to):
        started = time.monotonic()
        done = subprocess.run(
            command(lab, BINARY, "push", data, *to, "--json", *settings), capture_output=True, text=True, timeout=600)
        seconds = time.monotonic() - started
        require(done.returncode == 0, f"push {' '.join(settings)}: exit {done.returncode}: {done.stderr}")
        return seconds


def measure(cell, repeats):
    """- Returns: the median of each setting, in seconds."""
    link, kind, size = cell.split("/")
    data = adaptation.source(kind, int(size) * 1_000_000, step=1 << 20)
    times = {name: [] for name in SETTINGS}
    with scratch() as work, Lab("--rtt", LINKS[link][0], "--rate", LINKS[link][1]) if LINKS[link] else scratch() as lab:
        lab = lab if LINKS[link] else None
        for number in range(repeats):
            order = list(SETTINGS) if number % 2 else list(SETTINGS)[::-1]
            for name in order:
                times[name].append(push(lab, pathlib.Path(work), data, SETTINGS[name]))
    return {name: statistics.median(each) for name, each in times.items()}


def bench():
    options = Options("short", "cell", CELLS).read()
    print("| cell | " + " | ".join(SETTINGS) + " | of the best |")
    print("|" + "---|" * (len(SETTINGS) + 2), flush=True)
    shares = {}
    for cell in options.chosen or CELLS:
        times = measure(cell, options.repeats)
        shares[cell] = min(times.values()) / times[DEFAULT]
        print(f"| {cell} | " + " | ".join(f"{each:.2f}" for each in times.values()) + f" | {shares[cell]:.2f} |", flush=True)
    median, worst = statistics.median(shares.values()), min(shares, key=shares.get)
    told = f"{median:.2f} of the best setting's speed in the median cell, {shares[worst]:.2f} in {worst}"
    require(median >= WANTED and shares[worst] >= LEAST, f"{told}; wanted {WANTED} and {LEAST}")
    return told


if __name__ == "__main__":
    main(bench)
