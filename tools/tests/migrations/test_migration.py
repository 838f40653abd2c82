"""`streamdiff migrate` with real stores: both directions, the gates and the guards."""

import json
import shutil

import grpc
import pytest

from migration_workload import (
    CUTOVER,
    ROLLBACK,
    Counters,
    await_first_copy,
    closed_gates,
    is_verified,
    migrate,
    status_when,
)
from monitoring import HTTP_FLAGS, metrics, page_status
from otlp_collector import Collector
from stores import KINDS
from streamdiff_tools import Server, free_port, keyspace, run, wait_until

ENTRIES = {b"app/%04d" % number: b"value %d" % number for number in range(200)}
OVER_ONE_BATCH = 1100  # the copier takes 1024 keys at a time
each_store = pytest.mark.parametrize("store", KINDS, indirect=True)
each_product = pytest.mark.parametrize("store", ["etcd", "redis"], indirect=True)


@pytest.fixture
def store(request, tmp_path):
    with KINDS[getattr(request, "param", "etcd")](tmp_path) as running:
        yield running


def start(store, direction="--from"):
    return "start", direction, store.url, "--prefix=app/"


def move_in(server, store):
    store.load(ENTRIES)
    migrate(server, *start(store))
    return await_first_copy(server)


def push(server, entries, code=0):
    lines = "".join(json.dumps({"key": key.decode(), "value": value.decode()}) + "\n" for key, value in entries.items())
    return run("push", "-", "--delete", stdin=lines, server=server, codes=(code,))


def pull(server, name="default"):
    lines = map(json.loads, run("pull", "-", "--keyspace", name, server=server).stdout.splitlines())
    return {line["key"].encode(): line["value"].encode() for line in lines}


def refusal(server, *arguments, code=5):
    return run(*arguments, server=server, codes=(code,)).stderr


@pytest.mark.main_rows("redis")
@pytest.mark.parametrize("store", ["etcd", pytest.param("redis", marks=pytest.mark.quick), "cluster"], indirect=True)
def test_moving_in_with_a_rollback_fails_no_call(store, server, modules):
    unusual = {b"app/empty": b"", b"app/large": b"x" * (1 << 20), b"app/\0\r\n": b"\0"}
    unusual |= {b"app/many/%d" % number: b"" for number in range(OVER_ONE_BATCH)}
    store.load(ENTRIES | unusual | {b"other": b"stays"})
    migrate(server, *start(store))
    with Counters([server], modules, b"app/") as counters:
        for command, owner in ((CUTOVER, "group"), (ROLLBACK, "store"), (CUTOVER, "group"), (CUTOVER, "group")):
            counters.advance()
            assert migrate(server, *command)["owner"] == owner
    assert counters.failed_calls == []
    for _ in range(2):
        assert migrate(server, "finish")["phase"] == "finished"
    assert pull(server) == store.dump(b"app/") == ENTRIES | unusual | counters.entries()
    assert (store.get(b"other"), store.migration_keys()) == (b"stays", [])
    run("put", "any key", "value", server=server)


@pytest.mark.main_rows("etcd")
@each_store
def test_moving_out_tells_clients_the_new_address(store, server, modules):
    entries = {b"app/%d" % number: b"value" for number in range(OVER_ONE_BATCH)}
    push(server, entries | {b"local": b"stays"})
    assert "local outside the prefix" in refusal(server, "migrate", *start(store, "--to"))
    migrate(server, *start(store, "--to"), "--skip=local")
    with Counters([server], modules, b"app/") as counters:
        for command, owner in ((CUTOVER, "store"), (ROLLBACK, "group"), (CUTOVER, "store")):
            assert migrate(server, *command)["owner"] == owner
            counters.advance()
    assert counters.failed_calls == []
    assert "a client used" in refusal(server, "migrate", "finish")
    migrate(server, "finish", "--window=0s")
    assert (store.dump(), store.migration_keys()) == (entries | counters.entries(), [])
    with grpc.insecure_channel(server.address) as channel, pytest.raises(grpc.RpcError) as failure:
        modules[1].KeyValueStub(channel).Get(modules[0].GetRequest(key=b"app/1"))
    assert failure.value.code() == grpc.StatusCode.FAILED_PRECONDITION
    assert ("streamdiff-moved", store.url) in failure.value.trailing_metadata()
    assert "has moved" in refusal(server, "put", "app/1", "late")
    assert pull(server)[b"local"] == b"stays"
    run("drop", "default", "--yes", server=server)
    run("put", "app/1", "anew", server=server)


