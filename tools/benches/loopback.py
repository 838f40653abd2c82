"""tools/bench loopback: the time and CPU time of transfers on a fast link, beside rsync's.

Each figure is the median of alternating runs, with a fresh server and warm files. The peer of a first copy of
random files is `rsync -a` with a daemon, followed by `sync`; that of the JSON tree is `rsync -az` alone.
Every part but `updates` also runs the former release.
"""

import argparse
import contextlib
import functools
import os
import random
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from hardware import processor
from memory import MIB
from rsync import Rsync
from slowdowns import Slowdowns, add_former_flag, builds, in_turns
from streamdiff_tools import BINARY, Server, main, require, run, scratch, trees
from transfer_cost import Cost, median_cost, rsync_transfer, transfer

# Hides the SHA instructions from libcrypto. STREAMDIFF_SHA256 does that for batches.
WITHOUT_SHA = {"OPENSSL_ia32cap": ":~0x20000000"}
SERVER_MEMORY = 300 * MIB
EDIT_BYTES = 4096
UPDATES = 200

Steps = Callable[[], list[Cost]]
# With SHA instructions, and without them.
Targets = tuple[float | None, float | None]
NO_TARGETS: Targets = (None, None)


def write_random_files(root: Path, count: int, size: int) -> Path:
    numbers = random.Random(1)
    for number in range(count):
        path = root / str(number // 250) / str(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(numbers.randbytes(size))
    time.sleep(2)  # the scan cache does not trust newer files
    return root


def warm(tree: Path) -> None:
    for path in tree.rglob("*"):
        if path.is_file():
            path.read_bytes()


def edit(path: Path) -> None:
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 3)
        file.write(random.Random(2).randbytes(EDIT_BYTES))
    # rsync compares whole seconds, so it could miss an edit that follows the copy at once.
    os.utime(path, (0, path.stat().st_mtime - 60))


def require_equal(source: Path, copy: Path) -> None:
    require(subprocess.run(["diff", "-rq", source, copy]).returncode == 0, f"{copy} differs from {source}")


def disk_bytes(path: Path) -> int:
    """Counts a file with several names once. Files that vanish meanwhile are left out."""
    return int(subprocess.run(["du", "-sB1", path], capture_output=True, text=True).stdout.split()[0])


def written_when_idle(server: Server, seconds: float = 1) -> int:
    """Waits until the server has not written for so many seconds, and returns how many bytes it has written."""
    written = -1
    while True:
        counters = dict(line.split(": ") for line in Path(f"/proc/{server.pid}/io").read_text().splitlines())
        previous, written = written, int(counters["wchar"])
        if 0 <= written - previous < MIB:
            return written
        time.sleep(seconds)


@contextlib.contextmanager
def fresh_server(*flags: str, binary: Path = BINARY) -> Iterator[tuple[Server, Path]]:
    with scratch() as work, Server(Path(work, "data"), *flags, binary=binary) as server:
        os.environ["STREAMDIFF_CACHE_DIR"] = str(Path(work, "scans"))
        yield server, Path(work)


@contextlib.contextmanager
def fresh_daemon() -> Iterator[tuple[Rsync, Path]]:
    with scratch() as work:
        daemon = Rsync(Path(work))
        try:
            yield daemon, Path(work)
        finally:
            daemon.stop()


