"""A migration follows its store: new addresses, Sentinel, a cluster's nodes, etcd's members, and handovers."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from migration_load import entries, fill, keyspace_entries
from migration_workload import CUTOVER, Counters, await_first_copy, migrate, status_when
from retries import eventually
from sentinels import Sentinel, SentinelService, await_replication, follow
from stores import Etcd, Redis, RedisCluster
from streamdiff_tools import free_port, freeze, run, wait_until

ENTRIES = entries(range(50))


def start(url, *flags):
    return ("start", "--from", url, "--prefix=app/", *flags)


def begin(server, url):
    migrate(server, *start(url))
    return await_first_copy(server)


def refusal(server, *words):
    return run("migrate", *words, server=server, codes=(5,)).stderr


def put(server, key):
    """Writes a key as soon as the group accepts it, and returns the entry."""
    eventually("put", key, "v", server=server)
    return {key.encode(): b"v"}


def finish(server, store, written):
    migrate(server, *CUTOVER)
    migrate(server, "finish")
    assert keyspace_entries(server) == store.dump() == ENTRIES | written


def is_suspended(status):
    return status["phase"] == "suspended"


@pytest.fixture
def pair(tmp_path):
    with Redis(tmp_path) as primary, Redis(tmp_path) as replica:
        primary.load(ENTRIES)
        follow(replica, primary)
        yield primary, replica


@pytest.fixture
def service(tmp_path):
    with SentinelService(tmp_path) as running:
        running.primary.load(ENTRIES)
        yield running


def test_start_takes_the_address_of_a_promoted_replica(pair, server):
    old, new = pair
    before = begin(server, old.url)
    written = put(server, "app/before")
    assert "is a replica" in refusal(server, *start(new.url))
    old.everywhere("FAILOVER")
    wait_until(lambda: new.clients[0].info()["role"] == "master", 60, "the failover", pause=0.02)
    assert migrate(server, *start(new.url, "--dry-run"))["store"] == new.url
    assert migrate(server, "status")["store"] == old.url
    after = migrate(server, *start(new.url))
    assert (after["id"], after["store"], after["owner"]) == (before["id"], new.url, "store")
    assert not any("Resumed" in note for note in after["notes"])
    finish(server, new, written | put(server, "app/after"))


def test_a_new_address_that_lacks_writes_needs_accept_loss(pair, server):
    old, new = pair
    begin(server, old.url)
    await_replication(new, old)
    new.everywhere("REPLICAOF", "NO", "ONE")
    lost = put(server, "app/lost")
    wait_until(lambda: keyspace_entries(server) == ENTRIES | lost, 60, "the copy")
    assert "would lose data" in refusal(server, *start(new.url))
    assert migrate(server, "status")["store"] == old.url
    assert keyspace_entries(server) == ENTRIES | lost
    assert any("Snapshot" in note for note in migrate(server, *start(new.url, "--accept-loss"))["notes"])
    finish(server, new, {})


@pytest.mark.main_rows("Redis")
@pytest.mark.parametrize("kind", [Etcd, Redis])
def test_a_new_address_must_lead_to_the_same_store(kind, server, tmp_path):
    with kind(tmp_path, proxied=True) as store, kind(tmp_path) as other:
        store.load(ENTRIES)
        other.put(b"app/foreign", b"kept")
        begin(server, store.url)
        migrate(server, *CUTOVER)
        assert "is another store" in refusal(server, *start(other.url, "--accept-loss"))
        store.cut()
        written = put(server, "app/meanwhile")
        migrate(server, *start(f"{store.scheme}://127.0.0.1:{store.ports[0]}"))
        wait_until(lambda: store.dump() == ENTRIES | written, 60, "the copy")
        assert other.dump() == {b"app/foreign": b"kept"}
        assert other.migration_keys() == []


def test_a_sentinel_failover_without_loss_needs_no_operator(service, server, modules):
    begin(server, service.url)
    with Counters([server], modules, b"app/") as before:
        before.advance()
    freeze(server.process.pid)
    await_replication(service.replica, service.primary)
    service.primary.kill()
    server.process.send_signal(signal.SIGCONT)
    service.sentinels[0].kill()
    service.fail_over()
    written = before.entries() | put(server, "app/after")
    for sentinel in service.sentinels:
        sentinel.kill()
    written |= put(server, "app/without-sentinels")
    service.sentinels[-1].start()
    finish(server, service.primary, written)


def test_a_sentinel_failover_that_loses_a_write_suspends(service, server):
    begin(server, service.url)
    await_replication(service.replica, service.primary)
    # The replica cannot connect again, so it misses the next write.
    service.primary.everywhere("ACL", "SETUSER", "default", "-psync", "-sync")
    service.primary.everywhere("CLIENT", "KILL", "TYPE", "replica")
    lost = put(server, "app/lost")
    wait_until(lambda: keyspace_entries(server) == ENTRIES | lost, 60, "the copy")
    service.fail_over()
    status_when(server, is_suspended)
    assert service.primary.dump() == ENTRIES
    assert "would lose data" in refusal(server, *start(service.url))
    assert keyspace_entries(server) == ENTRIES | lost


def test_push_and_pull_trust_the_sentinel_with_the_newest_configuration(server, tmp_path):
    def sentinel(primary, epoch):
        return Sentinel(
            tmp_path, f"sentinel monitor main 127.0.0.1 {primary.ports[0]} 2", f"sentinel config-epoch main {epoch}"
        )

    with Redis(tmp_path) as old, Redis(tmp_path) as new, sentinel(old, 0) as stale, sentinel(new, 1) as current:
        old.put(b"app/stale", b"v")
        new.load(ENTRIES)
        url = f"redis+sentinel://127.0.0.1:{free_port()},127.0.0.1:{stale.ports[0]},127.0.0.1:{current.ports[0]}/main"
        run("push", url, server=server)
        assert keyspace_entries(server) == ENTRIES
        written = put(server, "app/new")
        run("pull", url, server=server)
        assert (new.dump(), old.dump()) == (ENTRIES | written, {b"app/stale": b"v"})


def test_a_pull_fails_if_sentinel_fails_over_meanwhile(server, tmp_path):
    with (
        Redis(tmp_path, proxied=True) as old,
        Redis(tmp_path) as new,
        Sentinel(tmp_path, f"sentinel monitor main 127.0.0.1 {old.public_ports[0]} 1") as sentinel,
        ThreadPoolExecutor() as pool,
    ):
        fill(new, 2500)
        run("push", new.url, server=server)
        new.wipe()
        url = f"redis+sentinel://127.0.0.1:{sentinel.ports[0]}/main"
        trap = old.trap(b"app/item/")
        pull = pool.submit(run, "pull", url, server=server, codes=None)
        assert trap.caught.wait(60)
        sentinel.ask("REMOVE", "main")
        sentinel.ask("MONITOR", "main", "127.0.0.1", new.ports[0], 1)
        # The rest of the first batch takes longer than the client trusts an answer of the Sentinels.
        old.links[0].delay = 0.1
        trap.released.set()
        assert pull.result().returncode != 0
        assert "failed over" in pull.result().stderr
        assert old.dump()
        assert old.dump().keys().isdisjoint(new.dump())
        run("pull", url, server=server)
        assert new.dump() == entries(range(2500))


def test_mistakes_with_sentinel_name_their_remedy(server, tmp_path):
    def error(url, *flags):
        done = run("push", url, *flags, server=server, codes=None)
        assert done.returncode != 0
        return done.stderr

    with Redis(tmp_path) as primary:
        primary.load(ENTRIES)
        with Sentinel(tmp_path, f"sentinel monitor main 127.0.0.1 {primary.ports[0]} 1") as sentinel:
            base = f"redis+sentinel://127.0.0.1:{sentinel.ports[0]}"
            assert f"use {base}/SERVICE" in error(sentinel.url)
            assert "/SERVICE" in error(base)
            assert "monitors no service 'other'" in error(f"{base}/other")
            assert "is not a Sentinel" in error(f"redis+sentinel://127.0.0.1:{primary.ports[0]}/main")
            sentinel.everywhere("SENTINEL", "SET", "main", "auth-pass", "data")
            sentinel.everywhere("ACL", "SETUSER", "default", "resetpass", ">watch")
            primary.require_password("data")
            credentials = tmp_path / "credentials"
            credentials.touch(0o600)
            credentials.write_text(f"[{base}/main]\npassword = data\n")
            assert "no sentinel-password is set" in error(f"{base}/main", "--store-credentials", credentials)
            credentials.write_text(f"[{base}/main]\npassword = data\nsentinel-password = watch\n")
            run("push", f"{base}/main", "--store-credentials", credentials, server=server)
            assert keyspace_entries(server) == ENTRIES


def test_a_cluster_is_found_after_the_node_in_its_address_is_gone(group, tmp_path):
    with (
        RedisCluster(tmp_path) as cluster,
        Redis(tmp_path, "--cluster-enabled", "yes", "--cluster-port", str(free_port())) as replica,
    ):
        seed = cluster.clients[0].execute_command("CLUSTER", "MYID")
        cluster.everywhere("CONFIG", "SET", "repl-diskless-sync", "no")
        for port, bus in zip(cluster.ports, cluster.peer_ports, strict=True):
            replica.everywhere("CLUSTER", "MEET", "127.0.0.1", port, bus)
        wait_until(lambda: seed in replica.everywhere("CLUSTER", "NODES")[0], 60, "the handshake", pause=0.02)
        replica.everywhere("CLUSTER", "REPLICATE", seed)
        cluster.load(ENTRIES)
        begin(group, cluster.url)
        written = put(group, "app/before")
        group.agreed()
        former = group.leader()
        for member in group.replicas:
            member.kill()
        await_replication(replica, cluster)
        cluster.processes[0].kill()
        replica.everywhere("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.clients[0] = replica.clients[0]
        for member in group.replicas:
            if member is not former:
                member.start()
        finish(group, cluster, written | put(group, "app/after"))


def test_the_next_etcd_member_is_tried_after_a_refusal(server, tmp_path):
    with Etcd(tmp_path) as store:
        store.load(ENTRIES)
        # StreamDiff's own port answers gRPC calls, but not etcd's.
        assert "does not serve etcd" in run("push", f"etcd://{server.address}", server=server, codes=None).stderr
        begin(server, f"etcd://{server.address},127.0.0.1:{store.ports[0]}")
        finish(server, store, put(server, "app/new"))


def test_a_leader_hands_over_only_to_a_member_that_reaches_the_store(group, tmp_path):
    with Etcd(tmp_path, proxied=True) as store:
        store.load(ENTRIES)
        link = store.links[0]
        begin(group, store.url)
        leader = group.leader()
        link.bar({member.pid for member in group.replicas})
        # Members probe twice a second, so this lasts longer than a leader waits before it hands over.
        followers = [member for member in group.replicas if member is not leader]
        wait_until(lambda: all(link.refusals[each.pid] >= 10 for each in followers), 90, "the probes", pause=0.1)
        assert not any("transferring leadership" in member.log_text() for member in group.replicas)
        link.bar({leader.pid, followers[0].pid})
        written = put(group, "app/after")
        assert group.leader() is followers[1]
        assert "cannot reach the store of a migration" in leader.log_text()
        finish(group, store, written)
