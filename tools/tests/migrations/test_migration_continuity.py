"""Migrations whose store fails over, is demoted, restored or replaced, or evicts keys."""

import contextlib
import shutil

import grpc
import pytest

from migration_load import entries, keyspace_entries
from migration_workload import (
    CUTOVER,
    ROLLBACK,
    TRANSIENT,
    Counters,
    await_first_copy,
    is_verified,
    migrate,
    status_when,
)
from stores import KINDS, Etcd, Redis
from streamdiff_tools import Failure, Server, run, wait_until
from test_migration_checks import QUOTA, exhaust, free

ENTRIES = entries(range(100))
LATE = {b"app/late": b"acknowledged"}


@pytest.fixture
def store(request, tmp_path):
    with KINDS[getattr(request, "param", "redis")](tmp_path, proxied=True) as running:
        running.load(ENTRIES)
        yield running


@pytest.fixture
def replica(store, tmp_path):
    with Redis(tmp_path, "--repl-diskless-sync", "no") as running:
        store.everywhere("CONFIG", "SET", "repl-diskless-sync", "no")
        replicate(store, to=running)
        yield running


def replicate(primary, to):
    to.everywhere("REPLICAOF", "127.0.0.1", primary.ports[0])
    wait_until(lambda: to.clients[0].info()["master_link_status"] == "up", 60, "replication", pause=0.02)
    # After a partial resynchronization, the link is up before the backlog is applied.
    offset = primary.clients[0].info()["master_repl_offset"]
    wait_until(lambda: to.clients[0].info()["slave_repl_offset"] >= offset, 60, "the backlog", pause=0.02)


def promote(server):
    server.everywhere("REPLICAOF", "NO", "ONE")


def redirect(store, to):
    """Makes the store's address lead to another server, as a managed service or a load balancer does."""
    store.cut()
    store.links[0].proxy.target = to.ports[0]
    store.heal()


def start(server, store):
    migrate(server, "start", "--from", store.url, "--prefix=app/")
    await_first_copy(server)


def put_late(server):
    run("put", "app/late", "acknowledged", server=server)
    wait_until(lambda: keyspace_entries(server) == ENTRIES | LATE, 60, "the copy")


def await_problem(server, text):
    return status_when(server, lambda status: text in (status["problem"] or ""))


def assert_suspended(server, reason, kept):
    # The leader shows the problem before it has committed the suspension.
    await_problem(server, reason)
    assert reason in await_suspension(server)
    assert keyspace_entries(server) == kept


def await_suspension(server):
    return status_when(server, lambda status: status["phase"] == "suspended")["problem"]


def test_a_demoted_primary_neither_answers_nor_hands_over(store, replica, server, modules):
    start(server, store)
    promote(replica)
    store.everywhere("REPLICAOF", "127.0.0.1", store.peer_ports[0])
    replica.load(LATE)
    with grpc.insecure_channel(server.address) as channel, pytest.raises(grpc.RpcError) as refusal:
        modules[1].KeyValueStub(channel).Get(modules[0].GetRequest(key=next(iter(ENTRIES))), timeout=1)
    assert refusal.value.code() in TRANSIENT
    await_problem(server, "is a replica")
    assert migrate(server, *CUTOVER, "--wait=0s", code=5)["owner"] == "store"

    # The server returns as the primary with all writes, so the migration needs no operator.
    replicate(replica, to=store)
    promote(store)
    assert migrate(server, *CUTOVER)["owner"] == "group"
    assert keyspace_entries(server) == ENTRIES | LATE


def test_a_read_only_replica_does_not_become_the_owner(store, replica, server):
    start(server, store)
    migrate(server, *CUTOVER)
    status_when(server, is_verified)
    promote(replica)
    replicate(replica, to=store)
    run("migrate", *ROLLBACK, "--wait=0s", server=server, codes=(3, 5))
    assert await_problem(server, "is a replica")["owner"] == "group"
    run("put", "app/late", "acknowledged", server=server)


def test_a_failback_that_lost_writes_is_not_copied(store, replica, server):
    start(server, store)
    promote(replica)
    put_late(server)
    store.cut()
    replicate(replica, to=store)
    promote(store)
    assert store.dump() == ENTRIES
    store.heal()
    await_suspension(server)
    assert keyspace_entries(server) == ENTRIES | LATE
    refused = run("migrate", "start", "--from", store.url, "--prefix=app/", server=server, codes=(5,))
    assert "--accept-loss" in refused.stderr


