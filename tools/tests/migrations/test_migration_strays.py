"""A migration keeps a way back from direct writes and deletions, and does not take its own writes for them."""

import json
import re

import grpc
import pytest

from migration_workload import CUTOVER, ROLLBACK, await_first_copy, is_verified, migrate, status_when
from snapshots import kept
from stores import KINDS
from streamdiff_tools import Server, run, run_json, status, wait_until

ENTRIES = {b"app/%02d" % number: b"value %d" % number for number in range(40)}
KEYS = sorted(ENTRIES)
each_product = pytest.mark.parametrize("store", ["etcd", "redis"], indirect=True)


@pytest.fixture
def store(request, tmp_path):
    with KINDS[getattr(request, "param", "redis")](tmp_path, proxied=True) as running:
        yield running


def start(server, store, *arguments, direction="--from"):
    return migrate(server, "start", direction, store.url, "--prefix=app/", *arguments)


def move_in(server, store):
    store.load(ENTRIES)
    start(server, store)
    await_first_copy(server)


def push(server, entries):
    lines = "".join(json.dumps({"key": key.decode(), "value": value.decode()}) + "\n" for key, value in entries.items())
    run("push", "-", "--delete", stdin=lines, server=server)


def pull(server, *arguments):
    lines = map(json.loads, run("pull", "-", *arguments, server=server).stdout.splitlines())
    return {line["key"].encode(): line["value"].encode() for line in lines}


def is_suspended(migration):
    return migration["phase"] == "suspended"


def stale_copies(migration):
    return [key for note in migration["notes"] if "is stale" in note for key in note.rpartition(": ")[2].split(", ")]


@pytest.mark.main_rows("redis")
@each_product
def test_a_slow_wipe_can_be_undone_from_the_named_snapshot(store, tmp_path):
    eager = ("--snapshot-entries=1", "--snapshot-interval=1s", "--snapshot-keep=1")
    with Server(tmp_path / "data", *eager) as server:
        move_in(server, store)
        for key in KEYS[:15]:
            store.delete(key)
        wait_until(lambda: len(pull(server)) == 25, 60, "the first deletions to be copied")
        for key in KEYS[15:]:
            store.delete(key)
        notes = "".join(status_when(server, is_suspended)["notes"])
        index = int(re.search(r"snapshot (\d+) with 40 keys", notes)[1])
        assert len(pull(server)) <= 25

        def rotate():
            """Waits until a later automatic snapshot has been released."""
            newer = set()

            def has_rotated():
                run("put", "--keyspace=other", "key", "value", server=server)
                present = {each for each in kept(server, "automatic") if each > index}
                newer.update(present)
                return newer - present

            wait_until(has_rotated, 90, "snapshots to rotate", pause=0.4)

        server.kill()
        server.start()
        rotate()
        assert f"snapshot {index} with" in "".join(migrate(server, *ROLLBACK, "--accept-loss")["notes"])
        run("snapshot", "rollback", str(index), "--no-delete", server=server)
        assert pull(server) == ENTRIES
        migrate(server, "finish")
        wait_until(lambda: index not in kept(server, "automatic"), 60, "the snapshot's release", pause=0.3)
        assert {each["name"] for each in status(server)["keyspaces"]} == {"default", "other"}


def test_undoing_a_wipe_can_keep_the_keys_written_during_the_suspension(store, server):
    move_in(server, store)
    store.clients[0].delete(*KEYS[:30])
    notes = "".join(status_when(server, is_suspended)["notes"])
    assert "drops every write since the suspension" in notes
    run("put", "app/new", "acknowledged", server=server)
    start(server, store, "--accept-loss")
    migrate(server, *CUTOVER)
    run("snapshot", "rollback", re.search(r"snapshot (\d+) with 40 keys", notes)[1], "--no-delete", server=server)
    assert pull(server) == ENTRIES | {b"app/new": b"acknowledged"}


@pytest.mark.parametrize("is_wiped", [False, True])
def test_a_new_leader_tells_forwarded_deletions_from_direct_ones(store, server, modules, is_wiped):
    move_in(server, store)
    server.kill()
    # The copier waits in its first pass, while calls are forwarded.
    trap = store.trap(b"TRACKING\r\n$2\r\nON")
    server.start()
    assert trap.caught.wait(60)
    forwarded = KEYS[:5] if is_wiped else KEYS[:35]
    with grpc.insecure_channel(server.address) as channel:
        for key in forwarded:
            modules[1].KeyValueStub(channel).Delete(modules[0].DeleteRequest(key=key), timeout=60)
    assert pull(server) == ENTRIES
    server.kill()
    for key in KEYS[5:] if is_wiped else ():
        store.delete(key)
    server.start()
    migration = status_when(server, lambda migration: is_verified(migration) or is_suspended(migration))
    assert is_suspended(migration) == is_wiped
    assert pull(server) == (ENTRIES if is_wiped else {key: ENTRIES[key] for key in KEYS[35:]})
    if not is_wiped:
        assert kept(server, "automatic") == []
        wait_until(lambda: pull(server, "--keyspace=default.migration") == {}, 60, "an empty journal", pause=0.1)


