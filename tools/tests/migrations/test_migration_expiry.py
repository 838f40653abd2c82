"""A migration with --ttl copies deadlines both ways, and tells expiry from deletions and direct writes."""

import json
import math
from pathlib import Path

import grpc
import pytest

from broken_disk_shim import shim
from expiring_keys import HOUR_MS, now_ms, wait_until_past
from migration_workload import CUTOVER, ROLLBACK, await_first_copy, closed_gates, is_verified, migrate, status_when
from session_load import Sessions
from snapshots import kept
from stores import Redis
from streamdiff_tools import run, wait_until

ENTRIES = {b"app/%02d" % number: b"value %d" % number for number in range(40)}
KEYS = sorted(ENTRIES)
BRIEF_KEYS = [b"app/brief/%03d" % number for number in range(120)]


@pytest.fixture
def store(tmp_path):
    with Redis(tmp_path, "--enable-debug-command", "local", proxied=True) as running:
        yield running


@pytest.fixture
def client(store):
    return store.clients[0]


def start(server, store, *arguments, direction="--from"):
    return migrate(server, "start", direction, store.url, "--prefix=app/", "--ttl", *arguments)


def put_directly(store, entries, deadline):
    pipeline = store.clients[0].pipeline()
    for key, value in entries.items():
        pipeline.set(key, value, pxat=deadline)
    pipeline.execute()


def move_in(server, store):
    put_directly(store, ENTRIES, now_ms() + HOUR_MS)
    start(server, store)
    await_first_copy(server)


def put(server, modules, entries, ttl):
    """Returns the deadlines."""
    with grpc.insecure_channel(server.address) as channel:
        method = modules[1].KeyValueStub(channel).PutExpiring
        requests = (modules[0].PutRequest(key=key, value=value, ttl_ms=ttl) for key, value in entries.items())
        calls = [method.future(request, timeout=60) for request in requests]
        return [call.result().deadline_ms for call in calls]


def pull(server, *arguments):
    """The group's own entries. A pull does not ask the store."""
    lines = map(json.loads, run("pull", "-", *arguments, server=server).stdout.splitlines())
    return {line["key"].encode(): line["value"].encode() for line in lines}


def group_entries(server):
    """Values and deadlines, once the copy has caught up."""
    entries = json.loads(run("scan", "--json", server=server).stdout)["entries"]
    return {each["key"].encode(): (each["value"].encode(), each.get("deadline_ms", math.inf)) for each in entries}


def store_entries(store):
    values = store.dump()
    pipeline = store.clients[0].pipeline()
    for key in values:
        pipeline.execute_command("PEXPIRETIME", key)
    deadlines = (math.inf if deadline == -1 else deadline for deadline in pipeline.execute())
    return dict(zip(values, zip(values.values(), deadlines, strict=True), strict=True))


def before_deadline(attempt):
    """Repeats `attempt` with ever longer TTLs, until it ends before the first of the deadlines that it returns."""
    for ttl in (1000 << doublings for doublings in range(7)):
        deadlines = attempt(ttl)
        is_in_time = now_ms() < min(deadlines)
        wait_until_past(max(deadlines))
        if is_in_time:
            return
    raise AssertionError("no attempt was in time")


def copy_brief_keys(server, store, ttl):
    """Returns their deadline, once the group has them or it has passed."""
    deadline = now_ms() + ttl
    put_directly(store, dict.fromkeys(BRIEF_KEYS, b"brief"), deadline)
    wait_until(lambda: pull(server).keys() >= set(BRIEF_KEYS) or now_ms() > deadline, 120, "the copy")
    return [deadline]


def is_suspended(migration):
    return migration["phase"] == "suspended"


def is_settled(migration):
    return is_verified(migration) or is_suspended(migration)


def with_window(command):
    """The gate `no_direct_writes` opens only if the expiries of this time do not count."""
    return [argument.replace("--window=0s", "--window=500ms") for argument in command]


