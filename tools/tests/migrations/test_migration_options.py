"""`migrate start` with --ttl, --exclude and a database number, and the calls that reach an owning Redis."""

import subprocess

import grpc
import pytest
import redis

from expiring_keys import HOUR_MS, wait_until_past
from load import Load
from migration_workload import CUTOVER, ROLLBACK, await_first_copy, closed_gates, is_verified, migrate, status_when
from stores import Etcd, Redis
from streamdiff_grpc import entry_digest
from streamdiff_tools import run, run_json, wait_until


@pytest.fixture
def store(tmp_path):
    with Redis(tmp_path) as running:
        yield running


@pytest.fixture
def client(store):
    return store.clients[0]


@pytest.fixture
def stub(server, modules):
    with grpc.insecure_channel(server.address) as channel:
        yield modules[1].KeyValueStub(channel)


def refusal(server, *arguments, code=5):
    return run(*arguments, server=server, codes=(code,)).stderr


def copy_of(server):
    """The group's own keys. A pull does not ask the store."""
    lines = run("pull", "-", server=server).stdout.splitlines()
    return {line.split('"')[3] for line in lines}


def deadline_of(server, key):
    return run_json("get", key, server=server).get("deadline_ms")


def load_applications(client):
    """The kinds of keys that Django's cache and sessions, Celery, RQ and a rate limiter keep."""
    pipeline = client.pipeline(transaction=False)
    for number in range(20):
        pipeline.set(f":1:views.decorators.cache.cache_page.{number}", b"\x80\x05page", px=HOUR_MS)
        pipeline.set(f":1:django.contrib.sessions.cache{number}", b"\x80\x05session", px=HOUR_MS)
        pipeline.set(f"celery-task-meta-{number}", '{"status": "SUCCESS"}', px=HOUR_MS)
    for number in range(5):
        pipeline.hset(f"rq:job:{number}", "status", "finished").pexpire(f"rq:job:{number}", HOUR_MS)
        pipeline.incr(f"LIMITS:LIMITER/user-{number}/100/1/hour").pexpire(
            f"LIMITS:LIMITER/user-{number}/100/1/hour", HOUR_MS
        )
    pipeline.set(":1:settings", "kept").set("rq:suspended", 1).set(":1:report", b"x" * ((1 << 20) + 1))
    pipeline.rpush("celery", "task").rpush("rq:queue:default", "0").zadd("rq:finished:default", {"0": 1})
    pipeline.sadd("_kombu.binding.celery", "celery").xadd("rq:results:0", {"type": 1})
    pipeline.execute()


def test_a_dry_run_counts_keys_by_kind_and_names_the_remedies(server, store, client):
    def counts(*flags):
        status = migrate(server, *dry_run, *flags)
        return {(each["fate"], each["kind"]): each["keys"] for each in status["key_counts"]}, " ".join(status["notes"])

    load_applications(client)
    writes = store.writes()
    dry_run = ("start", "--from", store.url, "--dry-run")
    others = {"hash": 5, "list": 2, "zset": 1, "set": 1, "stream": 1, "size": 1}
    unsupported = {("unsupported", kind): keys for kind, keys in others.items()}
    found, notes = counts()
    assert found == unsupported | {("movable", "string"): 2, ("unsupported", "ttl"): 65}
    assert "Add --ttl to move the 65 keys" in notes and "the 11 keys" in notes and "--exclude GLOB" in notes
    found, notes = counts("--ttl")
    assert found == unsupported | {("movable", "string"): 2, ("movable", "ttl"): 65}
    assert "Add --ttl" not in notes
    found, notes = counts("--ttl", "--exclude=rq:*", "--exclude=*celery", "--exclude=:?:report")
    excluded = {("excluded", kind): keys for kind, keys in (others | {"string": 1}).items()}
    assert found == excluded | {("movable", "string"): 1, ("movable", "ttl"): 65}
    assert "--exclude GLOB" not in notes
    rows = [line.split() for line in run("migrate", *dry_run, server=server).stdout.splitlines()]
    assert ["1", "zset", "unsupported", "rq:finished:default"] in rows
    assert store.writes() == writes


