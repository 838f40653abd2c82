"""tools/bench follow: the delay of a saved file from `push --follow` to `pull --follow`, and the cost of idling.

usage: follow.py [--files N] [--saves N] [--idle SECONDS] [--atomic] [--only-patterns]

The same saves run in a tree of N files and in one of a tenth of that. Wanted: a median of at most 0.5 s in the large
tree, at most twice that of the small one, and under 1 % of a core for both idle followers together.

Then one of 20,000 files is deployed with and without patterns. Wanted: 96 patterns at most double the processor time,
and a further machine with the flags of Applications.md costs the server at most 0.02 s.
"""

import argparse
import pathlib
import random
import statistics
import sys
import time
from typing import NamedTuple

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
import pattern_cost
from background_command import BackgroundCommand
from streamdiff_tools import Server, main, processor_seconds, require, rss_anon, scratch, wait_until

FILES_PER_DIRECTORY = 100
WARM_UP_SAVES = 3


class Figures(NamedTuple):
    median: float
    idle_share: float


def name(number: int) -> str:
    return f"{number // FILES_PER_DIRECTORY:05}/{number:07}.txt"


def save(source: pathlib.Path, copy: pathlib.Path, text: bytes) -> float:
    """Saves a file as an editor does, and returns the seconds until the copy has it."""
    temporary = source.with_suffix(".swp")
    started = time.monotonic()
    temporary.write_bytes(text)
    temporary.rename(source)
    wait_until(lambda: copy.read_bytes() == text, 120, f"{source.name} to arrive")
    return time.monotonic() - started


def measure(work: pathlib.Path, files: int, options: argparse.Namespace) -> Figures:
    numbers = random.Random(1)
    source, copy = work / "source", work / "copy"
    for number in range(files):
        path = source / name(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(numbers.randbytes(500))
    atomic = ["--atomic"] if options.atomic else []
    with (
        Server(work / "data") as server,
        BackgroundCommand(work, "push", source, "--follow", "--json", *atomic, server=server) as push,
    ):
        wait_until(push.lines, 600, "the first push", pause=0.1)
        with BackgroundCommand(work, "pull", copy, "--follow", "--json", server=server) as pull:
            wait_until(pull.lines, 600, "the first pull", pause=0.1)
            pids = {"push": push.process.pid, "pull": pull.process.pid, "server": server.pid}
            seconds = []
            for count in range(WARM_UP_SAVES + options.saves):
                if count == WARM_UP_SAVES:
                    before = {role: processor_seconds(pid) for role, pid in pids.items()}
                chosen = name(numbers.randrange(files))
                seconds.append(save(source / chosen, copy / chosen, numbers.randbytes(500)))
                time.sleep(0.3)
            busy = {role: processor_seconds(pid) for role, pid in pids.items()}
            time.sleep(options.idle)
            idle = sum(processor_seconds(pids[role]) - busy[role] for role in ("push", "pull")) / options.idle
            memory = rss_anon(pids["push"]), rss_anon(pids["pull"])
    median = statistics.median(seconds[WARM_UP_SAVES:])
    costs = ", ".join(f"{role} {(busy[role] - before[role]) / options.saves * 1000:.0f} ms" for role in pids)
    print(
        f"{files} files: median {median:.3f} s, slowest {max(seconds[WARM_UP_SAVES:]):.3f} s; "
        f"processor time for each save: {costs}; idle {idle:.2%} of a core; "
        f"memory: push {memory[0] >> 20} MiB, pull {memory[1] >> 20} MiB",
        flush=True,
    )
    return Figures(median, idle)


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench follow")
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--saves", type=int, default=31)
    parser.add_argument("--idle", type=float, default=30, help="seconds (30)")
    parser.add_argument("--atomic", action="store_true", help="publish a version for each save")
    parser.add_argument("--only-patterns", action="store_true", help="measure only the cost of patterns")
    options = parser.parse_args()
    told = [] if options.only_patterns else [delays(options)]
    with scratch() as work:
        return "; ".join([*told, pattern_cost.measure(pathlib.Path(work))])


def delays(options: argparse.Namespace) -> str:
    figures = []
    for files in (options.files // 10, options.files):
        with scratch() as work:
            figures.append(measure(pathlib.Path(work), files, options))
    small, large = figures
    ratio = large.median / small.median
    told = f"{large.median:.3f} s among {options.files} files, {ratio:.2f} times that among a tenth"
    told += f"; idle {large.idle_share:.2%}"
    require(large.median <= 0.5 and ratio <= 2 and large.idle_share < 0.01, f"{told}; wanted 0.5 s, 2 times and 1%")
    return told


if __name__ == "__main__":
    main(bench)