@pytest.mark.main_rows("etcd")
@each_product
def test_a_new_leader_saves_direct_writes_and_not_its_own_older_values(store, server):
    move_in(server, store)
    migrate(server, *CUTOVER)
    for number, strays in enumerate([{}, {b"uncertain/app/39": b"direct"}]):
        before = store.dump()
        entries = dict.fromkeys(KEYS[5:], b"round %d" % number)
        store.cut()
        push(server, entries)
        server.kill()
        assert store.dump() == before != entries
        if strays:
            store.put(b"app/39", b"direct")
        store.heal()
        server.start()
        assert len(status_when(server, is_verified)["strays"]) == len(strays)
        assert store.dump() == entries
    assert pull(server, "--keyspace=default.strays") == strays


@pytest.mark.main_rows("redis")
@each_product
def test_a_direct_write_that_expires_is_saved(store, server):
    move_in(server, store)
    migrate(server, *CUTOVER)
    for value in (b"first", b"second"):
        store.put_expiring(b"app/00", value)
        status_when(server, lambda migration: migration["strays"])
        saved = {b"put/app/00": value}
        wait_until(lambda saved=saved: pull(server, "--keyspace=default.strays") == saved, 60, "the stray")
    assert store.get(b"app/00") == b"second"
    # The feed reports an expiry as a deletion.
    store.delete(b"app/00")
    wait_until(lambda: store.dump() == ENTRIES, 60, "the group's value")
    assert pull(server, "--keyspace=default.strays") == saved
    assert "default.strays" in run("migrate", "finish", server=server, codes=(5,)).stderr


def test_a_batch_that_arrives_after_its_leader_died_is_no_stray(store, server):
    move_in(server, store)
    migrate(server, *CUTOVER)
    trap = store.trap(b"in flight")
    run("put", "app/00", "in flight", server=server)
    assert trap.caught.wait(60)
    run("put", "app/00", "latest", server=server)
    server.kill()
    trap.released.set()
    wait_until(lambda: store.get(b"app/00") == b"in flight", 60, "the late batch")
    server.start()
    assert status_when(server, is_verified)["strays"] == []
    assert store.get(b"app/00") == b"latest"


@pytest.mark.main_rows("redis")
@each_product
def test_copies_of_skipped_keys_are_listed_and_stay(store, server):
    move_in(server, store)
    store.put_expiring(b"app/00", b"expires")
    status_when(server, lambda migration: migration["skipped"])
    assert stale_copies(start(server, store)) == ["app/00"]
    assert stale_copies(start(server, store, "--skip=app/00")) == ["app/00"]
    migrate(server, *CUTOVER)
    trap = store.trap(b"only in the group")
    run("put", "app/new", "only in the group", server=server)
    assert trap.caught.wait(60)
    expected = ["app/00", "app/new"]
    assert stale_copies(start(server, store, "--skip=app/new")) == expected
    migrate(server, *ROLLBACK)
    assert stale_copies(migrate(server, "finish", "--window=0s")) == expected
    assert store.get(b"app/new") is None
    assert pull(server) == ENTRIES | {b"app/new": b"only in the group"}


def test_copies_of_skipped_keys_stay_in_a_destination_store(store, server):
    entries = ENTRIES | {b"app/never": b"copied"}
    push(server, entries)
    assert stale_copies(start(server, store, "--skip=app/never", direction="--to")) == []
    status_when(server, is_verified)
    assert stale_copies(start(server, store, "--skip=app/00", direction="--to")) == ["app/00"]
    migrate(server, *CUTOVER)
    assert stale_copies(migrate(server, "finish", "--window=0s")) == ["app/00"]
    assert (pull(server), store.dump()) == (entries, ENTRIES)


def test_a_flush_of_another_database_is_no_gap(store, server):
    move_in(server, store)
    scanned = migrate(server, "status")["records"]["scanned"]
    store.clients[0].pipeline().execute_command("SELECT", 1).flushdb().execute_command("SELECT", 0).execute()
    store.put(b"app/00", b"after the flush")
    migration = migrate(server, *CUTOVER)
    assert migration["records"]["scanned"] == scanned
    assert run_json("get", "app/00", server=server)["value"] == "after the flush"
