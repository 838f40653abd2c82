"""tools/bench raft: puts to a group of three beside etcd 3.5, with all members on this machine and on one disk.

loopback  Medians of several rounds. Fails below 2 times etcd's rate with 128 in flight, or 3 times with 1,024.
far       One round, with a round trip of 80 ms between the leader and both followers. The client is beside the leader.

The stores alternate. Each run starts an empty group and has no warm-up. Both have etcd's default timers, and otherwise
their own defaults. peers/puts.c sends the leader puts of 100 random bytes to distinct keys in random order. Every call
must end with grpc-status 0, the term must not change, and every member must hold all keys afterwards.
The former release takes its turns as a third store.
"""

import argparse
import contextlib
import functools
import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from etcd_group import Etcd, etcd_version
from hardware import processor
from hosted_group import SplitGroup
from lab import Lab, why_not
from memory import MIB
from peers import c_peer
from replica_group import Group
from slowdowns import Slowdowns, add_former_flag, builds, in_turns
from streamdiff_tools import BINARY, main, processor_seconds, require, rss_anon, run, scratch, wait_until
from transfer_cost import measure
from versions import FORMER_RELEASE

PARTS = ("loopback", "far")
HEARTBEAT_MS, ELECTION_MS = 100, 1000
FAR_RTT = "80ms"
MAX_KEYS = 10**9  # a key has nine digits
# For each number of puts in flight: the connections that share them, and the target as a multiple of etcd's rate.
CONNECTIONS = {1: 1, 128: 8, 1024: 16}
TARGETS = {128: 2, 1024: 3}


class Store(NamedTuple):
    """A running group whose first member leads."""

    leader: str
    follower: str
    pids: list[int]
    put_method: str
    key_field: int
    term: Callable[[], int]
    key_counts: Callable[[], set[int]]  # has one element if the members agree


class Load(NamedTuple):
    in_flight: int
    seconds: float
    keys: int


class Figures(NamedTuple):
    rate: float
    p50_ms: float
    p99_ms: float
    member_cpu_us: float  # per put, in all members
    client_cpu_us: float  # per put
    memory_mib: float  # anonymous memory of all members at the end


@contextlib.contextmanager
def our_group(lab: Lab | None, binary: Path = BINARY) -> Iterator[Store]:
    flags = ("--heartbeat", f"{HEARTBEAT_MS}ms", "--election", f"{ELECTION_MS}ms")
    with scratch() as work:
        group = SplitGroup(Path(work), lab, flags) if lab else Group(work, arguments=flags, election=None)
        for replica in group.replicas:
            replica.binary = binary
        with group:
            first = group.replicas[0]
            if group.leader() is not first:
                run("transfer-leader", first.number, server=group)
                wait_until(lambda: group.leader() is first, 30, "the first member to lead")
            yield Store(
                leader=first.address,
                follower=group.replicas[1].address,
                pids=[replica.pid for replica in group.replicas],
                put_method="/streamdiff.v1.KeyValue/Put",
                key_field=2,
                term=lambda: group.status(first)["term"],
                key_counts=lambda: {each["entries"] for each in group.agreed() if each["name"] == "default"},
            )


@contextlib.contextmanager
def etcd_group(lab: Lab | None, program: str | None = None) -> Iterator[Store]:
    flags = (f"--heartbeat-interval={HEARTBEAT_MS}", f"--election-timeout={ELECTION_MS}")
    with scratch() as work:
        group = Etcd(Path(work), *flags, hosts=(lab.left, lab.right, lab.right) if lab else (), program=program)
        try:
            first = group.addresses[0]
            group.transfer_leader(first)
            yield Store(
                leader=first,
                follower=group.addresses[1],
                pids=group.pids,
                put_method="/etcdserverpb.KV/Put",
                key_field=1,
                term=lambda: int(group.status(first)["raftTerm"]),
                key_counts=lambda: set(map(group.key_count, group.addresses)),
            )
        finally:
            group.stop()