def test_a_repeated_start_adds_options_and_removes_none(server, store, client):
    client.set("plain", "value")
    client.set("session", "value", px=HOUR_MS)
    client.hset("user:1:token", "field", "value")
    client.set("user:2:token", "copied first")
    start = ("start", "--from", store.url)
    migrate(server, *start)
    status = status_when(server, is_verified)
    assert "skipped_keys" in closed_gates(status) and any("with --ttl" in note for note in status["notes"])
    for call in (("put", "new", "value", "--ttl=1h"), ("expire", "plain", "1h"), ("get", "session")):
        assert "with --ttl" in refusal(server, *call)

    migrate(server, *start, "--ttl")
    status = migrate(server, *start, "--exclude=user:*:token")
    assert any("stale" in note and note.endswith(": user:2:token") for note in status["notes"])
    status = migrate(server, *start)
    assert (status["ttl"], status["exclude"]) == (True, ["user:*:token"])
    for call in (("get", "user:2:token"), ("put", "user:3:token", "value"), ("expire", "user:2:token", "1h")):
        assert "left out by --exclude 'user:*:token'" in refusal(server, *call)

    migrate(server, *CUTOVER)
    assert deadline_of(server, "session") == client.pexpiretime("session")
    assert "left out by --exclude" in refusal(server, "put", "user:3:token", "value")
    migrate(server, "finish")
    assert copy_of(server) == {"plain", "session", "user:2:token"}
    assert client.hget("user:1:token", "field") == b"value"


def test_unusable_options_are_refused_before_anything_starts(server, store):
    start = ("migrate", "start", "--from", store.url)
    for flags, words in [
        (["--exclude=a["], "not a valid pattern"),
        (["--exclude=*"], "leaves out every key"),
        (["--prefix=app/", "--exclude=locks/*"], "covers the whole key"),
        ([f"--exclude={number}" for number in range(33)], "at most 32 patterns"),
    ]:
        assert words in refusal(server, *start, *flags, code=64)
    large = [f"--exclude={letter * 1000}" for letter in "abcde"]
    assert "more than 4096 bytes" in run(*start, *large, server=server, codes=None).stderr
    assert "--ttl needs Redis" in refusal(server, "migrate", "start", "--from=etcd://127.0.0.1:1", "--ttl", code=64)
    assert store.writes() == 0


def test_deadlines_need_ttl_and_redis(server, store, tmp_path):
    run("put", "session", "value", "--ttl=1h", server=server)
    run("put", "lock/1/owner", "value", server=server)
    with Etcd(tmp_path) as etcd:
        for flags in (["--dry-run"], []):
            assert "add --ttl" in refusal(server, "migrate", "start", "--to", store.url, *flags)
            assert "etcd cannot carry deadlines" in refusal(server, "migrate", "start", "--to", etcd.url, *flags)
        run("expire", "session", "never", server=server)
        migrate(server, "start", "--to", etcd.url, "--prefix=s", "--exclude=lock/*/owner", "--exclude=s*:token")
        assert "with etcd" in refusal(server, "put", "session", "other", "--ttl=1h")
        etcd.put_expiring(b"s1:token", b"value")
        notes = migrate(server, *CUTOVER)["notes"]
        assert any("etcd cannot grant rights by pattern" in note for note in notes)
        assert "with etcd" in refusal(server, "expire", "session", "1h")
        assert any("under --exclude" in note for note in migrate(server, "finish", "--window=0s")["notes"])
        assert etcd.dump() == {b"session": b"value", b"s1:token": b"value"}


