"""tools/bench failover: how long a group of three takes no writes when its leader is killed, and when it hands over.

usage: failover.py [--kills N] [--transfers N]

One client puts small values one after another. After kill -9 of the leader it counts how long the next write takes that is
acknowledged: the median may be MEDIAN and the longest LIMIT, with the default election timeout and with one of 5 s. Around
`transfer-leader` it is the longest time between two acknowledged writes; the median has to be at most GAP.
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

MEDIAN = 0.2
LIMIT = 0.5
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
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--transfers", type=int, default=50)
    options = parser.parse_args()
    with scratch() as work:
        modules = stubs(work)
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
    require(not missed, "; ".join(missed))
    return f"{options.kills} kills, {options.transfers} transfers"


if __name__ == "__main__":
    main(law)
