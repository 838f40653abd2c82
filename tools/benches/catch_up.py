"""tools/bench catch_up: what it takes to bring a member up to date that the logs have left behind.

usage: catch_up.py [--mebibytes N] [--changed PERCENT…] [--far [--rtt TIME] [--rate RATE]]

Three replicas hold N MiB in entries of 1 KB (1024). One is stopped while some of them change and the logs are cut. Prints the
bytes on its sockets both ways, and the seconds from its start until it serves. Fails above 1.1 times the changed entries and
0.4 KiB for each leaf that differs, or 1.05 times everything. After 1 % etcd stands beside it, which sends everything.

With --far, the member is behind 100 Mbit/s and 40 ms, and etcd does not run. An empty replica then joins from there.
"""

import argparse
import pathlib
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from etcd_catch_up import EtcdLaggingMember
from hosted_group import HostedServer
from lab import Lab, why_not
from lagging_member import ENTRY_BYTES, VALUE_BYTES, LaggingMember, allowed_bytes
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


def beside_etcd(work, entries, taken, seconds):
    """The same case. Returns what is missed."""
    peer = EtcdLaggingMember(work, entries, VALUE_BYTES * 4 // 3)
    try:
        theirs, duration = peer.catches_up(1)
    finally:
        peer.group.stop()
    print(
        f"etcd after 1 %: {theirs / 1e6:.2f} MB, {duration:.1f} s; ours are 1/{theirs / taken:.0f} of the bytes and "
        f"1/{duration / seconds:.1f} of the time",
        flush=True,
    )
    missed = []
    if theirs < 50 * taken:
        missed.append("more than 1/50 of etcd's bytes")
    if duration < 8 * seconds:
        missed.append("more than 1/8 of etcd's time")
    return missed


def catch_ups(member, entries, percents):
    """Returns what is missed, and the bytes and seconds for each percentage."""
    missed, figures = [], {}
    for percent in percents:
        changed = member.falls_behind(percent)
        taken, seconds = member.catches_up(3600)
        figures[percent] = taken, seconds
        limit = allowed_bytes(changed, entries)
        print(
            f"{percent} % of {entries} entries changed: {taken / 1e6:.2f} MB of {limit / 1e6:.2f} allowed, "
            f"{taken / (entries * ENTRY_BYTES):.4f} of everything, whole {seconds:.1f} s after its start",
            flush=True,
        )
        if taken > limit:
            missed.append(f"{taken} bytes after {percent} %, over {limit:.0f}")
    return missed, figures


def on_loopback(entries, options):
    with scratch() as work, Group(pathlib.Path(work), arguments=["--log-keep", "1MiB"], election=None) as group:
        member = LaggingMember(group, pathlib.Path(work), entries)
        missed, figures = catch_ups(member, entries, options.changed)
        member.verify()
    if 1 in figures:
        with scratch() as work:
            missed += beside_etcd(pathlib.Path(work), entries, *figures[1])
    return missed


def behind_link(entries, options):
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    with scratch() as work, Lab("--rtt", options.rtt, "--rate", options.rate) as lab, lab.left.entered():
        work = pathlib.Path(work)
        with HostedGroup(work, lab) as group:
            run("transfer-leader", "1", server=group, codes=None)
            member = LaggingMember(group, work, entries, replica=group.replicas[2])
            missed, _ = catch_ups(member, entries, options.changed)
            missed += joins(group, lab, work, entries)
            group.agreed(600)
            member.verify()
    return missed


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mebibytes", type=int, default=1024)
    parser.add_argument("--changed", type=float, nargs="+", default=[0.01, 1, 20], help="percent of the entries")
    parser.add_argument("--far", action="store_true", help="put the member behind a link; needs root")
    parser.add_argument("--rtt", default="40ms")
    parser.add_argument("--rate", default="100mbit")
    options = parser.parse_args()
    entries = (options.mebibytes << 20) // ENTRY_BYTES
    missed = (behind_link if options.far else on_loopback)(entries, options)
    require(not missed, "; ".join(missed))


if __name__ == "__main__":
    main(law)
