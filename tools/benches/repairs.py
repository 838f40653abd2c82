"""tools/bench repairs: how long puts take while a member receives what differs, and while the group finds its roots.

usage: repairs.py [--mebibytes N] [--changed PERCENT] [--repairs N] [--roots N] [--entries N]

Three replicas hold N MiB in entries of 1 KB. Again and again one of them is away while some entries change and the logs are cut, and
comes back. Then `verify --group` has all of them find the root of their states after a million entries have changed. Puts follow one
another on one connection to the leader: as long before each of these as beside it. Prints the percentiles of all puts together. Fails
when the 99th percentile rises over LIMIT times in the median.
"""

import argparse
import pathlib
import statistics
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from lagging_member import ENTRY_BYTES, LaggingMember
from replica_group import Group
from steady_writer import SteadyWriter, percentile, report
from streamdiff_grpc import stubs
from streamdiff_tools import main, ndjson, require, run, scratch

LIMIT = 1.25
# What was pushed reaches the disks, and files are compacted.
REST = 4


def measured(name, group, modules, count, prepare, work):
    """Returns what is missed."""
    usual, beside, ratios, times, seconds = [], [], [], [], 3
    for _ in range(count):
        prepare()
        time.sleep(REST)
        before, _ = SteadyWriter(group, modules).beside(lambda: time.sleep(max(1, seconds)))
        during, seconds = SteadyWriter(group, modules).beside(work)
        usual += before
        beside += during
        times.append(seconds)
        ratios.append(percentile(during, 0.99) / percentile(before, 0.99))
    report("alone", usual)
    report(f"beside {name}", beside)
    # A window that is over in a moment has no 99th percentile of its own.
    ratio = statistics.median(ratios) if min(times) > 1 else percentile(beside, 0.99) / percentile(usual, 0.99)
    print(f"{count} {name} of {statistics.median(times):.1f} s: p99 of puts is {ratio:.2f} times the usual", flush=True)
    return [] if ratio <= LIMIT else [f"p99 of puts rises {ratio:.2f} times beside {name}"]


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mebibytes", type=int, default=100)
    parser.add_argument("--changed", type=float, default=10, help="percent of the entries")
    parser.add_argument("--repairs", type=int, default=20)
    parser.add_argument("--roots", type=int, default=5)
    parser.add_argument("--entries", type=int, default=1_000_000, help="that change before each search for roots")
    options = parser.parse_args()
    missed = []
    with scratch() as work:
        work = pathlib.Path(work)
        modules = stubs(work)
        with Group(work, arguments=["--log-keep", "8MiB"], election=None) as group:
            member = LaggingMember(group, work, (options.mebibytes << 20) // ENTRY_BYTES)

            def fall_behind():
                member.falls_behind(options.changed)

            if options.repairs:
                missed += measured("repairs", group, modules, options.repairs, fall_behind, member.returns)
            seeds = iter(range(1, 1 + options.roots))

            def change():
                ndjson(work / "entries.ndjson", options.entries, next(seeds))
                run("push", work / "entries.ndjson", "--keyspace", "many", server=group)

            def verify():
                run("verify", "--group", server=group)

            if options.roots:
                missed += measured("searches for roots", group, modules, options.roots, change, verify)
            verify()
    require(not missed, f"{'; '.join(missed)}; at most {LIMIT}")


if __name__ == "__main__":
    main(law)
