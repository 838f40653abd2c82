"""Measures a live migration into a group of three: the write pause of cutovers under load, and the leader's memory.

pause:  the slowest put that clients see during each change of owner, beside the slowest in the periods between them.
memory: the leader's peak RssAnon above its idle value, beside that of a plain push of the same keys.
failovers: Sentinel replaces an owning Redis primary under load, in turn after a crash and on command. The migration
        must suspend whenever the new primary lacks an acknowledged write. A cutover follows.
"""

import argparse
import statistics
import sys
import time
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))

import streamdiff_grpc
from memory import MIB, Sampler
from migration_load import PREFIX, Writers, entries, fill, keyspace_entries, missing
from migration_workload import is_verified, migrate, status_when
from replica_group import Group
from sentinels import SentinelService
from stores import KINDS, Redis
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
    with KINDS[kind](work) as store, Group(work, election=None) as group:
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
            with Group(work / name, election=None) as group:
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


def lacking(primary: Redis, writers: Writers) -> set[bytes]:
    """The acknowledged keys whose value the primary does not have."""
    expected = writers.acknowledged.copy()
    found = primary.clients[0].mget(list(expected))
    return {key for key, value in zip(expected, found, strict=True) if value != expected[key]}


def await_outcome(group: Group, primary: Redis, writers: Writers) -> bool:
    """Waits until a new put has reached the new primary, or the migration is suspended. Returns whether it is."""
    # Puts that were in flight at the failover do not count.
    earlier = len(writers.acknowledged) + len(writers.actions)

    def has_resumed() -> bool:
        return any(primary.get(key) for key in list(writers.acknowledged)[earlier:][-1:])

    phase: str = status_when(group, lambda status: status["phase"] == "suspended" or has_resumed())["phase"]
    return phase == "suspended"


def failovers(work: Path, options: argparse.Namespace) -> None:
    modules = streamdiff_grpc.stubs(work)
    with SentinelService(work, down_after_ms=1000) as service, Group(work, election=None) as group:
        fill(service.primary, options.keys)
        leader = group.leader()
        start = ("start", "--from", service.url, "--prefix", PREFIX)
        migrate(group, *start)
        print(f"sentinel: {options.keys:,} keys, {options.failovers} failovers")
        given_up: set[bytes] = set()
        with Writers(leader.address, modules, count=8, puts_per_second=options.rate) as writers:
            for number in range(options.failovers):
                service.rejoin()
                status_when(group, is_verified)
                writers.advance(10)
                began = time.monotonic()
                is_crash = number % 2 == 0
                if is_crash:
                    service.primary.kill()
                    service.await_failover()
                else:
                    service.fail_over()
                promoted = time.monotonic()
                is_suspended = await_outcome(group, service.primary, writers)
                times = f"promoted after {promoted - began:.1f} s, and {time.monotonic() - promoted:.1f} s later"
                if is_suspended:
                    migrate(group, *start, "--accept-loss")
                lost = lacking(service.primary, writers) - given_up
                outcome = f"{'suspended' if is_suspended else 'resumed'}; Redis lost {len(lost)} acknowledged writes"
                print(f"  {'crash' if is_crash else 'command'}: {times} {outcome}", flush=True)
                require(is_suspended or not lost, "acknowledged writes were lost without a suspension")
                given_up |= lost
            service.rejoin()
            status_when(group, is_verified)
            began = time.monotonic()
            migrate(leader, *CUTOVER)
            ended = time.monotonic()
            writers.advance(10)
        migrate(group, "finish")
        kept = {key: value for key, value in writers.acknowledged.items() if key not in given_up}
        absent = missing(entries(range(options.keys)) | kept, keyspace_entries(group), service.primary.dump())
    slowest = max(writers.milliseconds(began, ended))
    print(f"  cutover: slowest put {slowest:.1f} ms; {len(kept):,} acknowledged writes, {absent} missing", flush=True)
    require(absent == 0, f"{absent} entries were lost without a suspension")
    require(slowest <= PAUSE_LIMIT_MS, f"a put took more than {PAUSE_LIMIT_MS} ms")


def bench() -> None:
    parts = {"pause": pause, "memory": memory}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=[*parts, "failovers"])
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=["etcd"])
    parser.add_argument("--cutovers", type=int, default=20)
    parser.add_argument("--failovers", type=int, default=10)
    parser.add_argument("--keys", type=int, default=100_000, help="keys during the cutovers and failovers")
    parser.add_argument("--rate", type=int, default=500, help="puts per second, each followed by a get")
    parser.add_argument("--memory-keys", type=int, default=1_000_000)
    options = parser.parse_args()
    for name, part in parts.items():
        for kind in options.stores if options.only in (None, name) else []:
            with scratch() as work:
                part(kind, Path(work), options)
    if options.only in (None, "failovers"):
        with scratch() as work:
            failovers(Path(work), options)


if __name__ == "__main__":
    main(bench)