@pytest.mark.main_rows("etcd")
@each_product
def test_calls_reach_the_owning_store(store, server, modules):
    move_in(server, store)
    assert len(run("scan", server=server).stdout.splitlines()) == len(ENTRIES)
    messages, service = modules
    with grpc.insecure_channel(server.address) as channel:
        stub = service.KeyValueStub(channel)

        def scan(**request):
            return [
                (each.key, each.value) for page in stub.Scan(messages.ScanRequest(**request)) for each in page.entries
            ]

        stub.Delete(messages.DeleteRequest(key=b"app/0000"))
        assert store.get(b"app/0000") is None
        store.put(b"app/0001", b"direct")
        assert stub.Get(messages.GetRequest(key=b"app/0001")).value == b"direct"
        store.put(b"app/0002", b"direct")
        assert scan() == (ordered := sorted(store.dump().items()))
        assert scan(prefix=b"app/00", after=b"app/0010", limit=70) == ordered[10:80]
        assert scan(prefix=b"b") == scan(after=b"b") == []
        conflicting = messages.PutRequest(key=b"app/0001", expected=b"", session=bytes(16), ordinal=1)
        for _ in range(2):
            assert stub.Put.future(conflicting).code() == grpc.StatusCode.ABORTED
            store.delete(b"app/0001")
    assert "outside the prefix" in refusal(server, "put", "other", "value")
    assert "another store" in push(server, ENTRIES, code=5).stderr
    assert "migrate finish" in refusal(server, "drop", "default", "--yes")
    wait_until(lambda: pull(server) == store.dump(), 60, "the copy")


def test_reads_of_hot_keys_do_not_starve_the_matches_gate(store, server, modules):
    push(server, ENTRIES)
    with Counters([server], modules, b"app/", pause=0.005) as counters:
        counters.advance()
        migrate(server, *start(store, "--to"))
        records = migrate(server, *CUTOVER, "--matches=200")["records"]
    assert records["matched"] >= 200
    assert records["mismatched"] == 0


def test_start_refuses_what_would_lose_data(store, server):
    store.load(ENTRIES)
    assert migrate(server, *start(store), "--dry-run")["store_entries"] == len(ENTRIES)
    assert "no migration" in refusal(server, "migrate", "status", code=1)
    refusal(server, "migrate", "start", "--from", f"etcd://127.0.0.1:{free_port()}", code=4)
    assert "secret" not in refusal(server, "migrate", "start", "--from", "etcd://a:secret@127.0.0.1:1", code=64)
    run("put", "app/own", "value", server=server)
    for direction in ("--from", "--to"):
        assert "is not empty" in refusal(server, "migrate", *start(store, direction))
    assert (store.dump(), store.migration_keys()) == (ENTRIES, [])
    assert len({migrate(server, *start(store), "--keyspace=a")["id"] for _ in range(2)}) == 1
    assert "already migrating" in refusal(server, "migrate", *start(store, "--to"), "--keyspace=a")
    assert "share keys" in refusal(server, "migrate", *start(store), "--keyspace=b")


@pytest.mark.main_rows("redis")
@each_product
def test_a_planted_value_prevents_the_switch_until_it_is_repaired(store, server):
    push(server, ENTRIES)
    migrate(server, *start(store, "--to"))
    await_first_copy(server)
    # The copier must not overwrite a key that expires, so this one stays wrong.
    store.put_expiring(b"app/0007", b"wrong")
    status_when(server, lambda status: status["skipped"])
    status = migrate(server, *CUTOVER, "--wait=0s", code=3)
    assert (status["owner"], status["skipped"][0]["key"]) == ("group", "app/0007")
    assert {"roots", "skipped_keys"} <= closed_gates(status)
    store.put(b"app/0007", b"still wrong")
    assert migrate(server, *CUTOVER)["strays"] == [{"key": "app/0007", "reason": "put"}]
    assert store.dump() == ENTRIES
    assert pull(server, "default.strays") == {b"put/app/0007": b"still wrong"}
    assert "default.strays" in refusal(server, "migrate", "finish", "--window=0s")
    migrate(server, "finish", "--force")


@pytest.mark.parametrize("store", ["redis"], indirect=True)
def test_shadow_reads_find_a_value_that_the_feed_missed(store, server):
    move_in(server, store)
    client = store.clients[0]
    # SWAPDB notifies nobody. The other database is prepared while the server is down, so that its feed sees nothing.
    server.stop()
    pipeline = client.pipeline().execute_command("SELECT", 1).mset(ENTRIES | {b"app/0007": b"hidden"})
    pipeline.execute_command("SELECT", 0).execute()
    server.start()
    status_when(server, is_verified)
    for key in store.migration_keys():
        client.copy(key, key, destination_db=1)
    client.swapdb(0, 1)
    assert run("get", "app/0007", server=server).stdout == "hidden"
    status_when(server, lambda status: status["records"]["mismatched"])
    migrate(server, *CUTOVER)
    assert pull(server) == ENTRIES | {b"app/0007": b"hidden"}


