#!/usr/bin/env python3
"""Three replicas are one store: what was acknowledged is there after the loss of the leader, whoever is asked; and a replica
whose directory was wiped, or that belongs elsewhere, is refused by name."""

import json
import pathlib
import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from proxy_faults import Hold
from replica_group import Group, refused
from retries import eventually
from streamdiff_tools import Server, main, ndjson, require, require_data, run, run_json, scratch, wait_until
from tcp_proxy import Proxy


class Writer(threading.Thread):
    """Puts one value after another until it is told to stop, and remembers those that were acknowledged."""

    def __init__(self, group):
        super().__init__(daemon=True)
        self.group, self.acknowledged, self.ends, self.longest = group, [], False, 0

    def run(self):
        last = time.monotonic()
        while not self.ends:
            number = len(self.acknowledged)
            if run("put", f"w{number:05}", str(number), server=self.group, codes=None).returncode == 0:
                self.acknowledged.append(number)
                now = time.monotonic()
                self.longest, last = max(self.longest, now - last), now
            time.sleep(0.1)


def survives(group, work):
    run("put", "first", "1", server=group)
    require(run("get", "first", server=group).stdout == "1", "a value is not found")
    writer = Writer(group)
    writer.start()
    source = work / "entries.ndjson"
    ndjson(source, 20_000)
    hold, leader = Hold(200_000), group.leader()
    others = [replica.address for replica in group.replicas if replica is not leader]
    with Proxy(leader.address, hold) as proxy, hold.failover(proxy, others) as servers, ThreadPoolExecutor(1) as pool:
        wait_until(lambda: writer.acknowledged, 60, "a put")
        push = pool.submit(run, "push", source, "--keyspace", "set", "--server", servers)
        hold.wait()
        for _ in range(3):
            leader = group.leader()
            leader.kill()
            hold.cut()
            group.leader()
            leader.start()
            count = len(writer.acknowledged)
            wait_until(lambda: len(writer.acknowledged) > count, 60, "a put after the loss of the leader")
        push.result()
    writer.ends = True
    writer.join()
    require(len(writer.acknowledged) > 3, f"only {len(writer.acknowledged)} puts were acknowledged")
    for replica in group.replicas:
        lines = run("scan", "w", server=replica, codes=None)
        # A follower names the leader, and the client goes there.
        require(lines.returncode == 0, f"member {replica.number}: {lines.stderr}")
        found = {json.loads(line)["key"] for line in lines.stdout.splitlines()}
        lost = [number for number in writer.acknowledged if f"w{number:05}" not in found]
        require_data(not lost, f"member {replica.number} lacks acknowledged writes {lost[:5]}")
    spaces = group.agreed()
    require_data(
        any(space["name"] == "set" and space["entries"] == 20_000 for space in spaces), f"after the push: {spaces}"
    )
    done = run("verify", source, "--keyspace", "set", server=group, codes=None)
    require(done.returncode == 0, f"verify: {done.stderr}")
    return writer


def strangers(group, work):
    leader = group.leader()
    wiped = next(replica for replica in group.replicas if replica is not leader)
    wiped.kill()
    shutil.move(wiped.data_dir, work / "kept")
    refused(wiped, "directory", "put the files")
    shutil.rmtree(wiped.data_dir)
    shutil.move(work / "kept", wiped.data_dir)
    wiped.start()
    run("put", "after", "2", server=group)
    group.agreed()

    alone = Server(work / "alone")
    with alone:
        run("put", "own", "3", server=alone)
        alone.stop()
    refused(
        Server(work / "alone", "--node-id", "1", "--peers", group.peers, "--election", "2s"),
        "always been a group of one",
    )
    listed = Server(work / "unlisted", "--node-id", "9", "--peers", group.peers, "--election", "2s")
    refused(listed, "does not name this server, member 9", code=64)
    wrong = group.replicas[0]
    wrong.kill()
    refused(Server(wrong.data_dir, "--node-id", "2", "--peers", group.peers, "--election", "2s"), "--node-id 1")
    wrong.start()
    group.agreed()


def outdated(group, work):
    """An older copy of a directory is refused, also when all who heard its promises have been started again."""
    replica = group.replicas[2]
    replica.stop()
    shutil.copytree(replica.data_dir, work / "copy")
    replica.start()
    witness, absent = group.replicas[:2]
    group.agreed()
    eventually("transfer-leader", witness.number, server=group)
    # Without the third member, a commit proves that the leader has heard the replica's promise.
    absent.stop()
    eventually("put", "promised", "1", server=witness)
    replica.stop()
    group.rejoin(absent)
    witness.stop()
    group.rejoin(witness)
    shutil.move(replica.data_dir, work / "newest")
    shutil.move(work / "copy", replica.data_dir)
    refused(replica, "older copy")
    shutil.rmtree(replica.data_dir)
    shutil.move(work / "newest", replica.data_dir)
    replica.start()
    group.agreed()


def full(group):
    """A leader without room hands over; where a majority has none, writes are refused at once."""
    first, second, third = group.replicas
    floor = ["--disk-floor", "1000TB"]
    for replica in (first, second):
        replica.kill()
        replica.arguments = (*replica.arguments, *floor)
        replica.start()
        group.leader()
        if replica is first:
            for number in range(5):
                run("put", f"room{number}", "1", server=group)
            done = run("transfer-leader", "1", server=group, codes=None)
            require(done.returncode == 5 and "full" in done.stderr, f"a full leader: {done.returncode}, {done.stderr}")
    done = eventually("put", "none", "1", server=group, codes=(5,))
    require("no majority" in done.stderr, done.stderr)
    for replica in (first, second):
        replica.kill()
        replica.arguments = replica.arguments[:-2]
        group.rejoin(replica)
    group.leader()
    # The leader learns of the free space from the members' next answers.
    eventually("put", "room", "1", server=group)


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        with Group(work) as group:
            writer = survives(group, work)
            strangers(group, work)
            outdated(group, work)
            full(group)
            status = run_json("status", server=group.leader())
            require([member["node_id"] for member in status["members"]] == [1, 2, 3], f"members: {status['members']}")
    return (
        f"{len(writer.acknowledged)} puts beside three kills of the leader; the longest gap was {writer.longest:.2f} s"
    )


if __name__ == "__main__":
    main(law)
