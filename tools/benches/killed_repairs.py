"""tools/bench killed_repairs: what a kill costs while a member receives what differs.

usage: killed_repairs.py [--mebibytes N] [--changed PERCENT] [--repairs N] [--kills N] [--seed S]

Three replicas hold N MiB in entries of 1 KB. One of them is away while some of them change and the logs are cut. While it catches up,
it, the replica that sends, and the leader are killed in turn. Counts all bytes between the replicas, beside those of a repair that
nobody disturbs. Fails when a kill costs more than LIMIT bytes in the mean, or when states differ at the end.
"""

import argparse
import pathlib
import random
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from lagging_member import ENTRY_BYTES, LaggingMember
from peer_network import PeerNetwork
from replica_group import Group
from streamdiff_tools import main, require, run, scratch, wait_until

LIMIT = 8 << 20


def disturb(group, member, kills, times, before):
    """Kills replicas until the member is whole, at most so often. Returns how often."""
    for number in range(kills):
        time.sleep(times.uniform(0.1, 0.8))
        if member.copies() > before:
            return number
        leader = group.leader()
        (source,) = (replica for replica in group.replicas if replica not in (leader, member.replica))
        victim = (member.replica, source, leader)[number % 3]
        victim.kill()
        victim.start()
    return kills


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mebibytes", type=int, default=256)
    parser.add_argument("--changed", type=float, default=50, help="percent of the entries")
    parser.add_argument("--repairs", type=int, default=50)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    times, network, costs, all_kills = random.Random(options.seed), PeerNetwork(), [], 0
    with scratch() as work:
        work = pathlib.Path(work)
        with Group(work, network=network, arguments=["--log-keep", "8MiB"], election=None) as group:
            member = LaggingMember(group, work, (options.mebibytes << 20) // ENTRY_BYTES)
            usual = None
            for _ in range(options.repairs + 1):
                member.falls_behind(options.changed)
                copies, carried, started = member.copies(), network.carried, time.monotonic()
                member.replica.start()
                kills = disturb(group, member, options.kills, times, copies) if usual else 0
                wait_until(lambda: member.copies() > copies, 300, "a copy of the state", pause=0.05)
                group.leader()
                group.agreed(120)
                taken, seconds = network.carried - carried, time.monotonic() - started
                if usual is None:
                    usual = taken
                    print(f"undisturbed: {taken / 1e6:.1f} MB, {seconds:.1f} s", flush=True)
                elif kills:
                    all_kills += kills
                    costs.append((taken - usual) / kills)
                    print(f"{kills} kills: {taken / 1e6:.1f} MB, {seconds:.1f} s, {costs[-1] / 1e6:.2f} MB a kill", flush=True)
            member.verify()
            run("verify", "--group", server=group)
    require(costs and max(costs) <= LIMIT, f"a kill costs up to {max(costs, default=0) / 1e6:.2f} MB; at most {LIMIT / 1e6:.2f}")
    return f"{all_kills} kills in {len(costs)} repairs: up to {max(costs) / 1e6:.2f} MB each"


if __name__ == "__main__":
    main(law)