def test_keys_that_expire_have_to_be_skipped(store, server):
    store.put_expiring(b"app/locks/a", b"held")
    store.put(b"app/locks/b", b"plain")
    move_in(server, store)
    assert "skipped_keys" in closed_gates(migrate(server, *CUTOVER, "--wait=0s", code=5))
    assert "lease" in refusal(server, "put", "app/locks/a", "taken")
    migrate(server, *start(store), "--skip=app/locks/")
    store.put(b"app/locks/b", b"changed")
    migrate(server, *CUTOVER)
    assert "--skip" in refusal(server, "get", "app/locks/b")
    assert store.dump(b"app/locks/") == {b"app/locks/a": b"held", b"app/locks/b": b"changed"}


@pytest.mark.main_rows("store-etcd", "group-redis")
@each_product
@pytest.mark.parametrize("keeps", ["group", "store"])
def test_a_wiped_source_is_not_copied(store, server, keeps):
    move_in(server, store)
    store.wipe()
    status_when(server, lambda status: status["phase"] == "suspended")
    assert "suspended" in refusal(server, "put", "app/0001", "value", code=4)
    migrate(server, *CUTOVER, code=5)
    assert "200 only in the group" in refusal(server, "migrate", *start(store))
    assert pull(server) == ENTRIES
    if keeps == "group":
        assert migrate(server, *ROLLBACK, "--accept-loss")["owner"] == "group"
        migrate(server, *start(store))
    else:
        assert "Snapshot" in "".join(migrate(server, *start(store), "--accept-loss")["notes"])
    status_when(server, is_verified)
    assert pull(server) == store.dump() == (ENTRIES if keeps == "group" else {})


@pytest.mark.parametrize("is_watched", [True, False])
def test_a_deleted_prefix_is_not_copied(store, server, is_watched):
    move_in(server, store)
    if not is_watched:
        server.kill()
    store.call("kv/deleterange", key=b"app/", range_end=b"app0")
    if not is_watched:
        server.start()
    assert "half of the keys" in status_when(server, lambda status: status["phase"] == "suspended")["problem"]
    run("put", "app/new", "still forwarded", server=server)
    assert (pull(server), store.dump()) == (ENTRIES, {b"app/new": b"still forwarded"})


@pytest.mark.main_rows("etcd")
@each_product
def test_a_wiped_copy_is_filled_again(store, server):
    move_in(server, store)
    migrate(server, *CUTOVER)
    store.wipe()
    migrate(server, *ROLLBACK)
    assert store.dump() == ENTRIES


def test_a_clone_leaves_the_store_alone(store, server, tmp_path):
    move_in(server, store)
    migrate(server, *CUTOVER)
    server.stop()
    writes = store.writes()
    with Server(shutil.copytree(server.data_dir, tmp_path / "clone")) as clone:
        run("put", "app/0001", "from the clone", server=clone)
        assert "cloned" in status_when(clone, lambda status: status["phase"] == "suspended")["problem"]
        migrate(clone, "finish")
    assert store.writes() == writes
    server.start()
    assert migrate(server, *ROLLBACK)["owner"] == "store"
    server.stop()
    run("check", "--data-dir", server.data_dir)


def test_the_page_metrics_and_spans_show_the_migration(store, tmp_path):
    with (
        Collector() as collector,
        Server(tmp_path / "data", *HTTP_FLAGS, environment=collector.environment("grpc")) as server,
    ):
        store.load(ENTRIES)
        migrate(server, *start(store))
        status = status_when(server, is_verified)
        assert status["group_root"] == status["store_root"] == keyspace(server)["root"]
        assert "at least 1000" in run("migrate", "status", server=server).stdout
        page = page_status(server)
        assert page["migrations"][0]["phase"] == "shadow"
        assert [row["gate"] for row in page["migration_gates"]] == [gate["name"] for gate in status["gates"]]
        migrate(server, *CUTOVER)
        assert metrics(server)['migration_records_total{status="copied"}'] == len(ENTRIES)
        for task in ("copy", "verification", "cutover"):
            series = f'migration_task_duration_seconds_count{{task="{task}"}}'
            wait_until(lambda series=series: metrics(server).get(series, 0) >= 1, 60, f"a duration of {task}")
            wait_until(lambda task=task: collector.named(f"migration.{task}"), 60, f"a span for {task}")
            assert collector.named(f"migration.{task}")[0].attributes["streamdiff.migration.id"] == status["id"]


def test_a_prefix_without_keys_is_pointed_out(server, store):
    migrate(server, *start(store))
    assert any("check --prefix" in note for note in status_when(server, is_verified)["notes"])
