#!/usr/bin/env python3
"""A group of three goes on when the disk of one fails, and a write is acknowledged only when two disks have it. A majority that
is missing is named, and so is who does not belong to the group: a copy beside its original, a second replica with the same
number, a member of another group."""

import pathlib
import secrets
import shutil
import sys
import threading

sys.path += map(str, pathlib.Path(__file__).resolve().parents[2].glob("lib/*/"))
from broken_disk_shim import shim
from group_client import GroupClient
from replica_group import Group, refused
from retries import eventually
from streamdiff_grpc import stubs
from streamdiff_tools import Server, free_port, main, require, require_data, run, scratch, wait_until

import grpc


class Disk:
    """The disk of a replica's log. While `fault` is there its syncs fail, or wait."""

    def __init__(self, replica, library, work, holds):
        self.fault, self.calls = (work / f"{name}-{replica.number}" for name in ("fault", "calls"))
        settings = {
            "LD_PRELOAD": library, "BREAK_CALL": "fdatasync", "BREAK_PATH": "/wal/log-", "BREAK_WHILE": self.fault,
            "BREAK_HOLD": int(holds), "BREAK_LOG": self.calls,
        }  # fmt: skip
        replica.environment |= {name: str(value) for name, value in settings.items()}

    def holds(self, text):
        """From now on a sync waits that makes `text` durable."""
        marker = self.fault.with_suffix(".new")
        marker.write_text(text)
        marker.rename(self.fault)

    def awaits_sync(self):
        return self.calls.exists() and "held" in self.calls.read_text()

    def heal(self):
        self.fault.unlink()
        self.calls.unlink(missing_ok=True)


def failing_syncs(work, library):
    """A replica whose log cannot be synced ends. The others go on, and take it back when its disk is whole."""
    group = Group(work)
    disks = {replica: Disk(replica, library, work, holds=False) for replica in group.replicas}
    with group:
        for role in ("follower", "leader"):
            leader = group.leader()
            broken = next(replica for replica in group.replicas if (replica is leader) == (role == "leader"))
            disks[broken].fault.touch()
            for number in range(5):
                run("put", f"{role}{number}", str(number), server=group)
            code = broken.process.wait(60)
            said = broken.messages()
            require(code == 1 and "Input/output error" in said, f"the {role}, whose syncs fail: exit {code}: {said}")
            disks[broken].heal()
            group.rejoin(broken)
            for number in range(5):
                found = run("get", f"{role}{number}", server=group).stdout
                require_data(found == str(number), f"{role}{number} was acknowledged, and reads {found!r}")
            group.agreed()


def held_syncs(work, library):
    """While the syncs of two replicas wait nothing is acknowledged, and one of them is enough."""
    group = Group(work)
    disks = {replica: Disk(replica, library, work, holds=True) for replica in group.replicas}

    def alone(replica):
        return (group.status(replica) or {"leader": None})["leader"] == 0

    def put(value):
        eventually("put", "held", value, server=group, seconds=300)

    with group:
        for leads in (True, False):
            group.agreed()
            leader = group.leader()
            whole = next(replica for replica in group.replicas if (replica is leader) == leads)
            held = [disk for replica, disk in disks.items() if replica is not whole]
            value = secrets.token_hex(8)
            for disk in held:
                disk.holds(value)
            writer = threading.Thread(target=put, args=[value], daemon=True)
            writer.start()
            for disk in held:
                wait_until(disk.awaits_sync, 60, f"a sync in {disk.calls.name}")
            # A disk that hangs costs leadership. Until then there is time for a wrong answer.
            wait_until(lambda: alone(whole), 60, "the end of leadership")
            require_data(writer.is_alive(), f"a write that only member {whole.number} has synced was acknowledged")
            held[0].heal()
            writer.join(120)
            require(not writer.is_alive(), "two of three replicas can sync, and do not acknowledge")
            require(held[1].awaits_sync(), "the third replica's sync did not wait")
            held[1].heal()
            require_data(run("get", "held", server=group).stdout == value, "an acknowledged write is gone")


def missing(group, modules, role):
    """Writes without a majority are refused, and the answer names who is missing, be it the leader who is left or a follower."""
    leader = group.leader()
    present = next(replica for replica in group.replicas if (replica is leader) == (role == "leader"))
    others = [replica for replica in group.replicas if replica is not present]
    for replica in others:
        replica.kill()
    client = GroupClient(group.replicas, modules)

    def names_them():
        try:
            client.target = present.address
            client.put(b"missing", b"1")
        except grpc.RpcError as error:
            return all(f"member {replica.number}" in (error.details() or "") for replica in others)
        return False

    wait_until(names_them, 60, f"a {role}'s answer that names the missing replicas")
    for replica in others:
        replica.start()
    group.leader()
    run("put", "missing", "2", server=group)


def never_met(work):
    """A new replica names those that it waits for, and where it looks for them."""
    second, third = (f"127.0.0.1:{free_port()}" for _ in range(2))
    port = free_port()
    server = Server(work / "first", "--node-id", "1", "--peers", f"1=127.0.0.1:{port},2={second},3={third}", "--election", "2s")
    server.port = port
    with server:
        done = run("status", server=server, codes=None)
        for address in (second, third):
            require(done.returncode != 0 and address in done.stderr, f"{address} is not named: {done.stdout}{done.stderr}")


def copied(group, work):
    """A copy of a directory ends when it meets the others, and so does a new directory with the same --node-id. The original goes
    on: a follower, then a leader."""
    for role in ("follower", "leader"):
        original = group.followers()[0]
        original.stop()
        shutil.copytree(original.data_dir, work / role)
        group.rejoin(original)
        if role == "leader":
            eventually("transfer-leader", original.number, server=group)
        pid = original.pid
        refused(Server(work / role, *original.arguments), "copy")
        refused(Server(work / f"second {role}", *original.arguments), f"member {original.number}", "directory")
        run("put", role, "3", server=group)
        require(original.process.poll() is None and original.pid == pid, f"the original ended: {original.messages()}")
        group.agreed()


def foreign(group, work):
    """A replica of another group, at the address of one that is down, is refused: both groups go on with what is theirs."""
    work.mkdir()
    with Group(work) as other:
        run("put", "whose", "theirs", server=other)
        run("put", "whose", "ours", server=group)
        absent, stranger = group.replicas[2], other.replicas[2]
        for replica in (absent, stranger):
            replica.kill()
        own, stranger.port = stranger.port, absent.port
        group.leader()
        stranger.start()
        present = group.replicas[:2]
        wait_until(lambda: any("belongs to group" in replica.messages() for replica in present), 60, "a refusal of the other group")
        for first, value in ((group.replicas[0], "ours"), (other.replicas[0], "theirs")):
            require_data(run("get", "whose", server=first).stdout == value, f"a value is not {value}")
        stranger.kill()
        stranger.port = own
        for replica in (absent, stranger):
            replica.start()
        for each in (group, other):
            each.agreed()


def law():
    with scratch() as work:
        work = pathlib.Path(work)
        library, modules = shim(work), stubs(work)
        folders = [work / name for name in ("failing", "held", "whole")]
        for folder in folders:
            folder.mkdir()
        never_met(work)
        failing_syncs(folders[0], library)
        held_syncs(folders[1], library)
        with Group(folders[2]) as group:
            for role in ("leader", "follower"):
                missing(group, modules, role)
            copied(group, work)
            foreign(group, work / "foreign")


if __name__ == "__main__":
    main(law)
