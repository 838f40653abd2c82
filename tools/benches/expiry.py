"""How soon a group of three deletes keys after their deadlines, and what a mass expiry costs other writes.

tools/bench expiry [--rate 1000] [--seconds 20] [--keys 1000000] [--lead 180]

The mass of keys comes from a Redis, which then expires the same keys beside the group.
"""

import argparse
import contextlib
import dataclasses
import pathlib
import statistics
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))

import grpc

from expiring_keys import wait_for_deadlines
from memory import MIB, Sampler, anonymous
from replica_group import Group
from retries import eventually
from snapshot import judge
from stores import Redis
from streamdiff_grpc import stubs
from streamdiff_tools import keyspace, require, run, scratch, wait_until

VALUE = b"v" * 100
TTL_MS = 2000


@dataclasses.dataclass
class Client:
    messages: Any
    stub: Any

    def put_times(self, is_over: Callable[[], bool]) -> list[float]:
        """The seconds of each put to another keyspace, one at a time and at most 200 a second."""
        times: list[float] = []
        while not is_over():
            request = self.messages.PutRequest(keyspace="other", key=b"%d" % (len(times) % 1000), value=VALUE)
            started = time.perf_counter()
            self.stub.Put(request, timeout=30)
            times.append(time.perf_counter() - started)
            time.sleep(0.005)
        return times


def p99(values: list[float]) -> float:
    require(len(values) >= 2, "too few samples: use more keys")
    return statistics.quantiles(values, n=100, method="inclusive")[98]


def steady(client: Client, rate: int, seconds: int) -> list[bool]:
    """The time from each deadline until a watcher has the deletion."""
    count = rate * seconds
    deleted: dict[bytes, float] = {}
    stream = client.stub.Watch(client.messages.WatchRequest(keyspace="steady", keys_only=True))
    next(stream)

    def watch() -> None:
        for response in stream:
            deleted.update((event.key, time.time()) for event in response.events if event.deleted)
            if len(deleted) == count:
                return

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    calls = {}
    started = time.monotonic()
    for number in range(count):
        time.sleep(max(0, started + number / rate - time.monotonic()))
        request = client.messages.PutRequest(keyspace="steady", key=b"%d" % number, value=VALUE, ttl_ms=TTL_MS)
        calls[request.key] = client.stub.PutExpiring.future(request, timeout=30)
    deadlines = {key: call.result().deadline_ms / 1000 for key, call in calls.items()}
    reached = count / (time.monotonic() - started)
    watcher.join(60)
    stream.cancel()
    require(len(deleted) == count, f"{len(deleted)} of {count} keys expired")
    delays = [deleted[key] - deadline for key, deadline in deadlines.items()]
    require(min(delays) >= 0, f"a key went {-min(delays):.3f} s early")
    print(f"{count:,} keys at {reached:.0f} a second: median delay {statistics.median(delays):.3f} s")
    return [judge("longest delay, s", max(delays), 1), judge("wanted / reached rate", rate / reached, 1.1)]


def session_key(number: int) -> bytes:
    return b"session:%016x" % (number * 0x9E3779B97F4A7C15 % 2**64)


def load(store: Redis, count: int, deadline: float) -> None:
    for first in range(0, count, 10_000):
        pipeline = store.clients[0].pipeline(transaction=False)
        for number in range(first, min(count, first + 10_000)):
            pipeline.set(session_key(number), VALUE, pxat=int(deadline * 1000))
        pipeline.execute()


def mass(work: pathlib.Path, group: Group, client: Client, count: int, lead: int) -> list[bool]:
    """All keys have one deadline, `lead` seconds after the load begins."""
    calm = lead / 10
    last = client.messages.GetRequest(key=max(map(session_key, range(count))))
    deadline = float(int(time.time()) + lead)
    with Redis(work) as store, contextlib.ExitStack() as samplers:
        load(store, count, deadline)
        run("push", store.url, "--ttl", server=group)
        require(keyspace(group.leader())["entries"] == count, "keys are missing before their deadline: raise --lead")
        group.agreed()
        require(time.time() < deadline - calm, "the load took too long: raise --lead")
        time.sleep(max(0, deadline - calm - time.time()))
        before = client.put_times(lambda: time.time() >= deadline - 0.1)
        pids = [replica.pid for replica in group.replicas]
        baselines = [anonymous(pid) for pid in pids]
        peaks = [samplers.enter_context(Sampler(pid)) for pid in pids]
        ends: dict[str, float] = {}

        def is_over() -> bool:
            # Keys with one deadline go in key order, and status would refresh trees.
            if "group" not in ends and not client.stub.Get(last).found:
                ends["group"] = time.time() - deadline
            if "Redis" not in ends and store.clients[0].dbsize() == 0:
                ends["Redis"] = time.time() - deadline
            require(time.time() < deadline + 180, "the keys are still there after 180 s")
            return "group" in ends

        time.sleep(max(0, deadline - time.time()))
        during = client.put_times(is_over)
        wait_until(lambda: is_over() and "Redis" in ends, 120, "Redis's expiry", pause=0.1)
    require(keyspace(group.leader())["entries"] == 0, "keys are left")
    ratio = ends["group"] / ends["Redis"]
    print(f"{count:,} keys with one deadline: {ratio:.1f} times the {ends['Redis']:.1f} s that Redis took")
    print(f"  p99 of other puts: {p99(before) * 1000:.2f} ms before, {p99(during) * 1000:.2f} ms meanwhile")
    growth = max(peak.peak - baseline for peak, baseline in zip(peaks, baselines, strict=True))
    return [
        judge("until the last one is gone, s", ends["group"], 30),
        judge("added memory of a member, MiB", growth / MIB, 64),
        judge("p99 meanwhile / before", p99(during) / p99(before), 2),
    ]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rate", type=int, default=1000, help="keys that expire each second")
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--keys", type=int, default=1_000_000, help="that expire together")
    parser.add_argument("--lead", type=int, default=180, help="seconds in which to load them")
    options = parser.parse_args()
    with scratch() as directory, Group(directory, election=None) as group:
        work = pathlib.Path(directory)
        messages, service = stubs(work)
        # Waits for a leader.
        eventually("put", "first", "value", "--ttl", "1ms", "--keyspace", "first", server=group)
        # A new leader waits for refreshes before it deletes that key.
        wait_for_deadlines(group, {}, "--keyspace", "first")
        with grpc.insecure_channel(group.leader().address) as channel:
            client = Client(messages, service.KeyValueStub(channel))
            results = steady(client, options.rate, options.seconds)
            results += mass(work, group, client, options.keys, options.lead)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