def test_only_accept_loss_brings_back_a_key_whose_deletion_was_lost(store, replica, server):
    start(server, store)
    put_late(server)
    store.put(b"unrelated", b"")
    assert store.everywhere("WAIT", 1, 60_000) == [1]
    promote(replica)
    run("delete", "app/late", server=server)
    wait_until(lambda: keyspace_entries(server) == ENTRIES, 60, "the copy")
    redirect(store, to=replica)
    assert_suspended(server, "has lost writes", ENTRIES)
    resume = ("start", "--from", store.url, "--prefix=app/")
    assert "--accept-loss" in run("migrate", *resume, server=server, codes=(5,)).stderr
    migrate(server, *resume, "--accept-loss")
    status_when(server, is_verified)
    assert keyspace_entries(server) == ENTRIES | LATE


@pytest.mark.parametrize("store", ["cluster"], indirect=True)
def test_a_shard_that_lost_imported_keys_is_not_copied(store, server):
    def marks():
        return {key: store.get(key) for key in store.migration_keys() if b"/mark" in key}

    key = next(iter(ENTRIES))
    start(server, store)
    before = marks()
    store.begin_move(key)
    store.end_move(key)
    wait_until(lambda: marks() != before, 60, "a mark that follows the move")
    status_when(server, is_verified)
    # The importing shard returns to its state before the move, as it does if a lagging replica takes over.
    store.cut()
    store.delete(key)
    store.load({mark: value for mark, value in before.items() if store.node_of(mark) == store.node_of(key)})
    store.heal()
    assert_suspended(server, "has lost writes", ENTRIES)


def test_a_failover_that_lost_nothing_needs_no_operator(store, replica, server, modules):
    start(server, store)
    with Counters([server], modules, b"app/") as counters:
        counters.advance()
        store.cut()
        # This stops requests that are still on their way, and WAIT then covers all that came before.
        store.everywhere("CLIENT", "KILL", "TYPE", "normal")
        store.put(b"unrelated", b"")
        assert store.everywhere("WAIT", 1, 60_000) == [1]
        promote(replica)
        redirect(store, to=replica)
        counters.advance()
    migrate(server, *CUTOVER)
    assert keyspace_entries(server) == replica.dump(b"app/") == ENTRIES | counters.entries()
    assert "suspended" not in server.log_text()


def test_a_failover_that_lost_an_acknowledged_write_suspends_although_it_was_never_copied(store, replica, server):
    start(server, store)
    # After a mass deletion the group forwards writes and copies nothing.
    store.clients[0].delete(*ENTRIES)
    await_suspension(server)
    run("put", "app/early", "value", server=server)
    store.put(b"unrelated", b"")
    assert store.everywhere("WAIT", 1, 60_000) == [1]
    promote(replica)
    run("put", "app/late", "acknowledged", server=server)
    assert replica.dump(b"app/") == {b"app/early": b"value"}
    redirect(store, to=replica)
    assert_suspended(server, "wiped, restored or replaced", ENTRIES)
    assert "suspended" in run("get", "app/late", server=server, codes=(4,)).stderr


@pytest.mark.parametrize("store", ["etcd"], indirect=True)
def test_a_restored_etcd_with_a_higher_revision_is_not_copied(store: Etcd, server, tmp_path):
    def revision():
        return int(store.call("kv/range", key=b"other")["header"]["revision"])

    start(server, store)
    backup = shutil.copytree(store.directory, tmp_path / "backup", ignore=shutil.ignore_patterns("*.tmp"))
    put_late(server)
    store.cut()
    reached = revision()
    store.kill()
    shutil.rmtree(store.directory)
    backup.rename(store.directory)
    store.start()
    while revision() <= reached:
        store.put(b"other", b"")
    store.heal()
    assert_suspended(server, "has lost writes", ENTRIES | LATE)


class FullEtcd(Etcd):
    def _is_ready(self):
        """The health endpoint fails while an alarm is raised."""
        with contextlib.suppress(OSError, Failure):
            return "header" in self.call("kv/range", key=b"other")
        return False


@pytest.mark.parametrize("event", ["restored", "restored_and_freed", "freed"])
def test_a_deletion_from_a_full_etcd_is_not_undone(event, tmp_path):
    deleted = min(ENTRIES)
    kept = {key: value for key, value in ENTRIES.items() if key != deleted}
    with FullEtcd(tmp_path, *QUOTA) as store:
        store.load(ENTRIES)
        with Server(tmp_path / "data") as server:
            start(server, store)
            exhaust(store)
            backup = shutil.copytree(store.directory, tmp_path / "backup", ignore=shutil.ignore_patterns("*.tmp"))
            store.delete(deleted)
            wait_until(lambda: keyspace_entries(server) == kept, 60, "the copy")
        if event != "freed":
            store.kill()
            shutil.rmtree(store.directory)
            backup.rename(store.directory)
            store.start()
            assert store.get(deleted) == ENTRIES[deleted]
        if event != "restored":
            free(store)
            # These writes also take a restored etcd past the revision of the deletion.
            for _ in range(10):
                store.load(LATE)
        with Server(tmp_path / "data") as server:
            if event == "freed":
                status_when(server, is_verified)
                migrate(server, *CUTOVER)
                assert keyspace_entries(server) == kept | LATE
            else:
                assert_suspended(server, "was wiped, restored or replaced", kept)


