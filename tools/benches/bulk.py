"""tools/bench bulk: transfers of small entries on loopback, beside a release, at full size and at a tenth of it."""

import argparse
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from group_client import GroupClient
from memory import MIB, write_lines
from streamdiff_grpc import stubs
from streamdiff_tools import BINARY, Server, main, require, run, scratch
from transfer_cost import Cost, median_cost, transfer
from versions import RELEASES, V0_1, binary_of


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

    def row(self, name: str, result: float, target: float | None, details: str) -> None:
        print(f"| {name} | {result:.2f} | {target or ''} | {details} |", flush=True)
        if target and result > target:
            self.missed.append(name)

    def compare(
        self, targets: dict[str, float | None], ours: Callable[[], list[Cost]], peer: Callable[[], list[Cost]]
    ) -> None:
        """Prints the median of each step."""
        pairs = [(ours(), peer()) for _ in range(self.runs)]
        for step, (name, target) in enumerate(targets.items()):
            own = median_cost(costs[step] for costs, _ in pairs)
            other = statistics.median(costs[step].seconds for _, costs in pairs)
            figures = (own.seconds, other, own.client_cpu, own.server_cpu, own.peak / MIB)
            self.row(name, own.seconds / other, target, " | ".join(f"{each:.3g}" for each in figures))
            if own.peak > 300 * MIB:
                self.missed.append(f"memory of {name}")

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


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench bulk", description=__doc__)
    parser.add_argument("--scale", type=float, default=1, help="millions of entries; the targets apply to it")
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--binary", type=Path, help=f"the release to compare with (default: build {RELEASES[V0_1]})")
    options = parser.parse_args()
    release = options.binary or binary_of(RELEASES[V0_1])
    print("| measurement | ratio | target | seconds | peer's seconds | client CPU s | server CPU s | server MiB |")
    print("|---" * 8 + "|")
    with scratch() as work:
        Table(Path(work), options.scale / 10, options.runs, release).entries()
        table = Table(Path(work), options.scale, options.runs, release)
        table.entries()
    require(not table.missed, f"targets missed: {'; '.join(table.missed)}")


if __name__ == "__main__":
    main(bench)
