#!/usr/bin/env python3
"""A member that the logs have left behind receives what differs, from whoever is up to date, and is whole again; also when it and
others are killed in the middle.

usage: catch_up.py [--entries N] [--changed PERCENT] [--kills N] [--small-disks] [--seed S]
"""

import argparse
import pathlib
import random
import shutil
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from broken_disk_shim import use_small_disks
from lagging_member import ENTRY_BYTES, Churn, LaggingMember, SmallChurn
from replica_group import Group
from streamdiff_tools import main, require, run, scratch, wait_until


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--entries", type=int, default=60_000)
    parser.add_argument("--changed", type=float, default=1, help="percent of the entries")
    parser.add_argument("--kills", type=int, default=4)
    parser.add_argument("--small-disks", action="store_true", help="logs are trimmed after a tenth of the data")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    times = random.Random(options.seed)
    with scratch() as work:
        work = pathlib.Path(work)
        group = Group(work, arguments=["--log-keep", "1MiB"])
        if options.small_disks:
            use_small_disks(work, *group.replicas)
        with group:
            member = LaggingMember(group, work, options.entries, options.seed, churn=SmallChurn if options.small_disks else Churn)
            changed = member.falls_behind(options.changed)
            taken, seconds = member.catches_up()
            # Each changed entry lies in a leaf of its own; of each, digests travel too.
            wanted = int(changed * (1.1 * ENTRY_BYTES + 400)) + (64 << 10)
            require(taken <= wanted, f"{taken} bytes for {changed} changed entries, not {wanted}")

            # Whoever is killed, and whenever: the next start goes on.
            member.falls_behind(options.changed)
            member.replica.start()
            for number in range(options.kills):
                time.sleep(times.uniform(0.2, 1.5))
                others = [replica for replica in group.replicas if replica is not member.replica]
                victim = times.choice(others) if number % 2 else member.replica
                victim.kill()
                victim.start()
            group.leader()
            group.agreed(120)
            member.verify()
            # Of three replicas one is gone and one is behind the logs: the group takes writes again by itself.
            member.falls_behind(options.changed)
            leader = group.leader()
            gone = next(replica for replica in group.replicas if replica not in (member.replica, leader))
            gone.kill()
            member.replica.start()
            wait_until(lambda: member.counter("copies_taken") == 1, 120, "a copy from the only whole replica")
            run("put", "after", "1", "--keyspace", "other", server=group)
            gone.start()
            group.agreed(120)
            member.verify()

            # The log alone is enough to remain a member: the state comes from the others.
            member.replica.stop()
            (state,) = member.replica.data_dir.glob("state*")
            shutil.rmtree(state)
            member.catches_up()
            member.verify()
            for replica in group.replicas:
                wait_until(lambda: len(list(replica.data_dir.glob("state*"))) == 1, 30, f"node {replica.number} to keep one state")
        return f"{changed} of {options.entries} entries changed: {taken / 1000:.0f} kB, {seconds:.1f} s after the start"


if __name__ == "__main__":
    main(law)
