"""tools/bench far_member: what a member behind a link receives when the logs have left it behind, and when it is new.

usage: far_member.py [--mebibytes N] [--changed PERCENT…] [--rtt TIME] [--rate RATE]

Three replicas hold N MiB in entries of 1 KB; one of them is behind 100 Mbit/s and 40 ms. It is stopped while some entries change and
the logs are cut. Then another replica, with an empty directory, joins from there. Prints the bytes both ways and the seconds. Fails
above 1.1 times the changed entries and 0.4 KiB for each leaf that differs, or 1.05 times everything.
"""

import argparse
import pathlib
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from hosted_group import HostedServer
from lab import Lab, why_not
from lagging_member import ENTRY_BYTES, LaggingMember, allowed_bytes
from replica_group import Group
from streamdiff_tools import main, require, run, scratch


class HostedGroup(Group):
    """Replicas 1 and 2 are in one host of a lab, replica 3 is in the other."""

    client_flags = ("--insecure",)

    def __init__(self, directory, lab):
        hosts = (lab.left, lab.left, lab.right)
        self.replicas = [HostedServer(host, directory / f"node-{number}", number) for number, host in enumerate(hosts, 1)]
        peers = ",".join(f"{replica.number}={replica.address}" for replica in self.replicas)
        for replica in self.replicas:
            replica.given += ("--peers", peers)
        self.address = ",".join(replica.address for replica in self.replicas[:2])


def joins(group, lab, work, entries):
    """An empty replica becomes a member. Returns what is missed."""
    new = HostedServer(lab.right, work / "node-4", 4, "--join")
    group.replicas.append(new)
    new.start()
    started = time.monotonic()
    run("member", "add", f"4={new.address}", "--promote", "--wait", "1h", server=group, timeout=3600)
    seconds = time.monotonic() - started
    taken, limit = group.status(new)["counters"]["copy_bytes"], 1.05 * entries * ENTRY_BYTES
    print(f"a new member: {taken / 1e6:.2f} MB of {limit / 1e6:.2f} allowed, a voter after {seconds:.1f} s", flush=True)
    require(taken > 0, "the new member took no copy")
    return [f"{taken} bytes for a new member"] if taken > limit else []


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mebibytes", type=int, default=1024)
    parser.add_argument("--changed", type=float, nargs="+", default=[0.01, 1, 20], help="percent of the entries")
    parser.add_argument("--rtt", default="40ms")
    parser.add_argument("--rate", default="100mbit")
    options = parser.parse_args()
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    entries, missed = (options.mebibytes << 20) // ENTRY_BYTES, []
    with scratch() as work, Lab("--rtt", options.rtt, "--rate", options.rate) as lab, lab.left.entered():
        work = pathlib.Path(work)
        with HostedGroup(work, lab) as group:
            run("transfer-leader", "1", server=group, codes=None)
            member = LaggingMember(group, work, entries, replica=group.replicas[2])
            for percent in options.changed:
                changed = member.falls_behind(percent)
                taken, seconds = member.catches_up(3600)
                limit = allowed_bytes(changed, entries)
                print(
                    f"{percent} % of {entries} entries changed: {taken / 1e6:.2f} MB of {limit / 1e6:.2f} allowed, whole "
                    f"{seconds:.1f} s after its start",
                    flush=True,
                )
                missed += [f"{taken} bytes after {percent} %"] if taken > limit else []
            missed += joins(group, lab, work, entries)
            group.agreed(600)
            member.verify()
    require(not missed, "; ".join(missed))


if __name__ == "__main__":
    main(law)
