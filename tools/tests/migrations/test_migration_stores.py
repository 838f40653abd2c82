"""Migrations under faults of the store: resharding, restores, full memory and few rights."""

import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from idle_processes import wait_until_idle
from migration_load import entries, keyspace_entries
from migration_workload import CUTOVER, ROLLBACK, Counters, await_first_copy, migrate, status_when
from stores import KINDS, Redis
from streamdiff_tools import ROOT, Server, freeze, run, wait_until

ENTRIES = entries(range(100))


def on(*kinds):
    return pytest.mark.parametrize("store", kinds, indirect=True)


@pytest.fixture
def store(request, tmp_path):
    with KINDS[request.param](tmp_path, proxied=True) as running:
        running.load(ENTRIES)
        yield running


def start(server, store):
    migrate(server, "start", "--from", store.url, "--prefix=app/")
    await_first_copy(server)


def finish(server, store, written):
    migrate(server, *CUTOVER)
    migrate(server, "finish")
    assert keyspace_entries(server) == store.dump() == ENTRIES | written
    assert store.migration_keys() == []


def await_suspension(server):
    status_when(server, lambda status: status["phase"] == "suspended")


@on("cluster")
def test_resharding_loses_no_write_and_delays_the_cutover(store, server, modules):
    moving = {b"app/{slot}moved": b"1", b"app/{slot}waiting": b"2"}
    store.load(moving)
    start(server, store)
    with Counters([server], modules, b"app/{slot}") as counters:
        counters.advance()
        store.begin_move(b"app/{slot}moved")
        for key, value in moving.items():
            assert run("get", key.decode(), server=server, text=False).stdout == value
        run("migrate", *CUTOVER, "--wait=1s", server=server, codes=(3, 5))
        store.end_move(b"app/{slot}moved")
        counters.advance()
    finish(server, store, moving | counters.entries())


@on("cluster")
def test_one_flushed_shard_is_not_copied(store, server):
    start(server, store)
    store.clients[1].flushall()
    await_suspension(server)
    assert keyspace_entries(server) == ENTRIES


@on("cluster")
def test_changes_on_an_unreachable_shard_arrive_later(store, server):
    start(server, store)
    store.links[store.node_of(b"app/missed")].cut()
    store.put(b"app/missed", b"direct")
    status_when(server, lambda status: status["problem"])
    assert keyspace_entries(server) == ENTRIES
    store.heal()
    finish(server, store, {b"app/missed": b"direct"})


@on("etcd", "redis")
def test_a_store_restored_with_its_guard_key_is_not_copied(store, server, tmp_path):
    start(server, store)
    backup = shutil.copytree(store.directory, tmp_path / "backup", ignore=shutil.ignore_patterns("*.tmp"))
    run("put", "app/late", "after the backup", server=server)
    wait_until(lambda: b"app/late" in keyspace_entries(server), 60, "the copy")
    store.kill()
    shutil.rmtree(store.directory)
    backup.rename(store.directory)
    store.start()
    assert store.migration_keys()
    await_suspension(server)
    assert keyspace_entries(server) == ENTRIES | {b"app/late": b"after the backup"}


@on("redis")
def test_a_swapped_database_is_not_copied(store, server):
    start(server, store)
    store.everywhere("SWAPDB", 0, 1)
    await_suspension(server)
    assert keyspace_entries(server) == ENTRIES


@on("redis")
def test_a_switch_to_redis_waits_for_its_replicas(store, server, tmp_path):
    store.everywhere("CONFIG", "SET", "repl-diskless-sync", "no")
    with Redis(tmp_path, "--replicaof", "127.0.0.1", str(store.ports[0])) as replica:
        wait_until(lambda: replica.clients[0].info()["master_link_status"] == "up", 60, "replication")
        assert "is a replica" in run("migrate", "start", "--from", replica.url, server=server, codes=(5,)).stderr
        start(server, store)
        migrate(server, *CUTOVER)
        freeze(replica.processes[0].pid)
        run("put", "app/key", "value", server=server)
        with ThreadPoolExecutor() as pool:
            rollback = pool.submit(migrate, server, *ROLLBACK)
            assert status_when(server, lambda status: "0 of the 1 replicas" in str(status))["owner"] == "group"
            replica.processes[0].send_signal(signal.SIGCONT)
        assert rollback.result()["owner"] == "store"
        assert replica.get(b"app/key") == b"value"


@on("redis")
def test_a_full_redis_refuses_puts_only_while_it_owns(store, server):
    store.everywhere("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    assert "noeviction" in run("migrate", "start", "--from", store.url, server=server, codes=(5,)).stderr
    store.everywhere("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 1)
    start(server, store)
    assert "OOM" in run("put", "app/refused", "value", server=server, codes=(5,)).stderr
    migrate(server, *CUTOVER)
    run("put", "app/accepted", "value", server=server)
    status_when(server, lambda status: "OOM" in (status["problem"] or ""))
    store.everywhere("CONFIG", "SET", "maxmemory", 0)
    migrate(server, *ROLLBACK)
    finish(server, store, {b"app/accepted": b"value"})


@on("redis")
def test_a_put_is_not_applied_without_its_receipt(store, server, modules):
    messages, service = modules
    start(server, store)
    store.everywhere("ACL", "SETUSER", "default", "-hset")
    put = messages.PutRequest(key=b"app/key", session=bytes(16), ordinal=1)
    store.everywhere("CONFIG", "RESETSTAT")
    with grpc.insecure_channel(server.address) as channel:
        call = service.KeyValueStub(channel).Put.future(put, timeout=120)
        wait_until(lambda: "errorstat_NOPERM" in store.clients[0].info("errorstats"), 60, "the store's refusal")
        wait_until_idle(server.pid)
        assert call.cancel() or call.code() != grpc.StatusCode.OK
    assert store.dump() == ENTRIES


def grant_documented_rights(store, password):
    if isinstance(store, Redis):
        manual = (ROOT / "Sources/Documentation/Keys.md").read_text()
        quoted = manual.split("## Rights in the store")[1].split("\n## ")[0].split("`")
        rules = " ".join(text for text in quoted if text.startswith(("+", "~"))).replace("app:", "app/")
        store.everywhere("ACL", "SETUSER", "mover", "on", f">{password}", *rules.split())
    else:
        store.call("auth/role/add", name="mover")
        store.call("auth/role/grant", name="mover", perm={"permType": 2, "key": b"app/", "range_end": b"app0#"})
        store.call("auth/user/add", name="mover", password=password)
        store.call("auth/user/grant", user="mover", role="mover")
    store.require_password("the administrator's")


@pytest.mark.main_rows("etcd")
@on("etcd", "cluster")
def test_the_documented_rights_suffice_and_the_password_is_stored_nowhere(store, modules, tmp_path):
    password = "Qz7-hunter2-Xk9"
    grant_documented_rights(store, password)
    (tmp_path / "credentials").write_text(f"[{store.url}]\nuser = mover\npassword = {password}\n")
    with Server(tmp_path / "data", "--store-credentials", tmp_path / "credentials") as server:
        start(server, store)
        with Counters([server], modules, b"app/") as counters:
            for command in (CUTOVER, ROLLBACK):
                assert password not in str(migrate(server, *command))
                counters.advance()
            if not isinstance(store, Redis):
                # This invalidates the user's tokens.
                store.call("auth/user/changepw", name="mover", password=password)
                counters.advance()
        finish(server, store, counters.entries())
    assert password not in server.log_text()
    assert not any(password.encode() in path.read_bytes() for path in server.data_dir.rglob("*") if path.is_file())