def measure_puts(store: Store, load: Load) -> Figures:
    """The store must be empty."""
    connections, seed = CONNECTIONS[load.in_flight], 1
    command = [c_peer("puts", "libnghttp2", "libssl"), *store.leader.split(":"), store.put_method]
    command += map(str, (store.key_field, f"{load.seconds}s", connections, load.in_flight // connections))
    command += map(str, (load.keys, seed))
    what = f"{store.put_method} with {load.in_flight} in flight"
    output: list[float] = []

    def client() -> None:
        done = subprocess.run(command, capture_output=True, text=True)
        require(done.returncode == 0, f"{what}: {done.stderr.strip()}")
        output.extend(map(float, done.stdout.split()))

    term = store.term()
    cost = measure(client, lambda: sum(map(processor_seconds, store.pids)))
    memory = sum(map(rss_anon, store.pids))
    rate, p50, p99, puts = output
    require(store.term() == term, f"{what}: an election disturbed the run")
    stored, expected = store.key_counts(), min(int(puts), load.keys)
    require(stored == {expected}, f"{what}: the members hold {sorted(stored)} keys instead of {expected}")
    return Figures(rate, p50, p99, cost.server_cpu / puts * 1e6, cost.client_cpu / puts * 1e6, memory / MIB)


def print_header() -> None:
    print("\n| part | in flight | store | puts/s | p50 ms | p99 ms | members' CPU µs/put | client's | members' MiB |")
    print("|---" * 9 + "|", flush=True)


def print_row(part: str, load: Load, name: str, rounds: list[Figures]) -> None:
    """Prints medians, and the range of the rate."""

    def formatted(values: Iterable[float]) -> list[str]:
        return [f"{value:,.0f}" if value >= 100 else f"{value:.2f}" for value in values]

    cells = formatted(map(statistics.median, zip(*rounds, strict=True)))
    if len(rounds) > 1:
        rates = formatted(sorted(each.rate for each in rounds))
        cells[0] += f" ({rates[0]} to {rates[-1]})"
    print(f"| {part} | {load.in_flight:,} | {name} | {' | '.join(cells)} |", flush=True)


@contextlib.contextmanager
def network(part: str) -> Iterator[Lab | None]:
    """Enters the leader's host, if the part has a lab."""
    if part == "far":
        with Lab("--rtt", FAR_RTT) as lab, lab.left.entered():
            yield lab
            lab.sound()
    else:
        yield None


def ratios(ours: list[Figures], theirs: list[Figures]) -> list[Figures]:
    """Divides the figures of each round."""
    return [
        Figures(*(own / other if other else float("nan") for own, other in zip(*pair, strict=True)))
        for pair in zip(ours, theirs, strict=True)
    ]


def compare(part: str, load: Load, rounds: int, binaries: list[Path], slowdowns: Slowdowns) -> float:
    """Prints each store's figures and our ratios to them. Returns the median ratio to etcd's rate."""
    former = FORMER_RELEASE
    stores: dict[str, Callable[[Lab | None], contextlib.AbstractContextManager[Store]]] = {}
    for name, binary in zip(("ours", former), binaries, strict=False):
        stores[name] = functools.partial(our_group, binary=binary)
    stores["etcd"] = etcd_group
    results: dict[str, list[Figures]] = {name: [] for name in stores}
    for number in range(rounds):
        for name, start in in_turns(stores.items(), number):
            with network(part) as lab, start(lab) as store:
                results[name].append(measure_puts(store, load))
    ours = results.pop("ours")
    print_row(part, load, "ours", ours)
    for name, theirs in results.items():
        print_row(part, load, name, theirs)
        print_row(part, load, f"ours / {name}", ratios(ours, theirs))
    if former in results:
        now, before = (statistics.median(1e6 / each.rate for each in runs) for runs in (ours, results[former]))
        slowdowns.add(f"{part} with {load.in_flight:,} in flight", now, before)
    return statistics.median(each.rate for each in ratios(ours, results["etcd"]))


def profile(part: str, load: Load) -> None:
    with network(part) as lab, our_group(lab) as store:
        print(f"pids, leader first: {','.join(map(str, store.pids))}")
        print_header()
        print_row(part, load, "ours", [measure_puts(store, load)])


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/bench raft", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help="loopback or far (default: both)")
    parser.add_argument("--in-flight", type=int, nargs="+", choices=CONNECTIONS, default=list(CONNECTIONS))
    parser.add_argument("--seconds", type=float, default=5, help="the length of each run (default: 5)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each store on loopback (default: 3)")
    parser.add_argument("--keys", type=int, default=MAX_KEYS, help="after so many puts, overwrite the same keys")
    parser.add_argument(
        "--profile", action="store_true", help="run only our group, once, and print its pids (default part: loopback)"
    )
    add_former_flag(parser)
    options = parser.parse_args()
    options.parts = options.parts or (["loopback"] if options.profile else PARTS)
    if not set(options.parts) <= set(PARTS):
        parser.error(f"no such part; choose from {', '.join(PARTS)}")
    if min(options.seconds, options.rounds, options.keys) <= 0 or options.keys > MAX_KEYS:
        parser.error(f"--seconds, --rounds and --keys must be positive, and --keys at most {MAX_KEYS}")
    if options.profile and (len(options.parts), len(options.in_flight)) != (1, 1):
        parser.error("--profile takes one part and one value of --in-flight")
    return options


def bench() -> None:
    options = parse_options()
    loads = [Load(in_flight, options.seconds, options.keys) for in_flight in options.in_flight]
    if "far" in options.parts:
        reason = why_not()
        require(reason is None, f"only the part loopback can run here: {reason}")
    if options.profile:
        profile(options.parts[0], loads[0])
        return
    version = etcd_version()
    require(version.startswith("3.5."), f"the targets apply to etcd 3.5, not {version}")
    print(f"{processor()[0]}, {os.cpu_count()} cores; etcd {version}")
    print(f"heartbeat {HEARTBEAT_MS} ms, election timeout {ELECTION_MS} ms; runs of {options.seconds:g} s")
    binaries = builds(options)
    slowdowns = Slowdowns("seconds for a million puts")
    print_header()
    missed = []
    for part in options.parts:
        rounds, targets = (options.rounds, TARGETS) if part == "loopback" else (1, {})
        for load in loads:
            ratio, target = compare(part, load, rounds, binaries, slowdowns), targets.get(load.in_flight, 0)
            if ratio < target:
                missed.append(f"{ratio:.2f} times etcd's rate with {load.in_flight:,} in flight, below {target}")
    slowdowns.show()
    missed += slowdowns.missed
    require(not missed, f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main(bench)
