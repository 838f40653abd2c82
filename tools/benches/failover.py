"""tools/bench failover: how long a group takes no writes when it loses its leader or a site, and when it hands over.

usage: failover.py [local | sites] [--kills N] [--transfers N] [--elections N] [--no-former]

local: a group of three on loopback. One client puts small values one after another. After kill -9 of the leader it
counts how long the next write takes that is acknowledged: the median may be MEDIAN and the longest LIMIT, with the
default election timeout and with one of 5 s. Around `transfer-leader` it is the longest time between two acknowledged
writes; the median has to be at most GAP.

sites: 80 ms between the sites, in under five minutes.
- A planned move of three voters to the west may lose no write, and may take MOVE seconds.
- The east is killed or frozen, and a learner in the west is forced. Ten machines must run a hotfix within FOLLOW
  seconds of its `ready`.
- The leader of three voters in three sites is frozen, in turns with the former release. The time to the next write is
  the mean of --elections, because the timeouts are random.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import statistics
import sys
import threading
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from group_client import GroupClient
from peer_network import PeerNetwork
from replica_group import Group
from site_failover import MACHINES, ROUND_TRIP, forced_failover, planned_move
from slowdowns import Slowdowns, add_former_flag, builds, in_turns
from streamdiff_grpc import stubs
from streamdiff_tools import freeze, main, require, run, scratch, wait_until

import grpc

MEDIAN = 0.2
LIMIT = 0.5
GAP = 0.030
MOVE = 30
FOLLOW = 10


class Writer(threading.Thread):
    """Puts one value after another until it is told to end."""

    def __init__(self, client):
        super().__init__(daemon=True)
        self.client, self.ends = client, False
        self.acknowledged = []  # begin and end of each write, in seconds

    def run(self):
        while not self.ends:
            begin = time.monotonic()
            try:
                self.client.put(b"%d" % (len(self.acknowledged) % 1000), b"v" * 100)
                self.acknowledged.append((begin, time.monotonic()))
            except grpc.RpcError:
                if not self.client.was_redirected:
                    time.sleep(0.01)

    def next(self, moment, seconds=60):
        """When the first write was acknowledged that began after `moment`."""
        wait_until(lambda: self.acknowledged and self.acknowledged[-1][0] > moment, seconds, "the next acknowledged write")
        return next(end for begin, end in self.acknowledged if begin > moment)

    def longest_gap(self, begin, end):
        """The longest time between two acknowledgements, of those that lie between `begin` and `end` at least in part."""
        ends = [each for _, each in self.acknowledged]
        return max(later - earlier for earlier, later in zip(ends, ends[1:]) if later > begin and earlier < end)


def settled(group):
    """Waits until the leader hears all others."""

    def hears_all():
        members = (group.status(group.leader()) or {"members": []})["members"]
        return members and all(member["state"] in ("leader", "follower") for member in members)

    wait_until(hears_all, 60, "a complete group")


def after_kill(group, writer):
    leader = group.leader()
    writer.next(time.monotonic())
    moment = time.monotonic()
    leader.kill()
    taken = writer.next(moment) - moment
    group.rejoin(leader)
    settled(group)
    return taken


def around_transfer(group, writer, target):
    writer.next(time.monotonic())
    begin = time.monotonic()
    run("transfer-leader", target.number, server=group)
    end = time.monotonic()
    writer.next(end)
    gap = writer.longest_gap(begin, end)
    settled(group)
    return gap


def percentile(values, share):
    return sorted(values)[min(len(values) - 1, int(len(values) * share))]


def after_freeze(group, modules):
    """Asks the other members for the next write, so that no timeout of the client counts."""
    leader = group.leader()
    client = GroupClient([replica for replica in group.replicas if replica is not leader], modules)

    def writes():
        with contextlib.suppress(grpc.RpcError):
            return client.put(b"key", b"value", timeout=5)

    freeze(leader.pid)
    moment = time.monotonic()
    wait_until(writes, 60, "the next acknowledged write", pause=0.01)
    taken = time.monotonic() - moment
    os.kill(leader.pid, signal.SIGCONT)
    wait_until(lambda: group.observe(leader)["leader"] not in (0, leader.number), 60, "the former leader to follow")
    settled(group)
    return taken


def distant_elections(options, modules):
    """The mean time to the next write for each build."""
    with contextlib.ExitStack() as stack:
        times = {}
        for binary in builds(options):
            group = Group(stack.enter_context(scratch()), network=PeerNetwork(delay=ROUND_TRIP / 2), election=None)
            for replica in group.replicas:
                replica.binary = binary
            settled(stack.enter_context(group))
            times[group] = []
        for repeat in range(options.elections):
            for group in in_turns(times, repeat):
                times[group].append(after_freeze(group, modules))
        return [statistics.mean(each) for each in times.values()]


def sites(options, modules):
    """Prints its rows, and returns the missed limits."""
    missed = []
    move = planned_move()
    print(
        f"planned move: {move.seconds:.1f} s, none of {move.writes} writes lost, longest pause {move.longest_pause:.1f} s",
        flush=True,
    )
    if move.seconds > MOVE:
        missed.append(f"a planned move takes {move.seconds:.1f} s; at most {MOVE}")
    for loss in ("killed", "frozen"):
        seconds = forced_failover(is_frozen=loss == "frozen")
        row = f"east {loss}: {MACHINES} machines run a hotfix {seconds:.1f} s after the survivor's ready"
        print(row, flush=True)
        if seconds > FOLLOW:
            missed.append(f"{row}; at most {FOLLOW}")
    now, *former = distant_elections(options, modules)
    print(f"frozen leader, three sites: next write after {now:.2f} s, the mean of {options.elections}")
    slowdowns = Slowdowns()
    for before in former:
        slowdowns.add("an election", now, before)
    slowdowns.show()
    return missed + slowdowns.missed


def local(options, modules):
    """Prints its rows, and returns the missed limits."""
    gaps, losses = [], {}
    for election in ("500ms", "5s"):
        with scratch() as folder, Group(folder, election=election) as group:
            settled(group)
            writer = Writer(GroupClient(group.replicas, modules))
            writer.start()
            while len(gaps) < options.transfers:
                gaps.append(around_transfer(group, writer, group.followers()[len(gaps) % 2]))
            losses[election] = [after_kill(group, writer) for _ in range(options.kills)]
            writer.ends = True
            writer.join()
    missed = []
    if gaps:
        median, late, longest = (each * 1000 for each in (statistics.median(gaps), percentile(gaps, 0.95), max(gaps)))
        print(f"transfer-leader: gap {median:.1f} ms, p95 {late:.1f} ms, longest {longest:.1f} ms")
        if median > GAP * 1000:
            missed.append(f"a transfer stops writes for {median:.1f} ms; at most {GAP * 1000:.0f}")
    for election, times in losses.items() if options.kills else ():
        row = f"kill -9 with --election {election}: median {statistics.median(times):.3f} s, longest {max(times):.3f} s"
        print(row)
        if statistics.median(times) > MEDIAN or max(times) > LIMIT:
            missed.append(f"{row}; at most {MEDIAN} and {LIMIT}")
    return missed


def law():
    parts = {"local": local, "sites": sites}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", nargs="?", choices=parts)
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--transfers", type=int, default=50)
    parser.add_argument("--elections", type=int, default=40)
    add_former_flag(parser)
    options = parser.parse_args()
    chosen = [options.part] if options.part else list(parts)
    with scratch() as work:
        modules = stubs(work)
        missed = [limit for name in chosen for limit in parts[name](options, modules)]
    require(not missed, "; ".join(missed))
    return " and ".join(chosen)


if __name__ == "__main__":
    main(law)
