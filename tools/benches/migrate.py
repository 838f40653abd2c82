"""Measures a live migration into a group of three: the write pause of cutovers under load, and the leader's memory.

pause:  the slowest put that clients see during each change of owner, beside the slowest in the periods between them.
memory: the leader's peak RssAnon above its idle value, beside that of a plain push of the same keys.
"""

import argparse
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))

import streamdiff_grpc
from memory import MIB, Sampler
from migration_load import PREFIX, Writers, fill, keyspace_entries, missing
from migration_workload import is_verified, migrate, status_when
from replica_group import Group
from stores import KINDS
from streamdiff_tools import keyspace, main, require, rss_anon, run, scratch

PAUSE_LIMIT_MS = 1100
MEMORY_LIMIT_MIB = 300
# Freeze and align keep their default limits. The shadow gates would only add waiting time.
ROLLBACK = ("rollback", "--window=0s")
CUTOVER = ("cutover", "--window=0s", "--matches=100", "--p99-difference=1s", "--memory-growth=100%")


def spread(values: list[float]) -> str:
    return f"median {statistics.median(values):.1f} ms, longest {max(values):.1f} ms"


def pause(kind: str, work: Path, options: argparse.Namespace) -> None:
    modules = streamdiff_grpc.stubs(work)
    with KINDS[kind](work) as store, Group(work) as group:
        fill(store, options.keys)
        leader = group.leader()
        migrate(group, "start", "--from", store.url, "--prefix", PREFIX)
        status_when(group, is_verified)
        switching, steady, reported = [], [], []
        with Writers(leader.address, modules, count=8, puts_per_second=options.rate) as writers:
            for command in [CUTOVER, ROLLBACK] * (options.cutovers - 1) + [CUTOVER]:
                start = time.monotonic()
                reported.append(migrate(leader, *command)["last_cutover"]["pause_ms"])
                end = time.monotonic()
                time.sleep(0.3)
                switching.append((start, end))
                steady.append((end + 0.1, time.monotonic()))
        migrate(group, "finish")
        lost = missing(writers.acknowledged, keyspace_entries(group), store.dump())
    rate = len(writers.puts) / (steady[-1][1] - switching[0][0])
    print(f"{kind}: {options.keys:,} keys, {options.cutovers} cutovers with rollbacks between, {rate:.0f} puts/s")
    for name, periods in (("during a change of owner", switching), ("between changes", steady)):
        print(f"  slowest put {name}: {spread([max(writers.milliseconds(*each), default=0) for each in periods])}")
    print(f"  pause that the leader reports: {spread(reported)}")
    print(f"  failed calls {len(writers.failures)}, lost writes {lost}", flush=True)
    require(not writers.failures and lost == 0, f"{lost} writes were lost; failures: {writers.failures[:3]}")
    require(max(writers.milliseconds()) <= PAUSE_LIMIT_MS, f"a put took more than {PAUSE_LIMIT_MS} ms")


def memory(kind: str, work: Path, options: argparse.Namespace) -> None:
    with KINDS[kind](work) as store:
        fill(store, options.memory_keys)
        print(f"{kind}: {options.memory_keys:,} keys")
        source = (store.url, "--prefix", PREFIX)
        ways: dict[str, list[tuple[str, ...]]] = {
            "push": [("push", *source)],
            "migrate": [("migrate", "start", "--from", *source), ("migrate", *CUTOVER)],
        }
        growth = {}
        for name, commands in ways.items():
            (work / name).mkdir()
            with Group(work / name) as group:
                leader = group.leader()
                idle = rss_anon(leader.pid)
                start = time.monotonic()
                with Sampler(leader.pid) as sampler:
                    for command in commands:
                        run(*command, server=leader)
                growth[name] = (sampler.peak - idle) / MIB
                print(f"  {name}: {time.monotonic() - start:.1f} s, leader +{growth[name]:.0f} MiB", flush=True)
                require(group.leader() is leader, "the leader changed during the measurement")
                require(keyspace(leader)["entries"] == options.memory_keys, "keys are missing")
    require(growth["migrate"] <= MEMORY_LIMIT_MIB, f"the migration took more than {MEMORY_LIMIT_MIB} MiB")


def bench() -> None:
    parts = {"pause": pause, "memory": memory}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=parts)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=["etcd"])
    parser.add_argument("--cutovers", type=int, default=20)
    parser.add_argument("--keys", type=int, default=100_000, help="keys during the cutovers")
    parser.add_argument("--rate", type=int, default=500, help="puts per second, each followed by a get")
    parser.add_argument("--memory-keys", type=int, default=1_000_000)
    options = parser.parse_args()
    for name in [options.only] if options.only else parts:
        for kind in options.stores:
            with scratch() as work:
                parts[name](kind, Path(work), options)


if __name__ == "__main__":
    main(bench)