def test_databases_of_one_server_migrate_side_by_side(server, store, client):
    client.set("key", "zero")
    with redis.Redis("127.0.0.1", store.ports[0], db=2, protocol=2) as second:
        second.set("key", "two")
        migrate(server, "start", "--from", store.url)
        migrate(server, "start", "--from", f"{store.url}/2", "--keyspace=two")
        assert "would share keys" in refusal(server, "migrate", "start", "--from", f"{store.url}/2", "--keyspace=more")
        assert "is another store" in refusal(server, "migrate", "start", "--from", f"{store.url}/3", "--keyspace=two")
        run("put", "key", "changed", "--keyspace=two", server=server)
        assert (client.get("key"), second.get("key")) == (b"zero", b"changed")


def test_the_revocation_leaves_excluded_keys_writable(server, store):
    store.everywhere("ACL", "SETUSER", "USER", "on", ">secret", "~*", "+@all")
    migrate(server, "start", "--from", store.url, "--exclude=user:*:token", r"--exclude=it's\ [0-9]")
    (note,) = (note for note in status_when(server, is_verified)["notes"] if "revoke" in note)
    command = note.split("write rights: ")[1].replace("redis-cli", f"redis-cli -p {store.ports[0]}")
    assert subprocess.run(["bash", "-c", command], capture_output=True, check=True).stdout == b"OK\n"
    with redis.Redis("127.0.0.1", store.ports[0], username="USER", password="secret", protocol=2) as application:
        assert application.set("user:1:token", "value") and application.set("it's 7", "value")
        with pytest.raises(redis.exceptions.NoPermissionError):
            application.set("user:1:name", "value")


@pytest.mark.parametrize("owner", ["store", "group"])
def test_calls_with_deadlines_act_alike_under_either_owner(owner, server, store, client, stub, modules):
    def has_everywhere(deadline):
        wait_until(lambda: client.pexpiretime("key") == (deadline or -1), 60, "the deadline in Redis")
        (entry,) = (entry for page in stub.Scan(messages.ScanRequest()) for entry in page.entries)
        return stub.Get(messages.GetRequest(key=b"key")).deadline_ms == entry.deadline_ms == deadline

    def conflicts(method, request):
        with pytest.raises(grpc.RpcError) as failure:
            method(request)
        return failure.value.code() == grpc.StatusCode.ABORTED

    messages = modules[0]
    migrate(server, "start", "--from", store.url, "--ttl")
    await_first_copy(server)
    if owner == "group":
        migrate(server, *CUTOVER)
    first = stub.PutExpiring(messages.PutRequest(key=b"key", value=b"1", ttl_ms=HOUR_MS, expected=b"")).deadline_ms
    assert first and has_everywhere(first)
    assert conflicts(stub.PutExpiring, messages.PutRequest(key=b"key", value=b"2", ttl_ms=2 * HOUR_MS, expected=b""))
    assert has_everywhere(first)
    later = stub.Expire(messages.ExpireRequest(key=b"key", ttl_ms=2 * HOUR_MS))
    assert later.found and later.deadline_ms > first and has_everywhere(later.deadline_ms)
    assert stub.Expire(messages.ExpireRequest(key=b"key", never=True)).found and has_everywhere(0)
    assert not stub.Expire(messages.ExpireRequest(key=b"absent", ttl_ms=HOUR_MS)).found
    replace = messages.PutRequest(key=b"key", value=b"2", ttl_ms=HOUR_MS, expected=entry_digest(b"key", b"1"))
    assert has_everywhere(stub.PutExpiring(replace).deadline_ms)
    stub.Put(messages.PutRequest(key=b"key", value=b"3"))
    assert has_everywhere(0)
    # From its deadline on, no call finds a key or brings it back.
    for is_absent in (
        lambda: not stub.Get(messages.GetRequest(key=b"key")).found,
        lambda: not stub.Expire(messages.ExpireRequest(key=b"key", ttl_ms=HOUR_MS)).found,
        lambda: conflicts(stub.PutExpiring, replace),
    ):
        deadline = stub.PutExpiring(messages.PutRequest(key=b"key", value=b"1", ttl_ms=1)).deadline_ms
        wait_until_past(deadline + 1)
        assert is_absent()
    assert migrate(server, "status")["strays"] == []


