"""A live migration from etcd loses no acknowledged write through a partition, an OOM kill and upgrades in place."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from migration_workload import CUTOVER, ROLLBACK, Counters, is_verified, migrate, status_when
from peer_network import PeerNetwork
from replica_group import Group
from stores import KINDS
from streamdiff_grpc import stubs
from streamdiff_tools import run, wait_until
from upgrades import signal_upgrade

ENTRIES = {b"app/%d" % number: b"value %d" % number for number in range(500)}


def hit_the_leader(group, network, counters, key):
    """Partitions, kills and upgrades whichever member leads. Writes must go on after each fault."""
    network.pids = {member.number: member.pid for member in group.replicas}
    leader = group.leader()
    others = [member for member in group.replicas if member is not leader]
    network.isolate(leader.number)
    # The isolated leader still reaches etcd and the clients.
    wait_until(lambda: any(group.observe(each)["role"] == "leader" for each in others), 60, "a new leader", 0.1)
    run("put", key, "during the partition", server=others[0])
    network.heal()
    counters.advance()

    leader = group.leader()
    leader.kill()
    counters.advance()
    group.rejoin(leader)

    signal_upgrade(group.leader())
    counters.advance()


@pytest.mark.exhaustive
def test_a_migration_survives_a_partition_a_kill_and_an_upgrade(tmp_path):
    network = PeerNetwork()
    with KINDS["etcd"](tmp_path) as store, Group(tmp_path, network=network) as group:
        store.load(ENTRIES)
        group.leader()
        migrate(group, "start", "--from", store.url, "--prefix=app/")
        with Counters(group.replicas, stubs(tmp_path), b"app/") as counters, ThreadPoolExecutor() as commands:
            counters.advance()
            hit_the_leader(group, network, counters, "app/1")
            assert status_when(group, is_verified)["owner"] == "store"

            leader = group.leader()
            cutover = commands.submit(migrate, group, *CUTOVER)
            signal_upgrade(leader)
            assert cutover.result()["owner"] == "group"
            hit_the_leader(group, network, counters, "app/2")

        written = counters.entries() | dict.fromkeys([b"app/1", b"app/2"], b"during the partition")
        for key, value in written.items():
            assert run("get", key.decode(), server=group, text=False).stdout == value
        # A rollback brings etcd level, so both sides must now hold exactly what was acknowledged.
        migrate(group, *ROLLBACK)
        assert store.dump() == ENTRIES | written
        run("verify", store.url, "--prefix=app/", server=group)
        run("verify", "--group", server=group)
