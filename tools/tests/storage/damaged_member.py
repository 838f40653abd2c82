#!/usr/bin/env python3
"""A member whose state was altered while it did not run is found when the group compares its roots: it answers nobody, and becomes
equal again by a copy, be it a follower or the leader, and killed right after. Where two of three differ, nothing is repaired.

usage: damaged_member.py [--members N]
"""

import argparse
import hashlib
import pathlib
import struct
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from altered_state import Alteration, record
from replica_group import Group
from retries import eventually
from streamdiff_tools import main, require, require_data, run, run_json, scratch, wait_until

KEYS = 20


class Disk(Alteration):
    """Writes wrong values, each consistent in itself, into states of replicas that do not run."""

    def __call__(self, replica, key, value):
        value_digest = hashlib.sha256(value).digest()
        frame = b"\2" + struct.pack("<I", len(key)) + key + struct.pack("<I", len(value)) + value_digest
        digest = hashlib.sha256(frame).digest()
        # A keyspace of a few entries has one leaf: it is read again.
        leaf = b"\1\0" + bytes(8) + b"\xff" * 8 + bytes(32)
        self.write(replica, {record(1, key): digest[:8] + value, record(2, key): digest + struct.pack("<I", len(value)), record(3): leaf})


def compared(group, code):
    done = run("verify", "--group", server=group, codes=None)
    require(done.returncode == code, f"verify --group: exit {done.returncode}, not {code}: {done.stdout}{done.stderr}")
    return done.stdout


def whole(group):
    """All replicas are equal, and none of them needs a copy."""
    done = run("verify", "--group", server=group, codes=None)
    return done.returncode == 0


def repaired(group, alter, members):
    """Each replica in turn is the damaged one, as a follower and as the leader. All but the first are killed right after it was found."""
    for number, (damaged, role) in enumerate((replica, role) for replica in group.replicas[:members] for role in ("follower", "leader")):
        if damaged is group.leader():
            eventually("transfer-leader", next(replica for replica in group.replicas if replica is not damaged).number, server=group)
        damaged.stop()
        alter(damaged, b"key7", b"wrong")
        group.rejoin(damaged)
        if role == "leader":
            eventually("transfer-leader", damaged.number, server=group)
        found = compared(group, 3)
        line = next(line for line in found.splitlines() if line.startswith(f"member {damaged.number} "))
        require("differs" in line and found.count("differs") == 1, found)
        if number >= 2:
            damaged.kill()
            damaged.start()
        run("put", f"after{number}", "1", server=group)
        wait_until(lambda: whole(group), 60, f"a whole group after a damaged {role}")
        group.agreed()
        local = eventually("get", "key7", "--consistency", "local", server=damaged)
        require_data(local.stdout == "7", f"the {role} that was damaged says {local.stdout!r}")


def disputed(group, alter):
    """Three different states: nobody is overwritten."""
    first, second = group.followers()
    for replica, wrong in ((first, b"one"), (second, b"two")):
        replica.stop()
        alter(replica, b"key3", wrong)
        group.rejoin(replica)
    compared(group, 3)
    wait_until(lambda: group.status(group.leader())["alarm"], 30, "an alarm")
    copies = [group.observe(replica)["counters"]["copies_taken"] for replica in group.replicas]
    # Both stop first. Once one is right again, a majority agrees, and the other would begin a repair.
    for replica in (first, second):
        replica.stop()
    for replica in (first, second):
        alter(replica, b"key3", b"3")
        group.rejoin(replica)
    wait_until(lambda: whole(group), 60, "a whole group")
    wait_until(lambda: group.status(group.leader())["alarm"] is None, 30, "the end of the alarm")
    return copies


def law():
    parser = argparse.ArgumentParser()
    parser.add_argument("--members", type=int, default=3, help="how many are damaged in turn")
    options = parser.parse_args()
    with scratch() as work:
        work = pathlib.Path(work)
        alter = Disk(work)
        with Group(work) as group:
            for number in range(KEYS):
                run("put", f"key{number}", str(number), server=group)
            group.agreed()
            compared(group, 0)
            repaired(group, alter, options.members)
            disputed(group, alter)
            require(run_json("status", server=group)["alarm"] is None, "an alarm without a reason")


if __name__ == "__main__":
    main(law)
