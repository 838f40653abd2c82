"""tools/bench catch_up: what it takes to bring a member up to date that the logs have left behind.

usage: catch_up.py [--mebibytes N] [--changed PERCENT…]

Three replicas hold N MiB in entries of 1 KB (1024). One is stopped while some of them change and the logs are cut. Prints the
bytes on its sockets both ways, and the seconds from its start until it serves. Fails above 1.1 times the changed entries and
0.4 KiB for each leaf that differs, or 1.05 times everything. After 1 % etcd stands beside it, which sends everything.
"""

import argparse
import pathlib
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from etcd_catch_up import EtcdLaggingMember
from lagging_member import ENTRY_BYTES, VALUE_BYTES, LaggingMember, allowed_bytes
from replica_group import Group
from streamdiff_tools import main, require, scratch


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


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mebibytes", type=int, default=1024)
    parser.add_argument("--changed", type=float, nargs="+", default=[0.01, 1, 20], help="percent of the entries")
    options = parser.parse_args()
    entries = (options.mebibytes << 20) // ENTRY_BYTES
    missed, figures = [], {}
    with scratch() as work:
        work = pathlib.Path(work)
        with Group(work, arguments=["--log-keep", "1MiB"], election=None) as group:
            member = LaggingMember(group, work, entries)
            for percent in options.changed:
                changed = member.falls_behind(percent)
                taken, seconds = member.catches_up(900)
                figures[percent] = taken, seconds
                limit = allowed_bytes(changed, entries)
                print(
                    f"{percent} % of {entries} entries changed: {taken / 1e6:.2f} MB of {limit / 1e6:.2f} allowed, "
                    f"{taken / (entries * ENTRY_BYTES):.4f} of everything, whole {seconds:.1f} s after its start",
                    flush=True,
                )
                if taken > limit:
                    missed.append(f"{taken} bytes after {percent} %, over {limit:.0f}")
            member.verify()
    if 1 in figures:
        with scratch() as work:
            missed += beside_etcd(pathlib.Path(work), entries, *figures[1])
    require(not missed, "; ".join(missed))


if __name__ == "__main__":
    main(law)
