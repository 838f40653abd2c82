"""A frozen, halted, slow or distant member does not make the client's commands fail."""

import contextlib
import errno
import os
import random
import signal
import threading

import grpc
import pytest

from broken_disk_shim import shim
from group_client import GroupClient
from replica_group import Group
from slow_network import SlowNetwork
from streamdiff_grpc import stubs
from streamdiff_tools import run, wait_until


def run_leader_commands(servers, work):
    (work / "tree").mkdir()
    (work / "tree/file").write_text("content")
    files = ("--keyspace", "files")
    commands = [("put", "k", "v"), ("get", "k"), ("scan",), ("delete", "k"), ("member", "list")]
    commands += [("push", work / "tree", *files), ("pull", work / "copy", *files), ("verify", work / "copy", *files)]
    for command in commands:
        # A client that waited for the bad member's own timeout would need 10 s.
        run(*command, "--server", servers, timeout=9)
    assert (work / "copy/file").read_text() == "content"


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_frozen_member_is_bypassed(group, tmp_path, role):
    run("put", "k", "v", server=group)
    group.agreed()
    leader = group.leader()
    frozen = leader if role == "leader" else group.replicas[leader.number % 3]
    os.kill(frozen.pid, signal.SIGSTOP)
    run_leader_commands(f"{frozen.address},{group.address}", tmp_path)


def test_a_halted_member_is_bypassed(tmp_path):
    group = Group(tmp_path)
    halted = group.replicas[0]
    halted.environment |= {
        "LD_PRELOAD": str(shim(tmp_path)),
        "BREAK_CALL": "write",
        "BREAK_PATH": ".sst",
        "BREAK_ERRNO": str(errno.EROFS),
        "BREAK_TIMES": "0",
        "BREAK_WHILE": str(tmp_path / "broken"),
    }
    with group:
        run("put", "k", "v", server=group)
        group.agreed()
        (tmp_path / "broken").touch()
        # More than a memtable holds, so that the member has to flush.
        (tmp_path / "bulk").mkdir()
        (tmp_path / "bulk/file").write_bytes(random.Random(1).randbytes(80 << 20))
        run("push", tmp_path / "bulk", "--keyspace", "bulk", server=group)
        wait_until(lambda: "read-only" in halted.log_text(), 60, "the member to halt", pause=0.05)
        run_leader_commands(group.address, tmp_path)


def test_the_largest_value_is_put_at_one_megabit(server):
    value = random.Random(2).randbytes(1 << 20)
    with SlowNetwork(rate=125_000) as network:
        # With a second address, the client uses its shorter keepalive.
        servers = ",".join(f"127.0.0.1:{network.proxy(number, server.port)}" for number in (1, 2))
        run("put", "k", "-", "--server", servers, stdin=value, text=False)
    assert run("get", "k", server=server, text=False).stdout == value


def test_leadership_moves_between_distant_members_under_load(tmp_path):
    modules = stubs(tmp_path)
    done = threading.Event()

    def write(client):
        while not done.wait(0.01):
            with contextlib.suppress(grpc.RpcError):
                client.put(b"k", b"v")

    with SlowNetwork() as network, Group(tmp_path, arguments=["--election", "2s"], network=network) as group:
        target = group.replicas[group.leader().number % 3]
        network.delay = 0.2
        writers = [threading.Thread(target=write, args=[GroupClient(group.replicas, modules)]) for _ in range(8)]
        for writer in writers:
            writer.start()
        try:
            # The follower is near and the leader is far: the leader's connection always loses the first race.
            run("put", "k", "v", server=target)
            run("transfer-leader", target.number, server=group)
        finally:
            done.set()
            for writer in writers:
                writer.join()
        assert group.leader() is target
