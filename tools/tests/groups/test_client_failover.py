"""A frozen, halted, slow or distant member does not make the client's commands fail."""

import contextlib
import errno
import functools
import random

import grpc
import pytest

from broken_disk_shim import shim, use_small_disks
from group_client import GroupClient
from load import Load
from peer_network import PeerNetwork
from replica_group import Group
from snapshots import write_entries
from streamdiff_tools import freeze, run, wait_until
from tcp_proxy import Proxy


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


@pytest.mark.main_rows("leader")
@pytest.mark.parametrize("role", [pytest.param("leader", marks=pytest.mark.quick), "follower"])
def test_a_frozen_member_is_bypassed(tmp_path, role):
    # The election that replaces a frozen leader counts against the time limit of the first command.
    with Group(tmp_path, election=None if role == "leader" else "2s") as group:
        run("put", "k", "v", server=group.leader())
        group.agreed()
        frozen = group.leader() if role == "leader" else group.followers()[0]
        freeze(frozen.pid)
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
    use_small_disks(tmp_path, halted)
    with group:
        group.leader()
        run("put", "k", "v", server=group)
        group.agreed()
        (tmp_path / "broken").touch()
        # More than a memtable holds, so that the member has to flush.
        numbers = random.Random(1)
        values = {f"key-{number}": numbers.randbytes(32 << 10).hex() for number in range(64)}
        run("push", write_entries(tmp_path / "bulk.ndjson", values), "--keyspace", "bulk", server=group)
        wait_until(lambda: "read-only" in halted.log_text(), 60, "the member to halt")
        run_leader_commands(group.address, tmp_path)


def test_the_largest_value_is_put_at_one_megabit(server):
    value = random.Random(2).randbytes(1 << 20)
    with Proxy(server.port, rate=125_000) as first, Proxy(server.port, rate=125_000) as second:
        # With a second address, the client uses its shorter keepalive.
        servers = f"{first.address},{second.address}"
        run("put", "k", "-", "--server", servers, stdin=value, text=False)
    assert run("get", "k", server=server, text=False).stdout == value


def test_leadership_moves_between_distant_members_under_load(tmp_path, modules):
    def write(client):
        with contextlib.suppress(grpc.RpcError):
            client.put(b"k", b"v")

    with Group(tmp_path, network=PeerNetwork()) as group:
        target = group.followers()[0]
        group.network.set_delay(0.2)
        with Load(*(functools.partial(write, GroupClient(group.replicas, modules)) for _ in range(8))):
            # The follower is near and the leader is far: the leader's connection always loses the first race.
            run("put", "k", "v", server=target)
            run("transfer-leader", target.number, server=group)
        assert group.leader() is target
