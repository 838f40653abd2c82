"""tools/bench stream: small patches on one stream to a group of three, beside etcd's transactions, each with a watch.

All members are on this machine and on one disk. The stores alternate, and each run starts an empty group. The same
program, peers/patches.c, sends both leaders puts of 100 random bytes to distinct keys in random order, and watches them
on a follower. StreamDiff answers each patch with its Merkle root. A run ends when the watcher has the last patch.

Fails below 2 times etcd's rate with 64 patches of one put in flight. The defaults take about two minutes.
"""

import argparse
import contextlib
import functools
import os
import shutil
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from etcd_group import etcd_version
from hardware import processor
from memory import MIB
from peers import c_peer
from raft import Store, etcd_group, our_group
from slowdowns import in_turns
from streamdiff_tools import ROOT, main, processor_seconds, require, rss_anon
from transfer_cost import measure


class Load(NamedTuple):
    in_flight: int
    puts: int


LOADS = [Load(1, 1), Load(64, 1), Load(64, 4)]
TARGETS = {Load(64, 1): 2}


class Figures(NamedTuple):
    rate: float
    answer_p50_ms: float
    answer_p99_ms: float
    watch_p50_ms: float
    watch_p99_ms: float
    member_cpu_us: float  # per patch, in all members
    client_cpu_us: float  # per patch
    leader_mib: float  # anonymous memory at the end


def measure_patches(name: str, store: Store, load: Load, options: argparse.Namespace) -> Figures:
    """The store must be empty."""
    ports = [address.split(":")[1] for address in (store.leader, store.follower)]
    numbers = (options.seconds, load.in_flight, load.puts, min(load.in_flight, options.etcd_connections))
    command = [c_peer("patches", "libnghttp2", "libisal"), name, *ports, *map(str, numbers)]
    what = f"{name} with {load.in_flight} in flight"
    output: list[float] = []

    def client() -> None:
        done = subprocess.run(command, capture_output=True, text=True)
        require(done.returncode == 0, f"{what}: {done.stderr.strip()}")
        output.extend(map(float, done.stdout.split()))

    term = store.term()
    cost = measure(client, lambda: sum(map(processor_seconds, store.pids)))
    memory = rss_anon(store.pids[0])
    patches = output.pop()
    require(store.term() == term, f"{what}: an election disturbed the run")
    stored, expected = store.key_counts(), int(patches) * load.puts
    require(stored == {expected}, f"{what}: the members hold {sorted(stored)} keys instead of {expected}")
    return Figures._make([*output, cost.server_cpu / patches * 1e6, cost.client_cpu / patches * 1e6, memory / MIB])


def print_row(load: Load, name: str, rounds: Iterable[Iterable[float]]) -> None:
    medians = map(statistics.median, zip(*rounds, strict=True))
    cells = [f"{value:,.0f}" if value >= 100 else f"{value:.2f}" for value in medians]
    print(f"| {load.in_flight} | {load.puts} | {name} | {' | '.join(cells)} |", flush=True)


def compare(load: Load, options: argparse.Namespace) -> float:
    """Prints the medians of both stores, and of their ratios in each round. Returns that of the rates."""
    stores: dict[str, Callable[[None], contextlib.AbstractContextManager[Store]]] = {
        "streamdiff": our_group,
        "etcd": functools.partial(etcd_group, program=options.etcd),
    }
    results: dict[str, list[Figures]] = {name: [] for name in stores}
    for number in range(options.rounds):
        for name, start in in_turns(stores.items(), number):
            with start(None) as store:
                results[name].append(measure_patches(name, store, load, options))
    ratios = [
        [own / other if other else float("nan") for own, other in zip(*pair, strict=True)]
        for pair in zip(results["streamdiff"], results["etcd"], strict=True)
    ]
    for name, rounds in results.items():
        print_row(load, name, rounds)
    print_row(load, "ratio", ratios)
    return statistics.median(each[0] for each in ratios)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/bench stream", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--load",
        type=int,
        nargs=2,
        action="append",
        metavar=("IN_FLIGHT", "PUTS"),
        help="the patches in flight, and the puts in each; repeatable (default: 1 1, 64 1 and 64 4)",
    )
    parser.add_argument("--seconds", type=float, default=4, help="the length of each run (default: 4)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each store (default: 3)")
    parser.add_argument(
        "--etcd",
        default=shutil.which(ROOT / ".etcd-bench/etcd") or shutil.which("etcd"),
        help="the program (default: that of tools/setup bench, or else the system's)",
    )
    parser.add_argument("--etcd-connections", type=int, default=1, help="share etcd's transactions (default: 1)")
    options = parser.parse_args()
    if min(options.seconds, options.rounds) <= 0:
        parser.error("--seconds and --rounds must be positive")
    if not options.etcd:
        parser.error("etcd is missing; run tools/setup bench")
    return options


def bench() -> None:
    options = parse_options()
    print(f"{processor()[0]}, {os.cpu_count()} cores; etcd {etcd_version(options.etcd)}; runs of {options.seconds:g} s")
    delays = "answer p50 ms | p99 | watcher p50 ms | p99"
    print(f"\n| in flight | puts | store | patches/s | {delays} | members' CPU µs/patch | client's | leader's MiB |")
    print("|---" * 11 + "|", flush=True)
    missed = []
    for load in [Load(*each) for each in options.load] if options.load else LOADS:
        ratio, target = compare(load, options), TARGETS.get(load, 0)
        if ratio < target:
            missed.append(f"{ratio:.2f} times etcd's rate with {load.in_flight} in flight, below {target}")
    require(not missed, f"target missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main(bench)
