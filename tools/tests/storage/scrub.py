#!/usr/bin/env python3
"""Entries that nobody asks for, altered or removed by another program while the replica did not run, are found: by `verify --deep` at
once, and by the replica itself within --scrub-period. No altered value is ever returned. A replica alone says so until they are
written again; a member of a group becomes equal to the others by a copy of what it lacks."""

import pathlib
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from altered_state import Alteration
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, main, observe, require, require_data, run, run_json, scratch, status, wait_until

KEYS = 200


def fill(server):
    lines = (f'{{"key":"key{number:03}","value":"value {number}"}}\n' for number in range(KEYS))
    run("push", "-", stdin="".join(lines), server=server)


def deep(server, code):
    """What each replica that `server` names has found."""
    found = run_json("verify", "--deep", server=server, codes=(code,))
    require(found["sound"] == (code == 0), f"exit {code}, and it says {found}")
    for replica in found["replicas"]:
        require(replica["complete"] and replica["bytes"] > 0 and replica["bytes_per_second"] > 0, f"not all was read: {replica}")
    return found["replicas"]


def alone(work, alter):
    damages = {  # What another program does to an entry, and how a read of it ends.
        "key011": (alter.alter_value, 3),
        "key111": (alter.remove_value, 3),
        "key177": (alter.remove_entry, 1),
    }
    with Server(work / "alone") as server:
        fill(server)
        (replica,) = deep(server, 0)
        require(replica["entries"] == KEYS, f"{KEYS} entries, it has read {replica['entries']}")
        status(server)  # brings the Merkle tree up to date
        for key, (damage, code) in damages.items():
            require(server.stop() == 0, "it did not stop well")
            damage(server, key.encode())
            server.start()
            done = run("get", key, server=server, codes=(code,))
            require_data(done.stdout == "", f"{key} was returned: {done.stdout!r}")
            (replica,) = deep(server, 3)
            require(replica["damage_count"] == 1, f"{key}: {replica}")
            (found,) = replica["damages"]
            if code == 3:
                require((found["keyspace"], found["key"]) == ("default", key), f"{key}: {found}")
            else:
                require(found["key"] <= key and "entries, its range has" in found["detail"], f"{key}: {found}")
            lines = run("verify", "--deep", server=server, codes=(3,)).stdout.splitlines()
            require("1 damaged" in lines[0] and "B/s)" in lines[0], f"{lines}")
            wait_until(lambda: status(server)["alarm"], 60, "an alarm")
            run("put", key, "again", server=server)
            deep(server, 0)
            wait_until(lambda: status(server)["alarm"] is None, 60, "the end of the alarm")
        require(server.stop() == 0, "it did not stop well")
        alter.alter_value(server, b"key050")
    # Nobody asks now.
    with Server(work / "alone", "--scrub-period", "1s") as server:
        wait_until(lambda: "key050" in (status(server)["alarm"] or ""), 60, "an alarm by a scrub")
        wait_until(lambda: observe(server)["counters"]["scrubs"] > 0, 60, "the end of the scrub")
        counters = status(server)["counters"]
        require(counters["scrubs"] > 0 and counters["scrubbed_bytes"] > 0 and "last_scrub_seconds_ago" in counters, f"{counters}")


def member(work, alter):
    with Group(work, arguments=("--scrub-period", "1s")) as group:
        fill(group)
        group.agreed()
        deep(group, 0)
        copies = 0
        for number, damage in enumerate((alter.alter_value, alter.remove_value, alter.remove_entry)):
            key = f"key{number:03}"
            damaged = group.followers()[0]
            damaged.stop()
            damage(damaged, key.encode())
            before = [group.observe(replica)["counters"]["copies_taken"] for replica in group.replicas if replica is not damaged]
            group.rejoin(damaged)
            wait_until(lambda: (group.status(damaged) or {"counters": {"copies_taken": 0}})["counters"]["copies_taken"], 30, "a copy")
            eventually("verify", "--group", server=group)
            group.agreed()
            require(len(deep(group, 0)) == 3, "not all replicas were read")
            local = run("get", key, "--consistency", "local", server=damaged)
            require_data(local.stdout == f"value {number}", f"{key} of the repaired member is {local.stdout!r}")
            after = [group.status(replica)["counters"]["copies_taken"] for replica in group.replicas if replica is not damaged]
            require(before == after, "a whole member was repaired")
            copies += 1
    return copies


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        alter = Alteration(work)
        alone(work, alter)
        copies = member(work, alter)
    return f"3 kinds of damage found alone, {copies} repaired in a group"


if __name__ == "__main__":
    main(law)
