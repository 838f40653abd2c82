"""tools/bench failover: how long a group of three takes no writes when its leader is killed, and when it hands over.

usage: failover.py [--kills N] [--transfers N]

One client puts small values one after another. After kill -9 of the leader it counts how long the next write takes that is
acknowledged; 95 % have to within LIMIT. Around `transfer-leader` it is the longest time between two acknowledged writes; the
median has to be at most GAP.
"""

import argparse
import pathlib
import statistics
import sys
import threading
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from group_client import GroupClient
from replica_group import Group
from streamdiff_grpc import stubs
from streamdiff_tools import main, require, run, scratch, wait_until

import grpc

LIMIT = 1.5
SHARE = 0.95
GAP = 0.030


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


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--transfers", type=int, default=50)
    options = parser.parse_args()
    with scratch() as work:
        modules = stubs(work)
        with Group(work, election=None) as group:
            settled(group)
            writer = Writer(GroupClient(group.replicas, modules))
            writer.start()
            gaps = []
            for number in range(options.transfers):
                leader = group.leader()
                others = [replica for replica in group.replicas if replica is not leader]
                gaps.append(around_transfer(group, writer, others[number % 2]))
            losses = [after_kill(group, writer) for _ in range(options.kills)]
            writer.ends = True
            writer.join()
    missed = []
    if gaps:
        median, late, longest = (each * 1000 for each in (statistics.median(gaps), percentile(gaps, 0.95), max(gaps)))
        print(f"transfer-leader: gap {median:.1f} ms, p95 {late:.1f} ms, longest {longest:.1f} ms")
        if median > GAP * 1000:
            missed.append(f"a transfer stops writes for {median:.1f} ms; at most {GAP * 1000:.0f}")
    if losses:
        share = sum(each <= LIMIT for each in losses) / len(losses)
        median, late, longest = statistics.median(losses), percentile(losses, 0.95), max(losses)
        print(f"kill -9: {share:.0%} within {LIMIT} s, median {median:.2f} s, p95 {late:.2f} s, longest {longest:.2f} s")
        if share < SHARE:
            missed.append(f"after a kill {share:.0%} of the next writes come within {LIMIT} s; at least {SHARE:.0%}")
    require(not missed, "; ".join(missed))
    return f"{options.kills} kills, {options.transfers} transfers"


if __name__ == "__main__":
    main(law)