@pytest.mark.main_rows("--from")
@pytest.mark.parametrize("direction", ["--from", "--to"])
def test_sessions_go_through_a_cutover_and_a_rollback(store, server, modules, direction):
    if direction == "--from":
        move_in(server, store)
    else:
        put(server, modules, ENTRIES, HOUR_MS)
        start(server, store, direction=direction)
    initial = group_entries(server)
    owners = ["store", "group"] if direction == "--from" else ["group", "store"]
    with Sessions(server.address, modules, b"app/session/") as load:
        load.see_every_event()
        assert migrate(server, *with_window(CUTOVER))["owner"] == owners[1]
        load.see_every_event()
        migration = migrate(server, *with_window(ROLLBACK))
        assert migration["owner"] == owners[0]
        load.see_every_event()
    assert not migration["records"].get("mismatched")
    lasting = load.lasting()
    expected = initial.keys() | lasting.keys()
    wait_until(lambda: group_entries(server).keys() == expected, 60, "the short sessions to expire")
    entries = group_entries(server)
    wait_until(lambda: store_entries(store) == entries, 60, "equal values and deadlines")
    assert lasting
    assert entries.items() >= initial.items()
    for key, session in lasting.items():
        assert entries[key][0] == session.value
        assert session.earliest <= entries[key][1] <= session.latest
    assert kept(server, "automatic") == []
    assert migrate(server, "finish", "--window=0s")["strays"] == []


@pytest.mark.quick
def test_direct_changes_of_deadlines_are_followed_and_later_undone(store, client, server):
    move_in(server, store)
    client.persist(KEYS[0])
    client.pexpire(KEYS[1], 2 * HOUR_MS)
    entries = store_entries(store)
    assert group_entries(server) == entries
    assert entries[KEYS[0]][1] == math.inf
    migrate(server, *CUTOVER)

    client.pexpireat(KEYS[0], 4_102_444_800_000)
    client.persist(KEYS[1])
    client.delete(KEYS[2])
    client.set(KEYS[3], "direct", px=HOUR_MS)
    wait_until(lambda: store_entries(store) == entries, 60, "the group's deadlines")
    assert pull(server, "--keyspace=default.strays") == {
        b"expire/app/00": b"2100-01-01T00:00:00.000Z",
        b"expire/app/01": b"never",
        b"delete/app/02": b"",
        b"put/app/03": b"direct",
    }
    assert group_entries(server) == entries
    assert "default.strays" in run("migrate", "finish", server=server, codes=(5,)).stderr


def test_mass_expiry_neither_trips_nor_dilutes_the_guard(store, client, server):
    move_in(server, store)
    # Redis now reports an expiry only when the key is read.
    client.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    before_deadline(lambda ttl: copy_brief_keys(server, store, ttl))
    wait_until(lambda: pull(server) == ENTRIES, 60, "the expiry to be copied")
    assert is_verified(migrate(server, "status"))
    assert kept(server, "automatic") == []

    client.delete(*KEYS[:30])
    assert "more than half" in status_when(server, is_suspended)["problem"]
    assert pull(server) == ENTRIES


