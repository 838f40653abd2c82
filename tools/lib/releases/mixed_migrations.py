"""Checks of `tools/bench mixed_versions` for migrations."""

from pathlib import Path

from migration_load import entries, keyspace_entries
from migration_workload import CUTOVER, is_verified, migrate, status_when
from replica_group import Group
from retries import eventually
from stores import KINDS, Redis
from streamdiff_tools import require, run
from versions import mixed_group


def _lead(group: Group, leader: int, key: str) -> dict[bytes, bytes]:
    """Has `leader` forward a write and verify the copy. Returns the entry."""
    eventually("transfer-leader", leader, server=group)
    eventually("put", key, "value", server=group)
    status = status_when(group, lambda status: is_verified(status) or status["phase"] == "suspended")
    require(status["phase"] != "suspended", f"node {leader} suspended the migration: {status['problem']}")
    eventually("verify", "--group", server=group)
    return {key.encode(): b"value"}


def check_continuation(work: Path, old: Path, new: Path, kind: str) -> None:
    """An old group starts a migration. After an upgrade of two members, old and new leaders take turns."""
    expected = entries(range(100))
    with KINDS[kind](work) as store, mixed_group(work, [old] * 3) as group:
        store.load(expected)
        first, second, remaining = group.replicas
        eventually("migrate", "start", "--from", store.url, "--prefix=app/", server=group)
        expected |= _lead(group, remaining.number, "app/before")
        for member in (first, second):
            member.stop()
            member.binary = new
            group.rejoin(member)
        for turn, leader in enumerate((first, remaining, second, remaining)):
            expected |= _lead(group, leader.number, f"app/turn-{turn}")
        require(any(b"/mark" in key for key in store.migration_keys()), "no new leader has left a mark in the store")
        migrate(group, *CUTOVER)
        expected |= _lead(group, first.number, "app/after")
        migrate(group, "finish")
        group.agreed()
        eventually("verify", "--group", server=group)
        require(keyspace_entries(group) == store.dump() == expected, "the two sides do not hold all writes")
        require(store.migration_keys() == [], "finish left keys in the store")


def check_options(work: Path, old: Path, new: Path) -> None:
    """Whichever member leads, an old one keeps --ttl, --exclude and a database number from starting a migration."""
    with Redis(work) as store, mixed_group(work, [new, new, old]) as group:
        store.load(entries(range(10)))
        remaining = group.replicas[2]
        starts = [(store.url, "--ttl"), (store.url, "--exclude=*:token"), (f"{store.url}/2",)]
        for leader in (remaining, group.replicas[0]):
            eventually("transfer-leader", leader.number, server=group)
            for start in starts:
                refusal = run("migrate", "start", "--from", *start, server=group, codes=(5,)).stderr
                require("upgrade" in refusal or "only database 0" in refusal, f"{start}: {refusal}")
        require(store.migration_keys() == [], "a refused migration has fenced the store")
        eventually("migrate", "start", "--from", store.url, server=group)
        run("migrate", "start", "--from", store.url, "--ttl", server=group, codes=(5,))
        _lead(group, remaining.number, "app/old")
        remaining.stop()
        remaining.binary = new
        group.rejoin(remaining)
        eventually("migrate", "start", "--from", store.url, "--ttl", "--exclude=*:token", server=group)
        require(migrate(group, "status")["ttl"], "the upgraded group did not add --ttl")


def check_unproven_failover(work: Path, old: Path, new: Path) -> None:
    """A replica has the last mark, but lacks a write that an old leader acknowledged. A new leader suspends."""
    with Redis(work, proxied=True) as store, Redis(work) as replica, mixed_group(work, [new, new, old]) as group:
        expected = entries(range(100))
        store.load(expected)
        store.everywhere("CONFIG", "SET", "repl-diskless-sync", "no")
        replica.everywhere("REPLICAOF", "127.0.0.1", store.ports[0])
        eventually("migrate", "start", "--from", store.url, "--prefix=app/", server=group)
        expected |= _lead(group, group.replicas[0].number, "app/proven")
        expected |= _lead(group, group.replicas[2].number, "app/replicated")
        store.put(b"unrelated", b"")
        require(store.everywhere("WAIT", 1, 60_000) == [1], "the replica did not catch up")
        replica.everywhere("REPLICAOF", "NO", "ONE")
        run("put", "app/lost", "value", server=group)
        status_when(group, lambda _: b"app/lost" in keyspace_entries(group))
        store.cut()
        eventually("transfer-leader", group.replicas[0].number, server=group)
        store.links[0].proxy.target = replica.ports[0]
        store.heal()
        status_when(group, lambda status: status["phase"] == "suspended")
        require(keyspace_entries(group) == expected | {b"app/lost": b"value"}, "the group's copy lost a write")