def test_a_repeated_call_keeps_its_first_deadline_across_switches(server, store, client, stub, modules):
    messages = modules[0]
    migrate(server, "start", "--from", store.url, "--ttl")
    await_first_copy(server)
    for turn, switch in enumerate((CUTOVER, ROLLBACK)):
        keys = [b"put-%d" % turn, b"expire-%d" % turn, b"absent-%d" % turn]
        stub.Put(messages.PutRequest(key=keys[1], value=b"value"))
        calls = [
            (stub.PutExpiring, messages.PutRequest(key=keys[0], value=b"value", ttl_ms=HOUR_MS)),
            *((stub.Expire, messages.ExpireRequest(key=key, ttl_ms=HOUR_MS)) for key in keys[1:]),
        ]
        for number, (_, request) in enumerate(calls):
            request.session, request.ordinal = bytes([turn + 1, number] * 8), 1
        deadlines = [method(request).deadline_ms for method, request in calls]
        assert deadlines[0] and deadlines[1] and not deadlines[2]
        stub.Put(messages.PutRequest(key=keys[2], value=b"created later"))
        # A call that was applied again would show this TTL.
        for _, request in calls:
            request.ttl_ms = 2 * HOUR_MS
        assert [method(request).deadline_ms for method, request in calls] == deadlines
        migrate(server, *switch)
        assert [method(request).deadline_ms for method, request in calls] == deadlines
        assert [client.pexpiretime(key) for key in keys] == [*deadlines[:2], -1]


@pytest.mark.exhaustive
def test_refreshes_through_the_group_are_no_direct_writes_and_survive_switches(server, store, stub, modules):
    def refresh(key):
        while True:
            stub.PutExpiring(messages.PutRequest(key=key, value=b"value", ttl_ms=HOUR_MS))
            stub.Expire(messages.ExpireRequest(key=key, never=True))
            deadline = stub.Expire(messages.ExpireRequest(key=key, ttl_ms=2 * HOUR_MS)).deadline_ms
            assert stub.Get(messages.GetRequest(key=key)).deadline_ms == deadline > 0
            yield

    messages = modules[0]
    store.put(b"unchanged", b"value")
    migrate(server, "start", "--from", store.url, "--ttl")
    await_first_copy(server)
    with Load(refresh(b"first"), refresh(b"second"), pause=0.02) as load:
        # The gate needs a whole window in which the leader recognizes each change as its own.
        for switch in ((*CUTOVER, "--window=500ms"), ROLLBACK):
            load.advance(3)
            migrate(server, *switch)
        load.advance(3)
    assert migrate(server, "status")["strays"] == []


def test_keys_that_stay_with_the_group_expire_while_redis_owns(server, store):
    for key in ("moves", "stays:1"):
        run("put", key, "value", "--ttl=1h", server=server)
    run("put", "stays:2", "value", "--ttl=3s", server=server)
    migrate(server, "start", "--to", store.url, "--ttl", "--exclude=stays:*")
    migrate(server, *CUTOVER)
    wait_until(lambda: copy_of(server) == {"moves", "stays:1"}, 60, "the excluded key to expire", pause=0.3)
    migrate(server, *ROLLBACK)
    assert store.dump() == {b"moves": b"value"}


def test_the_copy_of_an_abandoned_migration_expires_by_itself(server, store, client):
    client.set("kept", "value", px=HOUR_MS)
    migrate(server, "start", "--from", store.url, "--ttl")
    await_first_copy(server)
    client.set("short", "value", px=2000)
    run("scan", server=server)  # waits for the copier
    notes = migrate(server, "finish", "--window=0s")["notes"]
    assert any("the keys of that copy expire" in note for note in notes)
    client.persist("short")
    wait_until(lambda: copy_of(server) == {"kept"}, 60, "the copy of the key to expire", pause=0.3)
    assert "has moved" in refusal(server, "expire", "kept", "1h")
