"""Checks of `tools/bench mixed_versions` for migrations."""

from pathlib import Path

from migration_load import entries, keyspace_entries
from migration_workload import CUTOVER, is_verified, migrate, status_when
from replica_group import Group
from retries import eventually
from stores import KINDS
from streamdiff_tools import require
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
        options = ("--prefix=app/", "--exclude=*:token", *(["--ttl"] if kind == "redis" else []))
        eventually("migrate", "start", "--from", store.url, *options, server=group)
        expected |= _lead(group, remaining.number, "app/before")
        for member in (first, second):
            member.stop()
            member.binary = new
            group.rejoin(member)
        for turn, leader in enumerate((first, remaining, second, remaining)):
            expected |= _lead(group, leader.number, f"app/turn-{turn}")
        require(any(b"/mark" in key for key in store.migration_keys()), "no leader has left a mark in the store")
        migrate(group, *CUTOVER)
        expected |= _lead(group, first.number, "app/after")
        migrate(group, "finish")
        group.agreed()
        eventually("verify", "--group", server=group)
        require(keyspace_entries(group) == store.dump() == expected, "the two sides do not hold all writes")
        require(store.migration_keys() == [], "finish left keys in the store")
