#!/usr/bin/env python3
"""A group grows from one replica to three and five and shrinks to three again, while clients work: no answer contradicts another,
dead members are replaced, one that slept through all of it goes on, and who was removed is refused by name."""

import pathlib
import random
import shutil
import sys

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from group_chaos import Client, History
from group_client import GroupClient
from replica_group import Group, refused
from streamdiff_grpc import stubs
from streamdiff_tools import Server, free_port, main, ndjson, require, require_data, run, run_json, scratch, wait_until

ELECTION = ("--election", "2s")


class Pool(Group):
    """Replicas with known addresses. The first is a group of one; others may join it."""

    election_pause = 0.5

    def __init__(self, directory, count):
        self.everybody = []
        for number in range(1, count + 1):
            joins = ["--join"] if number > 1 else []
            replica = Server(pathlib.Path(directory) / f"node-{number}", "--node-id", str(number), *joins, *ELECTION)
            replica.port, replica.number = free_port(), number
            replica.address = f"127.0.0.1:{replica.port}"
            self.everybody.append(replica)
        self.address = ",".join(replica.address for replica in self.everybody)
        self.replicas = self.everybody[:1]

    def __exit__(self, *_):
        self.replicas = self.everybody
        super().__exit__()

    def __getitem__(self, number):
        return self.everybody[number - 1]

    def grow(self, *numbers):
        """Starts these replicas, and makes them voters."""
        for number in numbers:
            self[number].start()
        names = [f"{number}={self[number].address}" for number in numbers]
        run("member", "add", *names, "--promote", "--wait", "60s", server=self)
        self.replicas = sorted([*self.replicas, *(self[number] for number in numbers)], key=lambda replica: replica.number)

    def remove(self, *numbers):
        run("member", "remove", *numbers, server=self)
        self.replicas = [replica for replica in self.replicas if replica.number not in numbers]

    def answers(self, number):
        """Whether the leader hears a member."""
        members = run_json("member", "list", server=self)["members"]
        return any(member["node_id"] == number and member["state"] == "follower" for member in members)

    def voters(self):
        members = run_json("member", "list", server=self)["members"]
        return [member["node_id"] for member in members if member["role"] == "voter"]


def grows(pool):
    pool.grow(2, 3)
    require(pool.voters() == [1, 2, 3], f"after 1 to 3: {pool.voters()}")
    # Both miss what follows: one comes back, one does not.
    pool[2].kill()
    pool.grow(4, 5)
    pool[3].kill()
    pool.remove(2)
    pool.grow(6)
    require(pool.voters() == [1, 3, 4, 5, 6], f"after 3 to 5, with one replaced: {pool.voters()}")
    pool[3].start()
    wait_until(lambda: pool.answers(3), 30, "the member that was asleep")


def shrinks(pool):
    leader = pool.leader()
    other = next(replica for replica in pool.replicas if replica is not leader)
    pool.remove(leader.number, other.number)
    require(len(pool.voters()) == 3, f"after 5 to 3: {pool.voters()}")
    for replica in (leader, other):
        wait_until(lambda: replica.process.poll() is not None, 30, f"the end of member {replica.number}, which was removed")
        require(replica.process.returncode == 5, f"a removed replica leaves with {replica.process.returncode}")
        require("was removed from group" in replica.messages(), replica.messages())
        replica.kill()
    refused(leader, "removed")
    # The machine is welcome again, with an empty directory.
    shutil.rmtree(leader.data_dir)
    leader.arguments = ("--node-id", str(leader.number), "--join", *ELECTION)
    pool.grow(leader.number)


def missing(pool, work):
    """A member whose directory is missing, and that starts without its flags, does not take writes as a new store."""
    replica = pool.followers()[0]
    replica.kill()
    replica.data_dir.rename(work / "away")
    flags, replica.arguments = replica.arguments, ()
    replica.start()
    wait_until(lambda: replica.process.poll() is not None, 30, "the end of an empty store at a member's address")
    require(replica.process.returncode == 5 and "takes this server for its member" in replica.messages(), replica.messages())
    replica.kill()
    shutil.rmtree(replica.data_dir)
    (work / "away").rename(replica.data_dir)
    replica.arguments = flags
    replica.start()


def unsafe(pool):
    """What would leave no majority is refused, and says who is missing."""
    alive, dead = pool.replicas[0], pool.replicas[1:3]
    dead[0].kill()
    done = run("member", "remove", alive.number, dead[1].number, server=pool, codes=None)
    require(done.returncode == 5 and f"member {dead[0].number} (silent)" in done.stderr, f"{done.returncode}: {done.stderr}")
    dead[0].start()


def lost(pool, source):
    """All but one replica are lost for good: the last one goes on alone, as another group, and grows again."""
    run("put", "last", "1", server=pool)
    pool.agreed()  # a majority has acknowledged the put, and the survivor need not be part of it
    survivor, others = pool.replicas[0], pool.replicas[1:]
    for replica in pool.replicas:
        replica.stop()
    found = run_json("check", "--data-dir", survivor.data_dir)
    flags = survivor.arguments
    for _ in range(2):  # the flag may stay in a unit file
        survivor.arguments = (*flags, "--force-new-group", found["group"])
        survivor.start()
        require_data(run("get", "last", server=survivor).stdout == "1", "an acknowledged value is lost")
        survivor.stop()
    require(run_json("check", "--data-dir", survivor.data_dir)["group"] != found["group"], "the group has its old id")
    survivor.start()
    others[0].start()
    wait_until(lambda: "is fenced" in others[0].messages(), 30, "the fence of the former member")
    run("verify", source, "--keyspace", "set", server=survivor)
    others[0].kill()
    shutil.rmtree(others[0].data_dir)
    others[0].arguments = ("--node-id", str(others[0].number), "--join", *ELECTION)
    pool.replicas = [survivor]
    pool.grow(others[0].number)
    require(len(pool.voters()) == 2, f"{pool.voters()}")


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        source, history = work / "entries.ndjson", History(random.randrange(1 << 30))
        ndjson(source, 5000)
        with Pool(work, 6) as pool:
            run("push", source, "--keyspace", "set", server=pool)
            modules = stubs(work)
            # A client knows all replicas that will ever be there.
            clients = [Client(GroupClient(pool.everybody, modules), history, pause=0.05) for _ in range(4)]
            for client in clients:
                client.start()
            try:
                grows(pool)
                shrinks(pool)
                missing(pool, work)
                unsafe(pool)
            finally:
                for client in clients:
                    client.ends = True
                for client in clients:
                    client.join()
            for space in pool.agreed(60):
                require_data(space["name"] != "set" or space["entries"] == 5000, f"{space}")
            run("verify", "--group", server=pool)
            run("verify", source, "--keyspace", "set", server=pool)
            lost(pool, source)
        checked = history.check()
    return f"{history.known} calls, {history.share:.1%} with a known result; {checked}"


if __name__ == "__main__":
    main(law)