@pytest.mark.parametrize(
    "foreign", [{b"app/theirs": b"value"}, dict.fromkeys(ENTRIES, b"theirs")], ids=["keys", "values"]
)
def test_another_redis_at_the_address_of_the_copy_is_left_alone(store, server, tmp_path, foreign):
    start(server, store)
    migrate(server, *CUTOVER)
    with Redis(tmp_path) as other:
        other.load(foreign)
        redirect(store, to=other)
        assert_suspended(server, "did not write", ENTRIES)
        refused = run("migrate", "start", "--from", store.url, "--prefix=app/", server=server, codes=(5,))
        assert "--accept-loss" in refused.stderr
        run("put", "app/late", "acknowledged", server=server)
        assert other.dump() == foreign
        assert other.migration_keys() == []


def evict(store, policy):
    """Makes Redis evict a few keys, and then gives it room again."""
    client = store.clients[0]
    client.config_set("maxmemory-policy", policy)
    client.config_set("maxmemory", client.info()["used_memory"] - client.info()["mem_not_counted_for_evict"] - 300_000)
    wait_until(lambda: client.info()["evicted_keys"] > 0, 60, "an eviction", pause=0.02)
    client.config_set("maxmemory", 0)


@contextlib.contextmanager
def stopped(server):
    server.stop()
    yield
    server.start()


@pytest.mark.parametrize("restored_policy", [None, "noeviction", "volatile-lru"])
def test_evictions_are_not_copied(store, server, restored_policy):
    large = {b"app/large/%d" % number: b"x" * 50_000 for number in range(100)}
    store.load(large)
    store.everywhere("CONFIG", "SET", "maxmemory-policy", restored_policy or "noeviction")
    start(server, store)
    with stopped(server) if restored_policy else contextlib.nullcontext():
        evict(store, "allkeys-random")
        if restored_policy:
            store.everywhere("CONFIG", "SET", "maxmemory-policy", restored_policy)
    assert len(store.dump()) < len(ENTRIES | large)
    await_suspension(server)
    assert keyspace_entries(server) == ENTRIES | large


def test_evictions_are_not_copied_when_a_failover_hides_them(store, replica, server):
    large = {b"app/large/%d" % number: b"x" * 50_000 for number in range(100)}
    store.load(large)
    start(server, store)
    with stopped(server):
        own = {key: store.clients[0].get(key) for key in store.clients[0].scan_iter("!streamdiff*", _type="string")}
        evict(store, "allkeys-random")
        # Random eviction may take the migration's own keys too, which alone would suspend it.
        store.everywhere("CONFIG", "SET", "maxmemory", 0)
        store.load(own)
        assert store.everywhere("WAIT", 1, 60_000) == [1]
        promote(replica)
        redirect(store, to=replica)
    assert len(replica.dump(b"app/")) < len(ENTRIES | large)
    assert replica.clients[0].info()["evicted_keys"] == 0
    assert_suspended(server, "may have evicted them", ENTRIES | large)


def test_direct_deletions_are_copied_again_after_a_failover_that_lost_nothing(store, replica, server):
    start(server, store)
    with stopped(server):
        store.put(b"unrelated", b"")
        assert store.everywhere("WAIT", 1, 60_000) == [1]
        promote(replica)
        redirect(store, to=replica)
    put_late(server)
    status_when(server, is_verified)
    replica.clients[0].delete(*LATE)
    wait_until(lambda: keyspace_entries(server) == ENTRIES, 60, "the deletion to be copied")


def test_the_eviction_of_keys_with_a_ttl_does_not_suspend(store, server):
    for number in range(100):
        store.put_expiring(b"cache/%d" % number, b"x" * 50_000)
    store.everywhere("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
    start(server, store)
    evict(store, "volatile-random")
    put_late(server)
    migrate(server, *CUTOVER)

    store.everywhere("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    refused = run("migrate", *ROLLBACK, "--wait=0s", server=server, codes=(5,))
    assert "noeviction" in refused.stdout + refused.stderr
    assert migrate(server, "status")["owner"] == "group"
