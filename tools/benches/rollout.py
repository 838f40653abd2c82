"""tools/bench rollout: a fleet on a group of three takes a release at once and one in batches; then the leader dies.

usage: rollout.py [--followers N] [--real N] [--tls] [--untimed]

N followers, each with its own connection, run beside the members, which have default settings. A few are real, and the
others light. Wanted: all have fetched the patch and reported within 10 s of the start of the push; `publish --batch
10%` takes ten batches, at most three times as long, and at most three log entries for each batch; there is no election;
each member stays under 1 GiB; and 30 s after the leader is killed, `rollout status` lists every machine again. A first
step checks that a light follower makes the same calls as a real one.
"""

import argparse
import contextlib
import pathlib
import random
import re
import sys
import time
from typing import Any

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
import hpack

import connection_storm
from background_command import BackgroundCommand
from certificates import Authority
from light_followers import LightFollowers
from local_files import write_tree
from raw_http2 import HEADERS, PREFACE
from replica_group import Group
from streamdiff_tools import Server, main, processor_seconds, require, run, run_json, scratch, wait_until
from tcp_proxy import Fault, Proxy, Stream

TIMEOUT = 300
BATCHES = 10
REPORT = "Rollout/Report"
Call = tuple[str, list[str]]


class Requests(Fault):
    """Records what the clients of a proxy send."""

    def __init__(self) -> None:
        self.sent: dict[int, bytes] = {}

    def filter(self, stream: Stream, data: bytes) -> bytes:
        if not stream.is_reply:
            self.sent[stream.connection.number] = self.sent.get(stream.connection.number, b"") + data
        return data

    def calls(self) -> list[tuple[str, list[str]]]:
        """The method and the names of the headers of each call."""
        calls = []
        for sent in list(self.sent.values()):
            decoder, rest = hpack.Decoder(), sent[len(PREFACE) :]
            while len(rest) >= (end := 9 + int.from_bytes(rest[:3])):
                if rest[3] == HEADERS:
                    headers = {name.decode(): value.decode() for name, value in decoder.decode(rest[9:end], raw=True)}
                    calls.append((headers[":path"].rsplit(".", 1)[1], sorted(headers)))
                rest = rest[end:]
        return calls


def publish(source: pathlib.Path, version: int, server: Any) -> None:
    """The first version has 100 files of 4 kB, and each later one replaces one of them. The third has batches."""
    contents = random.Random(version)
    write_tree(source, {f"{number}.bin": contents.randbytes(4000) for number in range(100 if version == 1 else 1)})
    if version == 3:
        run("publish", source, "default", "--batch", f"{100 // BATCHES}%", server=server)
    else:
        run("publish", source, "default", "--no-wait", server=server)


def machines_at(version: int, server: Any) -> int:
    status = run_json("rollout", "status", server=server)
    return sum(group["counts"]["current"] for group in status["groups"] if group["version"] == version)


def compare_calls(work: pathlib.Path) -> None:
    real, light = Requests(), Requests()
    with Server(work / "alone") as server, Proxy(server.port, real) as first, Proxy(server.port, light) as second:
        publish(work / "first", 1, server)
        with (
            BackgroundCommand(work, "deploy", "default", work / "copy", "--json", server=first) as follower,
            LightFollowers(work, 1, [second.port]) as fleet,
        ):
            wait_until(lambda: machines_at(1, server) == 2, TIMEOUT, "both followers", pause=0.2)

            def compare(version: int, title: str) -> None:
                before = [len(each.calls()) for each in (real, light)]
                publish(work / "first", version, server)
                fleet.wait_for(version, TIMEOUT)
                follower.wait_until(lambda: machines_at(version, server) == 2, "both followers' reports", pause=0.2)
                require_same_calls(real.calls()[before[0] :], light.calls()[before[1] :], title)

            compare(2, "a round")
            compare(3, "a rollout in batches")


def require_same_calls(real: list[Call], light: list[Call], title: str) -> None:
    """The number of reports varies, because a follower merges quick changes, and repeats its report."""
    reports = [[call for call in calls if call[0] == REPORT] for calls in (real, light)]
    rounds = [[call for call in calls if call[0] != REPORT] for calls in (real, light)]
    is_same = rounds[0] == rounds[1] and reports[0][-1] == reports[1][-1]
    require(is_same, f"in {title}, a real follower calls {real},\nbut a light one {light}")
    methods = ", ".join(method for method, _ in rounds[0])
    print(
        f"{title} of either follower: {methods}; reports: {len(reports[0])} real, {len(reports[1])} light", flush=True
    )


