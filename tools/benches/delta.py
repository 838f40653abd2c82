"""tools/bench delta: bytes and time of an update, as ratios to `rsync -az --checksum`.

Pushes and pulls run with default flags over 20 Mbit/s and 40 ms, and followers are behind 40 Mbit/s.
`zstd --patch-from` on two tar files shows what a sender that holds both versions can reach. With --level-3, only the
bytes of a push are measured, on loopback and at the compression level that rsync uses.
"""

import argparse
import contextlib
import json
import math
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from follower_bytes import follower_cost
from lab import Lab, command, served
from rsync import Rsync
from streamdiff_tools import BINARY, main, require, scratch
from update_data import Versions, database, fresh_copy, json_tree, libraries, renamed, source_tree

LEVEL_3 = ("--delta", "always", "--policy", "fixed", "--codec", "zstd", "--level", "3")
LINK = ("--rate", "20mbit", "--rtt", "40ms")
UNLIMITED = ("--rate", "1000mbit", "--rtt", "2ms")


class Cost(NamedTuple):
    size: int
    seconds: float


class Change(NamedTuple):
    versions: Callable[[Path], Versions]
    # Targets for the bytes, as ratios to rsync's. That of a push is for --level-3.
    push: float
    pull: float
    follower: float
    # Where over half of the content gets another name.
    flags: tuple[str, ...] = ()


PULL_TIME = 0.6
CHANGES = {
    "json": Change(json_tree, 0.79, 0.35, 0.5),
    "source": Change(source_tree, 0.64, 0.35, 0.5),
    "libraries": Change(libraries, 0.9, 0.35, 0.5, ("--delete-anyway",)),
    "sqlite": Change(database, 0.2, 0.02, 0.1),
    "rename": Change(renamed, 0.05, 0.02, 0.1, ("--delete-anyway",)),
}


def timed(lab: Lab | None, *arguments: object) -> tuple[str, float]:
    start = time.monotonic()
    done = subprocess.run(command(lab, *arguments), capture_output=True, text=True)
    require(done.returncode == 0, f"{arguments}: exit {done.returncode}: {done.stderr}{done.stdout[:1000]}")
    return done.stdout, time.monotonic() - start


def median(costs: list[Cost]) -> Cost:
    return Cost(int(statistics.median(each.size for each in costs)), statistics.median(each.seconds for each in costs))


class Updates:
    """Both programs' servers, which update one keyspace or directory from the old version to the new one."""

    def __init__(self, work: Path, versions: Versions, lab: Lab | None, server: Sequence[str], daemon: Rsync) -> None:
        self.work, self.lab, self.server, self.daemon = work, lab, server, daemon
        self.old, self.new = versions
        self.remote = f"rsync://{daemon.address}:{daemon.port}/target/"

    def ours(self, *arguments: object) -> tuple[Cost, Any]:
        output, seconds = timed(self.lab, BINARY, *arguments, *self.server, "--json")
        summary = json.loads(output)
        return Cost(summary["bytes_sent"] + summary["bytes_received"], seconds), summary

    def theirs(self, source: str, destination: str) -> Cost:
        output, seconds = timed(self.lab, "rsync", "-az", "--checksum", "--delete", "--stats", source, destination)
        totals = re.findall(r"Total bytes (?:sent|received): ([\d,]+)", output)
        return Cost(sum(int(each.replace(",", "")) for each in totals), seconds)

    def push(self, flags: Sequence[str]) -> tuple[Cost, Cost]:
        if self.lab:
            self.lab.set(*UNLIMITED)
        self.ours("push", self.old)
        if self.lab:
            self.lab.set(*LINK)
        fresh_copy(self.old, self.daemon.target)
        return self.ours("push", self.new, *flags)[0], self.theirs(f"{self.new}/", self.remote)

    def pull(self, flags: Sequence[str]) -> tuple[Cost, Cost]:
        """Each pull gets a new copy, so it has no scan cache and reads every file, as rsync does."""
        copy = fresh_copy(self.old, self.work / "copy")
        own, summary = self.ours("pull", copy, *flags)
        require(summary["patches"] > 0, f"the pull used no patch: {summary}")
        timed(None, "diff", "-r", self.new, copy)
        return own, self.theirs(self.remote, f"{fresh_copy(self.old, copy)}/")