class Table:
    """Measures the rows and prints them."""

    def __init__(self, work: Path, runs: int, scale: float, has_sha: bool, binaries: list[Path]) -> None:
        self.binaries = binaries
        self.work = work
        self.runs = runs
        self.scale = scale
        self.has_sha = has_sha
        self.missed: list[str] = []
        self.slowdowns = Slowdowns()

    def row(self, name: str, ratio: float, targets: Targets, pair: tuple[Cost, Cost] | None = None) -> None:
        target = targets[0 if self.has_sha else 1]
        details = "| | | |"
        if pair:
            own = pair[0]
            details = " | ".join(f"{each.seconds:.2f} | {each.client_cpu:.2f} + {each.server_cpu:.2f}" for each in pair)
            details += f" | {own.peak / MIB:.0f}" if own.peak else " |"
            if own.peak > SERVER_MEMORY:
                self.missed.append(f"memory of {name}")
        print(f"| {name} | {ratio:.2f} | {target or ''} | {details} |", flush=True)
        if target and ratio > target:
            self.missed.append(name)

    def alternate(self, names: list[str], ours: Callable[[Path], list[Cost]], peer: Steps) -> list[tuple[Cost, Cost]]:
        """Runs `ours` with each build. Returns this build's median and the peer's for each of the named steps."""
        programs: list[Steps] = [*(functools.partial(ours, binary) for binary in self.binaries), peer]
        costs: dict[Steps, list[list[Cost]]] = {steps: [] for steps in programs}
        for number in range(self.runs):
            for steps in in_turns(programs, number):
                costs[steps].append(steps())
        own, *former, other = ([median_cost(step) for step in zip(*runs, strict=True)] for runs in costs.values())
        if former:
            for name, now, before in zip(names, own, former[0], strict=True):
                self.slowdowns.add(name, now.seconds, before.seconds)
        return list(zip(own, other, strict=True))

    def first_copy(
        self,
        count: int,
        size: int,
        push: Targets = NO_TARGETS,
        pull: Targets = NO_TARGETS,
        unchanged: Targets = NO_TARGETS,
        writes: Targets = NO_TARGETS,
    ) -> list[Cost]:
        """Returns our costs of the push and the pull."""
        source = write_random_files(self.work / "files", count, size)
        written: dict[Path, list[int]] = defaultdict(list)

        def ours(binary: Path) -> list[Cost]:
            warm(source)
            with fresh_server(binary=binary) as (server, work):
                time.sleep(1)  # an idle server fills its spare log segments once, whatever is pushed
                before = written_when_idle(server)
                pushed = transfer(server, "push", source)
                written[binary].append(written_when_idle(server) - before)
                costs = [pushed, transfer(server, "pull", work / "copy"), transfer(server, "push", source)]
                require_equal(source, work / "copy")
                return costs

        def peer() -> list[Cost]:
            warm(source)
            with fresh_daemon() as (daemon, work):
                return [
                    rsync_transfer(daemon, lambda: daemon.push(source, "-a"), is_synced=True),
                    rsync_transfer(daemon, lambda: daemon.pull(work / "copy", "-a"), is_synced=True),
                    rsync_transfer(daemon, lambda: daemon.push(source, "-a"), is_synced=False),
                ]

        files = f"{count:,} files of {size // 1000:,} kB"
        names = [f"{step} of {files}" for step in ("first push", "first pull", "unchanged push")]
        pairs = self.alternate(names, ours, peer)
        shutil.rmtree(source)
        for name, targets, (own, other) in zip(names, (push, pull, unchanged), pairs, strict=True):
            self.row(name, own.seconds / other.seconds, targets, (own, other))
        amplification = statistics.median(written[BINARY]) / (count * size)
        self.row("bytes that the server writes / bytes pushed", amplification, writes)
        return [own for own, _ in pairs[:2]]

    def large(self) -> None:
        size = int(50e6 * self.scale)
        full = self.first_copy(20, size, push=(1.4, 1.8), pull=(1.3, 1.7), writes=(1.15, 1.15))
        self.row("server CPU s for each GB pushed", full[0].server_cpu / (20 * size / 1e9), (4.2, None))
        self.row("server CPU s for each GB pulled", full[1].server_cpu / (20 * size / 1e9), (2.5, None))
        tenth = self.first_copy(20, size // 10)
        for name, larger, smaller in zip(("push", "pull"), full, tenth, strict=True):
            self.row(f"time to {name} ten times the data", larger.seconds / smaller.seconds, (11, 11))

    def small(self) -> None:
        self.first_copy(int(20_000 * self.scale), 20_000, push=(0.8, 1.1), pull=(1.0, 1.2), unchanged=(1.0, 1.0))

    def json(self) -> None:
        _, tree, name = trees()
        stored: dict[Path, list[int]] = defaultdict(list)

        def ours(binary: Path) -> list[Cost]:
            warm(tree)
            with fresh_server(binary=binary) as (server, _):
                cost = transfer(server, "push", tree)
                run("compact", server=server, binary=binary)
                stored[binary].append(disk_bytes(server.data_dir / "state"))
                return [cost]

        def peer() -> list[Cost]:
            warm(tree)
            with fresh_daemon() as (daemon, _):
                return [rsync_transfer(daemon, lambda: daemon.push(tree, "-az"), is_synced=False)]

        title = f"first push of the {name} tree"
        ((own, other),) = self.alternate([title], ours, peer)
        self.row(title, own.seconds / other.seconds, (1.0, 0.8), (own, other))
        self.row("its state on disk, MB", statistics.median(stored[BINARY]) / 1e6, NO_TARGETS)

    def updates(self) -> None:
        """Each update replaces a tenth of the files, chosen at random, so that every pack gets garbage."""
        count, size = int(1000 * self.scale), 1_000_000
        source, numbers = write_random_files(self.work / "files", count, size), random.Random(3)
        paths = sorted(source.glob("*/*"))
        with fresh_server("--snapshot-profile", "off") as (server, work):

            def pull_seconds() -> float:
                times = []
                for _ in range(self.runs):
                    shutil.rmtree(work / "copy", ignore_errors=True)
                    times.append(transfer(server, "pull", work / "copy").seconds)
                require_equal(source, work / "copy")
                return statistics.median(times)

            run("push", source, server=server)
            first, largest = pull_seconds(), 0
            for _ in range(UPDATES):
                for path in numbers.sample(paths, count // 10):
                    path.write_bytes(numbers.randbytes(size))
                run("push", source, "--delta", "never", server=server)
                largest = max(largest, disk_bytes(server.data_dir))
            written_when_idle(server, seconds=5)  # the server looks for garbage every 2 s
            log = sum(disk_bytes(path) for path in server.data_dir.glob("wal/*") if path.stat().st_nlink == 1)
            state = disk_bytes(server.data_dir) - log
            self.row(f"state after {UPDATES} updates / live data", state / (count * size), (1.5, 1.5))
            self.row("its log, MB", log / 1e6, NO_TARGETS)
            self.row("the whole directory at its largest / live data", largest / (count * size), NO_TARGETS)
            self.row("time of a pull / that of the first", pull_seconds() / first, (1.3, 1.3))
        shutil.rmtree(source)

    def edit(self) -> None:
        original = write_random_files(self.work / "original", 1, int(200e6 * self.scale))

        def ours(binary: Path) -> list[Cost]:
            with fresh_server(binary=binary) as (server, work):
                source = Path(shutil.copytree(original, work / "source"))
                run("push", source, server=server, binary=binary)
                run("pull", work / "copy", server=server, binary=binary)
                edit(source / "0/0")
                run("push", source, server=server, binary=binary)
                written_when_idle(server)
                warm(work / "copy")
                cost = transfer(server, "pull", work / "copy")
                require_equal(source, work / "copy")
                return [cost]

        def peer() -> list[Cost]:
            with fresh_daemon() as (daemon, work):
                daemon.push(original, "-a")
                daemon.pull(work / "copy", "-a")
                edit(daemon.target / "0/0")
                warm(work)
                cost = rsync_transfer(daemon, lambda: daemon.pull(work / "copy", "-a"), is_synced=False)
                require_equal(daemon.target, work / "copy")
                return [cost]

        ((own, other),) = self.alternate(["pull of a 4 KiB edit"], ours, peer)
        name = "client CPU to pull a 4 KiB edit of a large file / both ends of rsync"
        self.row(name, own.client_cpu / other.cpu, (0.8, None), (own, other))


PARTS = {"large": Table.large, "small": Table.small, "json": Table.json, "edit": Table.edit}
# Too long to run unless it is named.
EXTRA_PARTS = {"updates": Table.updates}


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench loopback", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)} (the default), or updates")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the sizes; the targets apply to 1")
    parser.add_argument("--without-sha", action="store_true", help="switch off the SHA instructions of x86-64")
    add_former_flag(parser)
    options, parts = parser.parse_args(), PARTS | EXTRA_PARTS
    require(set(options.parts) <= set(parts), f"no such part; choose from {', '.join(parts)}")
    name, features = processor()
    if options.without_sha:
        os.environ.update(WITHOUT_SHA, STREAMDIFF_SHA256="avx512" if "avx512f" in features else "avx2")
        features = [each for each in features if each != "sha_ni"]
    print(f"{name}, {os.cpu_count()} cores; using {', '.join(features) or 'none'}; medians of {options.runs} runs\n")
    print("| measurement | ratio | target | s | CPU s, client + server | peer's s | peer's CPU s | server MiB |")
    print("|---" * 8 + "|")
    with scratch() as work:
        has_sha = bool({"sha_ni", "sha2"} & set(features))
        table = Table(Path(work), options.runs, options.scale, has_sha, builds(options))
        for part in options.parts or PARTS:
            parts[part](table)
    table.slowdowns.show()
    missed = table.missed + table.slowdowns.missed
    require(not missed, f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main(bench)