def peak_mib(member: Server) -> int:
    return int(re.findall(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{member.pid}/status").read_text())[0]) >> 10


def require_patch(follower: BackgroundCommand) -> None:
    follower.wait_until(lambda: len(follower.lines()) > 1, "the second round")
    require(follower.lines()[1]["patches"] == 1, f"a real follower took no patch: {follower.lines()[1]}")


def roll_out(source: pathlib.Path, group: Group, fleet: LightFollowers, real: list[BackgroundCommand]) -> float:
    """Returns the seconds from the start of the push until the last follower has reported."""
    pids = [member.pid for member in group.replicas] + [fleet.process.pid]
    before, used = fleet.counters(), [processor_seconds(pid) for pid in pids]
    start = time.monotonic()
    publish(source, 2, group)
    after = fleet.wait_for(2, TIMEOUT)
    costs = ", ".join(f"{processor_seconds(pid) - earlier:.1f}" for pid, earlier in zip(pids, used, strict=True))
    wanted = str(fleet.count + len(real))
    run("rollout", "wait", "v2", "--count", wanted, server=group)
    seconds = time.monotonic() - start
    events = {name: after[name] - before[name] for name in ("patches", "misses", "retries", "redirects", "reconnects")}
    counters = [group.status(member)["counters"] for member in group.replicas]
    totals = {name: sum(each[name] for each in counters) for name in ("transfers_queued", "patches_encoded")}
    print(f"rollout: {seconds:.1f} s; processor seconds of the members and the driver: {costs}", flush=True)
    print(", ".join(f"{name} {value}" for name, value in (events | totals).items()), flush=True)
    require(events["patches"] == fleet.count and not events["misses"], "not every follower was given a patch")
    require(events["retries"] + events["reconnects"] <= fleet.count // 100, "more than 1% of the followers retried")
    require(totals["patches_encoded"] <= len(counters), "a member encoded the patch more than once")
    for follower in real:
        require_patch(follower)
    return seconds


def roll_out_in_batches(source: pathlib.Path, group: Group, fleet: LightFollowers, machines: int) -> float:
    """Returns the seconds from the start of `publish` until it has ended, and the followers are idle again."""
    leader = group.leader()
    applied = group.status(leader)["applied"]
    pids = [member.pid for member in group.replicas] + [fleet.process.pid]
    before, used = fleet.counters(), [processor_seconds(pid) for pid in pids]
    start = time.monotonic()
    publish(source, 3, group)
    after = fleet.wait_for(3, TIMEOUT)
    seconds = time.monotonic() - start
    costs = ", ".join(f"{processor_seconds(pid) - earlier:.1f}" for pid, earlier in zip(pids, used, strict=True))
    entries = group.status(leader)["applied"] - applied
    events = {name: after[name] - before[name] for name in ("patches", "misses", "retries", "reconnects", "reports")}
    sizes, most = after["batches"], after["most_switching"]
    print(f"in batches: {seconds:.1f} s; processor seconds of the members and the driver: {costs}")
    print(", ".join(f"{name} {value}" for name, value in events.items()))
    print(f"light followers in each batch: {sizes}; at most {most} were switching")
    print(f"{entries} log entries with the push, or {entries / BATCHES:.1f} for each batch", flush=True)
    require(len(sizes) == BATCHES, f"there were {len(sizes)} batches")
    require(sum(sizes) == fleet.count, "not every follower has switched in a batch")
    require(max(*sizes, most) <= machines // BATCHES, "more than a batch has switched")
    require(entries <= 3 * BATCHES, "more than three log entries for each batch")
    require(events["patches"] == fleet.count and not events["misses"], "not every follower was given a patch")
    require(machines_at(3, group) == machines, "not every machine runs the version")
    return seconds


def kill(leader: Server, group: Group, fleet: LightFollowers, machines: int) -> float:
    """Returns the seconds until the other members list all machines."""
    start, before = time.monotonic(), fleet.counters()
    leader.kill()
    fleet.wait_until(lambda seen: seen["reconnects"] > before["reconnects"], TIMEOUT, "followers to lose the leader")
    after = fleet.wait_for(3, TIMEOUT)
    wait_until(lambda: machines_at(3, group) == machines, TIMEOUT, "the complete list", pause=0.5)
    seconds = time.monotonic() - start
    moved, retries = (after[name] - before[name] for name in ("reconnects", "retries"))
    print(f"failover: {seconds:.1f} s; {moved} followers reconnected, with {retries} failed calls", flush=True)
    return seconds


def measure(work: pathlib.Path, options: argparse.Namespace) -> tuple[float, float, float, int]:
    authority = Authority(work / "ca") if options.tls else None
    identity = authority.client("fleet") if authority else None
    source, machines = work / "source", options.followers
    with contextlib.ExitStack() as stack:
        group = stack.enter_context(Group(work, arguments=authority.node().flags if authority else (), election=None))
        group.client_flags = tuple(identity.flags) if identity else ()
        publish(source, 1, group)
        group.agreed()
        leader = group.leader()
        term = group.status(leader)["term"]
        real = []
        for name in (f"real-{number}" for number in range(options.real)):
            arguments = ("deploy", "default", work / name, "--json", "--name", name, *group.client_flags)
            real.append(stack.enter_context(BackgroundCommand(work, *arguments, server=group)))
        ports = [member.port for member in group.replicas]
        fleet = stack.enter_context(LightFollowers(work, machines - options.real, ports, identity))
        fleet.wait_for(1, TIMEOUT)
        wait_until(lambda: machines_at(1, group) == machines, TIMEOUT, "the first reports", pause=0.5)
        used = sum(processor_seconds(member.pid) for member in group.replicas)
        time.sleep(10)
        idle = (sum(processor_seconds(member.pid) for member in group.replicas) - used) / 10
        print(f"{machines} idle followers cost the members {idle:.0%} of a core", flush=True)

        rollout = roll_out(source, group, fleet, real)
        ratio = roll_out_in_batches(source, group, fleet, machines) / rollout
        print(f"{BATCHES} batches take {ratio:.2f} times as long as the plain rollout", flush=True)
        terms = [group.status(member)["term"] for member in group.replicas]
        require(set(terms) == {term}, f"an election has happened: term {term} became {terms}")
        for number in range(options.real):
            run("verify", work / f"real-{number}/current", server=group)
        peaks = {member.number: peak_mib(member) for member in group.replicas}
        failover = kill(leader, group, fleet, machines)
        peaks |= {member.number: peak_mib(member) for member in group.replicas if member is not leader}
        print("peak resident memory:", ", ".join(f"{peak} MiB" for peak in peaks.values()), flush=True)
        for follower in real:
            require(follower.process.poll() is None, f"a real follower has ended: {follower.stderr.read_text()}")
    return rollout, ratio, failover, max(peaks.values())


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench rollout")
    parser.add_argument("--followers", type=int, default=10_000, help="followers, a multiple of ten (10000)")
    parser.add_argument("--real", type=int, default=3, help="real followers among them (3)")
    parser.add_argument("--tls", action="store_true", help="use TLS for clients and members")
    parser.add_argument("--untimed", action="store_true", help="do not check the times, as for a debug build")
    options = parser.parse_args()
    # A share is rounded down, so any rest would make another batch.
    require(options.followers % BATCHES == 0, f"--followers: choose a multiple of {BATCHES}")
    require(options.followers // BATCHES > options.real, "--followers: choose enough for a light one in each batch")
    # A follower that is redirected to the leader opens a second connection.
    require(connection_storm.allows(options.followers * 17 // 10), "raise the hard limit of open files")
    with scratch() as work:
        compare_calls(pathlib.Path(work))
        rollout, ratio, failover, peak = measure(pathlib.Path(work), options)
    told = f"{options.followers} followers in {rollout:.1f} s, in batches {ratio:.2f} times as long, "
    told += f"listed again in {failover:.1f} s, at most {peak} MiB"
    is_quick = options.untimed or (rollout <= 10 and ratio <= 3 and failover <= 30)
    require(is_quick and peak < 1024, f"{told}; wanted 10 s, 3 times, 30 s and under 1024 MiB")
    return told


if __name__ == "__main__":
    main(bench)