@contextlib.contextmanager
def updates(work: Path, versions: Versions, lab: Lab | None) -> Iterator[Updates]:
    daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command) if lab else Rsync(work)
    try:
        with served(lab, work / "state") as (_, server):
            yield Updates(work, versions, lab, server, daemon)
    finally:
        daemon.stop()


def zstd_patch_bytes(work: Path, versions: Versions) -> int:
    archives = [work / "old.tar", work / "new.tar"]
    for tree, archive in zip(versions, archives, strict=True):
        timed(None, "tar", "--sort=name", "--mtime=@0", "-cf", archive, "-C", tree, ".")
    timed(None, "zstd", "-q", "-3", "--long=28", f"--patch-from={archives[0]}", archives[1], "-o", work / "patch")
    return (work / "patch").stat().st_size


def measure(name: str, work: Path, repeats: int) -> list[str]:
    """Prints the row of one change, and returns the targets that it misses."""
    change = CHANGES[name]
    versions = change.versions(work)
    with Lab(*LINK) as lab, updates(work, versions, lab) as both:
        push, rsync_push = both.push(change.flags)
        pairs = [both.pull(change.flags) for _ in range(repeats)]
    pull, rsync = (median([pair[side] for pair in pairs]) for side in (0, 1))
    follower = follower_cost(work, *versions, push_flags=change.flags)
    ratios = {
        "push bytes": (push.size / rsync_push.size, 1.0),
        "push time": (push.seconds / rsync_push.seconds, math.inf),
        "pull bytes": (pull.size / rsync.size, change.pull),
        "pull time": (pull.seconds / rsync.seconds, PULL_TIME),
        "follower bytes": (follower.size / rsync.size, change.follower),
        "zstd": (zstd_patch_bytes(work, versions) / rsync.size, math.inf),
    }
    cells = " | ".join(f"{ratio:.3f}" for ratio, _ in ratios.values())
    print(f"| {name} | {rsync.size / 1e6:.2f} MB, {rsync.seconds:.2f} s | {cells} |", flush=True)
    return [f"{name} {what}" for what, (ratio, target) in ratios.items() if ratio > target]


def measure_level_3(name: str, work: Path) -> list[str]:
    change = CHANGES[name]
    with updates(work, change.versions(work), None) as both:
        own, rsync = both.push(LEVEL_3 + change.flags)
    print(f"| {name} | {rsync.size / 1e6:.2f} MB | {own.size / rsync.size:.3f} |", flush=True)
    return [f"{name} push bytes"] if own.size / rsync.size > change.push else []


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench delta", description=__doc__)
    parser.add_argument("--changes", nargs="+", choices=list(CHANGES), default=list(CHANGES))
    parser.add_argument("--repeats", type=int, default=3, help="pairs of pulls, of which the median counts")
    parser.add_argument("--level-3", action="store_true", help="measure pushes at a fixed level, without a link")
    options = parser.parse_args()
    columns = ["change", "rsync", "push, bytes"]
    if not options.level_3:
        columns += ["push, time", "pull, bytes", "pull, time", "each follower, bytes", "zstd --patch-from"]
    print(f"| {' | '.join(columns)} |\n" + "|---" * len(columns) + "|")
    missed = []
    for name in options.changes:
        with scratch() as directory:
            work = Path(directory)
            missed += measure_level_3(name, work) if options.level_3 else measure(name, work, options.repeats)
    require(not missed, f"targets missed: {', '.join(missed)}")


if __name__ == "__main__":
    main(bench)