@pytest.mark.parametrize("loss", ["flush", "eviction"])
def test_keys_that_vanish_early_suspend_the_migration(store, client, server, loss):
    move_in(server, store)
    if loss == "flush":
        client.flushdb()
    else:
        client.execute_command("CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", 1)
        wait_until(lambda: client.info("stats")["evicted_keys"] > 0, 60, "an eviction")
        client.execute_command("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 0)
    assert ("evict" if loss == "eviction" else "wiped") in status_when(server, is_suspended)["problem"]
    assert pull(server) == ENTRIES


def test_expiry_between_two_leaders_is_no_wipe_and_no_eviction(store, server):
    move_in(server, store)

    def kill_with_brief_keys(ttl):
        if server.process.poll() is not None:
            server.start()
        deadlines = copy_brief_keys(server, store, ttl)
        server.kill()
        return deadlines

    before_deadline(kill_with_brief_keys)
    # After a restart of Redis, a missing key may have been evicted.
    store.clients[0].shutdown()
    store.kill()
    store.start()
    server.start()
    assert is_verified(status_when(server, is_settled))
    assert pull(server) == ENTRIES
    assert kept(server, "automatic") == []


def test_expiry_between_two_leaders_makes_no_strays(store, client, server, modules):
    move_in(server, store)
    migrate(server, *CUTOVER)

    def kill_with_brief_keys(ttl):
        store.heal()
        if server.process.poll() is not None:
            server.start()
        status_when(server, is_verified)
        deadlines = put(server, modules, dict.fromkeys(BRIEF_KEYS, b"brief"), ttl)
        wait_until(lambda: store.dump().keys() >= set(BRIEF_KEYS) or now_ms() > min(deadlines), 120, "the copy")
        store.cut()
        put(server, modules, dict.fromkeys(KEYS[1:], b"newer %d" % ttl), HOUR_MS)
        server.kill()
        return deadlines

    before_deadline(kill_with_brief_keys)
    behind = store_entries(store)
    # This key shares its bucket of the fingerprint with no other.
    client.persist(KEYS[0])
    store.heal()
    server.start()
    assert status_when(server, is_verified)["strays"] == [{"key": "app/00", "reason": "uncertain"}]
    wait_until(lambda: group_entries(server) == store_entries(store), 60, "equal sides")
    entries = store_entries(store)
    assert [key for key in KEYS if entries[key] == behind[key]] == KEYS[:1]


def test_a_repeated_start_does_not_count_expired_keys_as_lost(store, client, server):
    move_in(server, store)

    def suspend_with_brief_keys(ttl):
        put_directly(store, ENTRIES, deadline)
        start(server, store, "--accept-loss")
        status_when(server, is_verified)
        deadlines = copy_brief_keys(server, store, ttl)
        client.delete(*store.migration_keys())
        # The leader checks the store before it copies a write.
        put_directly(store, ENTRIES, deadline)
        status_when(server, is_suspended)
        return deadlines

    deadline = store_entries(store)[KEYS[0]][1]
    before_deadline(suspend_with_brief_keys)
    assert pull(server).keys() == {*KEYS, *BRIEF_KEYS}
    client.pexpireat(KEYS[0], deadline - 1)
    arguments = ("migrate", "start", "--from", store.url, "--prefix=app/")
    assert "0 only in the group, 1 differ" in run(*arguments, server=server, codes=(5,)).stderr
    client.pexpireat(KEYS[0], deadline)
    start(server, store)
    assert is_verified(status_when(server, is_settled))
    assert pull(server) == ENTRIES


def test_keys_that_stay_with_the_group_expire_without_closing_a_gate(store, server, modules):
    put(server, modules, ENTRIES | {b"app/own/lasting": b"stays"}, HOUR_MS)

    def compare_with_a_brief_key(ttl):
        key = b"app/own/%d" % ttl
        run("migrate", "finish", "--force", server=server)
        store.wipe()
        deadlines = put(server, modules, {key: b"brief"}, ttl)
        start(server, store, "--skip=app/own/", direction="--to")
        status_when(server, is_verified)
        return deadlines

    before_deadline(compare_with_a_brief_key)
    wait_until(lambda: len(pull(server)) == len(ENTRIES) + 1, 60, "the skipped key to expire")
    migration = migrate(server, *CUTOVER)
    assert migration["group_root"] == migration["store_root"]
    assert not closed_gates(migration) & {"roots", "clock_skew"}
    assert store.dump() == ENTRIES


class FastRedis(Redis):
    """Its clock is ahead by as many seconds as the file `ahead` has bytes."""

    def __init__(self, directory):
        super().__init__(directory)
        self.ahead = directory / "ahead"
        self.library = shim(directory, Path(__file__).parents[1] / "shims/fast_clock.c")

    def _command(self, node):
        return ["env", f"LD_PRELOAD={self.library}", f"CLOCK_AHEAD={self.ahead}", *super()._command(node)]


def test_the_clock_of_redis_judges_its_expiry_and_skew_closes_a_gate(server, modules, tmp_path):
    with FastRedis(tmp_path) as store:
        move_in(server, store)
        put_directly(store, dict.fromkeys(BRIEF_KEYS, b"brief"), now_ms() + HOUR_MS // 4)
        assert len(group_entries(server)) == len(ENTRIES) + len(BRIEF_KEYS)
        store.ahead.write_bytes(bytes(1800))
        assert store.dump() == ENTRIES
        wait_until(lambda: pull(server) == ENTRIES, 60, "the expiry to be copied")
        migration = migrate(server, "status")
        assert is_verified(migration) and "clock_skew" in closed_gates(migration)
        assert "clock is ahead of the leader's" in "".join(migration["notes"])
        store.ahead.unlink()
        migrate(server, *CUTOVER)

        put(server, modules, {b"app/due": b"in Redis alone"}, HOUR_MS // 4)
        wait_until(lambda: store.get(b"app/due"), 60, "the copy")
        store.ahead.write_bytes(bytes(1800))
        assert store.get(b"app/due") is None
        status_when(server, lambda migration: migration["group_root"] != migration["store_root"])
        copied = migrate(server, "status")["records"]["copied"]
        put(server, modules, {b"app/later": b"value"}, HOUR_MS)
        migration = status_when(server, lambda migration: migration["store_entries"] == len(ENTRIES) + 1)
        assert (migration["records"]["copied"], migration["strays"]) == (copied + 1, [])
        status_when(server, lambda migration: closed_gates(migration) & {"roots", "clock_skew"} == {"clock_skew"})
        assert "clock_skew is" in run("migrate", "rollback", "--wait=0s", server=server, codes=(5,)).stderr

        store.ahead.unlink()
        migrate(server, *ROLLBACK)
        assert store.get(b"app/due") == b"in Redis alone"
