"""tools/bench bulk: large transfers on loopback, at full size and at a tenth of it.

Files are pushed beside `rsync -a` to a daemon, followed by `sync`. Entries are pushed and pulled beside a release.
"""

import argparse
import os
import random
import resource
import shutil
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from group_client import GroupClient
from memory import MIB, Sampler, write_lines
from rsync import Rsync
from streamdiff_grpc import stubs
from streamdiff_tools import BINARY, Server, main, processor_seconds, require, run, scratch
from versions import FIRST_RELEASE, binary_of


class Cost(NamedTuple):
    seconds: float
    client_cpu: float = 0
    server_cpu: float = 0
    peak: float = 0
    written: float = 0
    dirtied: float = 0


def written(server: Server) -> tuple[int, int]:
    """Waits until the server is idle. Returns the bytes that it has written, and the page cache that it has dirtied.

    The second number counts a large folio in full, even if a write changes one block of it.
    """
    dirtied = -1
    while True:
        counters = dict(line.split(": ") for line in Path(f"/proc/{server.pid}/io").read_text().splitlines())
        if dirtied == (dirtied := int(counters["write_bytes"])):
            return int(counters["wchar"]), dirtied
        time.sleep(1)


def transfer(server: Server, *command: object) -> Cost:
    def counters() -> list[float]:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return [time.monotonic(), usage.ru_utime + usage.ru_stime, processor_seconds(server.pid)]

    os.sync()
    with Sampler(server.pid) as memory:
        before = counters()
        run(*command, server=server, binary=server.binary)
        seconds, client, serving = (end - start for start, end in zip(before, counters(), strict=True))
    return Cost(seconds, client, serving, memory.peak)


def push_files(source: Path) -> list[Cost]:
    """A first push, with what the server writes until it is idle, and an unchanged push."""
    with scratch() as work, Server(Path(work, "data")) as server:
        os.environ["STREAMDIFF_CACHE_DIR"] = work
        first = transfer(server, "push", source)
        total, dirtied = written(server)
        return [first._replace(written=total, dirtied=dirtied), transfer(server, "push", source)]


def rsync_files(source: Path) -> list[Cost]:
    with scratch() as work:
        daemon = Rsync(Path(work))
        try:
            os.sync()
            start = time.monotonic()
            daemon.push(source, "-a")
            os.sync()
            return [Cost(time.monotonic() - start), Cost(daemon.push(source, "-a")[0])]
        finally:
            daemon.stop()


def move_entries(binary: Path, source: Path) -> list[Cost]:
    with scratch() as work, Server(Path(work, "data"), binary=binary) as server:
        return [transfer(server, "push", source), transfer(server, "pull", Path(work, "pulled.ndjson"))]


def slowest_put(binary: Path, work: Path) -> list[Cost]:
    with scratch() as data, Server(Path(data, "data"), binary=binary) as server, ThreadPoolExecutor() as pool:
        run("push", work / "old.ndjson", "--keyspace", "bulk", server=server, binary=binary)
        client = GroupClient([server], stubs(work))
        client.put(b"key", b"value")
        push = pool.submit(transfer, server, "push", work / "new.ndjson", "--keyspace", "bulk")
        slowest = 0.0
        while not push.done():
            start = time.monotonic()
            client.put(b"key", b"value", timeout=60)
            slowest = max(slowest, time.monotonic() - start)
            time.sleep(0.002)
        return [push.result()._replace(seconds=slowest)]


class Table:
    """Measures and prints the rows of one size."""

    def __init__(self, work: Path, scale: float, runs: int, release: Path) -> None:
        self.work = work
        self.scale = scale
        self.runs = runs
        self.release = release
        self.missed: list[str] = []

    def row(self, name: str, result: float, target: float | None, details: str = "| | | |") -> None:
        print(f"| {name} | {result:.2f} | {target or ''} | {details} |", flush=True)
        if target and result > target:
            self.missed.append(name)

    def compare(
        self, targets: dict[str, float | None], ours: Callable[[], list[Cost]], peer: Callable[[], list[Cost]]
    ) -> Cost:
        """Prints the median of each step, and returns our cost of the first."""
        pairs = [(ours(), peer()) for _ in range(self.runs)]
        medians = []
        for step, (name, target) in enumerate(targets.items()):
            own = Cost(*map(statistics.median, zip(*(costs[step] for costs, _ in pairs), strict=True)))
            other = statistics.median(costs[step].seconds for _, costs in pairs)
            figures = (own.seconds, other, own.client_cpu, own.server_cpu, own.peak / MIB)
            self.row(name, own.seconds / other, target, " | ".join(f"{each:.3g}" for each in figures))
            if own.peak > 300 * MIB:
                self.missed.append(f"memory of {name}")
            medians.append(own)
        return medians[0]

    def files(self, count: int, size: int, first: float, unchanged: float | None) -> Cost:
        source = self.work / "files"
        numbers = random.Random(1)
        for number in range(count):
            path = source / str(number // 250) / str(number)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(numbers.randbytes(size))
        time.sleep(2)  # the scan cache does not trust newer files
        name = f"{count:,} files of {size // 1000:,} kB / rsync"
        targets = {f"first push, {name}": first, f"unchanged push, {name}": unchanged}
        cost = self.compare(targets, lambda: push_files(source), lambda: rsync_files(source))
        shutil.rmtree(source)
        return cost

    def entries(self) -> None:
        source = self.work / "old.ndjson"
        count = int(1_000_000 * self.scale)
        write_lines(source, count)
        self.compare(
            {f"{command}, {count:,} entries / release": 0.5 for command in ("push", "pull")},
            lambda: move_entries(BINARY, source),
            lambda: move_entries(self.release, source),
        )
        count = int(400_000 * self.scale)
        write_lines(source, count)
        write_lines(self.work / "new.ndjson", count, every=10)
        self.compare(
            {f"slowest put beside {count // 10:,} changes / release": 0.25},
            lambda: slowest_put(BINARY, self.work),
            lambda: slowest_put(self.release, self.work),
        )

    def measure(self) -> float:
        """Returns the seconds for each byte of the large files."""
        size = int(1e9 * self.scale)
        large = self.files(20, size // 20, first=1.5, unchanged=None)
        self.row("bytes written / bytes pushed", large.written / size, 2.3)
        self.row("page cache dirtied / bytes pushed", large.dirtied / size, None)
        self.files(size // 20_000, 20_000, first=1.2, unchanged=1.0)
        self.entries()
        return large.seconds / size


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench bulk", description=__doc__)
    parser.add_argument("--scale", type=float, default=1, help="the full size in GB; the targets apply to it")
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--binary", type=Path, help=f"the release to compare with (default: build {FIRST_RELEASE})")
    options = parser.parse_args()
    release = options.binary or binary_of(FIRST_RELEASE)
    print("| measurement | ratio | target | seconds | peer's seconds | client CPU s | server CPU s | server MiB |")
    print("|---" * 8 + "|")
    with scratch() as work:
        tenth = Table(Path(work), options.scale / 10, options.runs, release).measure()
        table = Table(Path(work), options.scale, options.runs, release)
        table.row("time for each byte, full size / a tenth", table.measure() / tenth, 1.3)
    require(not table.missed, f"targets missed: {'; '.join(table.missed)}")


if __name__ == "__main__":
    main(bench)
