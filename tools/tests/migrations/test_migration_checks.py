"""Migrations from a full store, and what `migrate start` checks and advises."""

import subprocess
from pathlib import Path

import pytest
import redis

from migration_load import entries, keyspace_entries
from migration_workload import CUTOVER, ROLLBACK, await_first_copy, is_verified, migrate, status_when
from proxy_faults import Hold, OnConnect
from stores import KINDS, Etcd, Redis
from streamdiff_tools import Failure, Server, run, wait_until
from tcp_proxy import Proxy

ENTRIES = entries(range(100))
QUOTA = ("--quota-backend-bytes", str(2 << 20))


def start(server, store, *flags):
    status = migrate(server, "start", "--from", store.url, "--prefix=app/", *flags)
    await_first_copy(server)
    return status


def refusal(server, *arguments):
    return run("migrate", *arguments, server=server, codes=(5,)).stderr


def exhaust(store):
    with pytest.raises(Failure, match="space exceeded"):
        for _ in range(1000):
            store.put(b"ballast", bytes(200_000))


def free(store):
    store.delete(b"ballast")
    store.compact()
    store.call("maintenance/defragment")
    for alarm in store.call("maintenance/alarm", action="GET")["alarms"]:
        store.call("maintenance/alarm", action="DEACTIVATE", **alarm)


@pytest.fixture
def etcd(tmp_path):
    with Etcd(tmp_path, *QUOTA) as store:
        store.load(ENTRIES)
        yield store


def test_versions_and_migrations_exclude_each_other(etcd, server):
    source = (etcd.url, "--prefix=app/")
    assert "published v1" in run("push", *source, "--atomic", "--keyspace=versioned", server=server).stdout
    for flags in ([], ["--dry-run"]):
        assert "is versioned" in refusal(server, "start", "--from", *source, "--keyspace=versioned", *flags)
    start(server, etcd)
    assert "has a migration" in run("push", *source, "--atomic", server=server, codes=(5,)).stderr


def test_a_cutover_leaves_an_etcd_that_has_become_full(etcd, server):
    start(server, etcd)
    etcd.put(b"app/last", b"before the alarm")
    exhaust(etcd)
    etcd.delete(min(ENTRIES))
    etcd.delete(b"ballast")
    expected = etcd.dump()
    status = migrate(server, *CUTOVER)
    assert status["owner"] == "group" and "is full" in str(status["notes"])
    assert "alarm disarm" in refusal(server, *ROLLBACK)
    run("put", "app/new", "value", server=server)
    migrate(server, "finish", "--force")
    assert keyspace_entries(server) == expected | {b"app/new": b"value"}
    assert etcd.migration_keys() == []


@pytest.mark.main_rows("rollback")
@pytest.mark.parametrize("way_out", ["space", "rollback"])
def test_a_new_leader_reads_a_full_etcd_and_names_ways_out(way_out, etcd, tmp_path):
    with Server(tmp_path / "data") as server:
        start(server, etcd)
    etcd.put(b"app/last", b"not yet copied")
    exhaust(etcd)
    with Server(tmp_path / "data") as server:
        assert run("get", "app/last", server=server).stdout == "not yet copied"
        assert "is full" in run("put", "app/refused", "value", server=server, codes=(5,)).stderr
        assert "rollback --accept-loss" in str(status_when(server, is_verified)["notes"])
        advice = refusal(server, *CUTOVER)
        assert "alarm disarm" in advice and "rollback --accept-loss" in advice
        if way_out == "space":
            free(etcd)
            status_when(server, lambda status: "is full" not in str(status))
            migrate(server, *CUTOVER)
        else:
            assert migrate(server, *ROLLBACK, "--accept-loss")["owner"] == "group"
        run("put", "app/new", "value", server=server)
        migrate(server, "finish")
        assert keyspace_entries(server) == ENTRIES | {b"app/last": b"not yet copied", b"app/new": b"value"}


def test_leaving_a_full_etcd_waits_for_the_first_pass_of_a_new_leader(tmp_path):
    with Etcd(tmp_path, *QUOTA, proxied=True) as store:
        store.load(ENTRIES)
        with Server(tmp_path / "data") as server:
            start(server, store)
        store.put(b"app/last", b"not yet copied")
        exhaust(store)
        # The copier starts only when the rollback connects. It then needs about ten slow requests to read the key.
        hold = Hold(0)
        store.links[0].proxy.faults.append(hold)
        store.links[0].delay = 0.1
        with Server(tmp_path / "data") as server, Proxy(server.address, OnConnect(hold.resume)) as releasing:
            hold.wait()
            assert not is_verified(migrate(server, "status"))
            assert migrate(releasing, *ROLLBACK, "--accept-loss")["owner"] == "group"
            assert keyspace_entries(server) == ENTRIES | {b"app/last": b"not yet copied"}


def test_start_refuses_a_full_etcd_from_which_a_push_works(etcd, server):
    exhaust(etcd)
    for flags in (["--dry-run"], []):
        assert "is full" in refusal(server, "start", "--from", etcd.url, "--prefix=app/", *flags)
    run("push", etcd.url, "--prefix=app/", server=server)
    assert keyspace_entries(server) == ENTRIES


def test_a_full_redis_with_a_replica_is_left_with_warnings(server, tmp_path):
    with (
        Redis(tmp_path, "--repl-diskless-sync", "no") as store,
        Redis(tmp_path, "--replicaof", "127.0.0.1", str(store.ports[0])) as replica,
    ):
        store.load(ENTRIES)
        redis.Redis("127.0.0.1", store.ports[0], db=3, protocol=2).set("elsewhere", "value")
        wait_until(lambda: replica.dump() == ENTRIES, 60, "replication")
        store.everywhere("CONFIG", "SET", "maxmemory", 1)
        writes = store.writes()
        notes = str(migrate(server, "start", "--from", store.url, "--prefix=app/", "--dry-run")["notes"])
        assert "is full" in notes and "db3:keys=1" in notes
        assert store.writes() == writes
        assert "is full" in str(start(server, store)["notes"])
        status = migrate(server, *CUTOVER)
        assert status["owner"] == "group" and "is full" in str(status["notes"])
        assert keyspace_entries(server) == ENTRIES


def test_a_redis_that_refuses_all_writes_can_be_left(server, tmp_path):
    with Redis(tmp_path) as store:
        store.load(ENTRIES)
        start(server, store)
        store.everywhere("CONFIG", "SET", "min-replicas-to-write", 1)
        assert "min-replicas-to-write" in refusal(server, "start", "--from", store.url, "--prefix=app/", "--dry-run")
        assert "rollback --accept-loss" in refusal(server, *CUTOVER)
        assert migrate(server, *ROLLBACK, "--accept-loss")["owner"] == "group"
        migrate(server, "finish")
        assert keyspace_entries(server) == ENTRIES


def refuse_writes(store, code):
    """Makes the last primary answer writes with `code`. Returns the setting that ends this."""
    client = store.clients[-1]
    if code == "NOREPLICAS":
        client.config_set("min-replicas-to-write", 1)
        return "min-replicas-to-write", 0
    (directory,) = client.config_get("dir").values()
    (name,) = client.config_get("dbfilename").values()
    Path(directory, name).mkdir()
    client.config_set("save", "3600 1")
    client.bgsave()
    wait_until(lambda: client.info()["rdb_last_bgsave_status"] == "err", 60, "the failed save", pause=0.02)
    return "save", ""


@pytest.mark.main_rows("redis-MISCONF-repair")
@pytest.mark.parametrize(
    ("kind", "code", "way_out"),
    [("redis", "MISCONF", "repair"), ("redis", "MISCONF", "rollback"), ("cluster", "NOREPLICAS", "repair")],
)
def test_a_new_leader_reads_a_redis_that_refuses_writes(kind, code, way_out, tmp_path):
    expected = ENTRIES | {b"app/last": b"not yet copied"}
    with KINDS[kind](tmp_path) as store:
        store.load(ENTRIES)
        with Server(tmp_path / "data") as server:
            start(server, store)
        store.put(b"app/last", b"not yet copied")
        repair = refuse_writes(store, code)
        with Server(tmp_path / "data") as server:
            assert run("get", "app/last", server=server).stdout == "not yet copied"
            for write in (("put", "app/refused", "value"), ("delete", "app/last")):
                assert "refuses writes until" in run(*write, server=server, codes=(5,)).stderr
            assert "rollback --accept-loss" in str(status_when(server, is_verified)["notes"])
            assert "rollback --accept-loss" in refusal(server, *CUTOVER)
            assert store.dump() == expected
            if way_out == "repair":
                store.everywhere("CONFIG", "SET", *repair)
                status_when(server, lambda status: "refuses writes" not in str(status))
                run("put", "app/new", "value", server=server)
                assert store.get(b"app/new") == b"value"
                assert migrate(server, *CUTOVER)["owner"] == "group"
            else:
                assert migrate(server, *ROLLBACK, "--accept-loss")["owner"] == "group"
                run("put", "app/new", "value", server=server)
            migrate(server, "finish")
            assert keyspace_entries(server) == expected | {b"app/new": b"value"}


@pytest.mark.parametrize("lost", ["guard", "mark"])
def test_a_redis_that_refuses_writes_is_not_followed_after_a_loss(lost, tmp_path):
    with Redis(tmp_path) as store:
        store.load(ENTRIES)
        with Server(tmp_path / "data") as server:
            start(server, store)
        (client,) = store.clients
        assert client.delete(min(ENTRIES), *client.keys(f"!streamdiff-migration/*/{lost}*")) > 1
        refuse_writes(store, "NOREPLICAS")
        with Server(tmp_path / "data") as server:
            status_when(server, lambda status: status["phase"] == "suspended")
            migrate(server, *ROLLBACK, "--accept-loss")
            assert keyspace_entries(server) == ENTRIES


@pytest.mark.main_rows("redis")
@pytest.mark.parametrize("kind", ["redis", "cluster"])
def test_start_names_each_missing_right_in_redis(kind, tmp_path):
    (tmp_path / "credentials").write_text("user = mover\npassword = secret\n")
    with (
        KINDS[kind](tmp_path) as store,
        Server(tmp_path / "data", "--store-credentials", tmp_path / "credentials") as server,
    ):
        for rules, words in [
            ("~* -hset -del", "DEL, HSET on keys under '!streamdiff-migration/'"),
            ("~app/*", "on keys under '!streamdiff-migration/'"),
            ("%R~app/* ~!streamdiff-migration/*", "SET, DEL, EVAL on keys under 'app/'"),
            ("~* -scan", "SCAN"),
        ]:
            store.everywhere("ACL", "SETUSER", "mover", "reset", "on", ">secret", "&*", "+@all", *rules.split())
            for flags in (["--dry-run"], []):
                assert words in refusal(server, "start", "--from", store.url, "--prefix=app/", *flags)
        assert store.writes() == 0


def add_etcd_user(store, name, *permissions):
    store.call("auth/role/add", name=name)
    for kind, first, end in permissions:
        store.call("auth/role/grant", name=name, perm={"permType": kind, "key": first, "range_end": end})
    store.call("auth/user/add", name=name, password="secret")
    store.call("auth/user/grant", user=name, role=name)


def test_start_refuses_an_etcd_role_that_is_too_narrow(etcd, tmp_path):
    read, readwrite = 0, 2
    add_etcd_user(etcd, "prefix", (readwrite, b"app/", b"app0"))
    add_etcd_user(etcd, "reader", (read, b"app/", b"app0"), (readwrite, b"app0", b"app0#"))
    etcd.require_password("secret")
    credentials = tmp_path / "credentials"
    credentials.write_text("")
    with Server(tmp_path / "data", "--store-credentials", credentials) as server:
        for user in ("prefix", "reader"):
            credentials.write_text(f"user = {user}\npassword = secret\n")
            for flags in (["--dry-run"], []):
                assert "to 'app0#'" in refusal(server, "start", "--from", etcd.url, "--prefix=app/", *flags)
        credentials.write_text("user = root\npassword = secret\n")
        writes = etcd.writes()
        migrate(server, "start", "--from", etcd.url, "--prefix=app/", "--skip=app/locks/", "--dry-run")
        assert etcd.writes() == writes and etcd.dump() == ENTRIES


SKIPPED = ("app/locks/", "app/it's [$odd]*/")


def revocation(server, store):
    start(server, store, *(f"--skip={prefix}" for prefix in SKIPPED))
    (note,) = (note for note in migrate(server, "status")["notes"] if "revoke" in note)
    return note.split("write rights: ")[1]


def test_the_revocation_in_redis_leaves_skipped_keys_writable(server, tmp_path):
    with Redis(tmp_path) as store:
        store.everywhere("ACL", "SETUSER", "USER", "on", ">secret", "~*", "+@all")
        command = revocation(server, store).replace("redis-cli", f"redis-cli -p {store.ports[0]}")
        assert subprocess.run(["bash", "-c", command], capture_output=True, check=True).stdout == b"OK\n"
        with redis.Redis("127.0.0.1", store.ports[0], username="USER", password="secret", protocol=2) as application:
            for prefix in SKIPPED:
                assert application.set(prefix + "key", "value", ex=60)
            for forbidden in (("SET", "app/key", "value"), ("SET", "app/it's o/key", "value"), ("FLUSHALL",)):
                with pytest.raises(redis.exceptions.NoPermissionError):
                    application.execute_command(*forbidden)


def test_the_revocation_in_etcd_leaves_skipped_keys_writable(etcd, server):
    add_etcd_user(etcd, "ROLE", (2, b"app/", b"app0"))
    command = revocation(server, etcd).replace("etcdctl", f"etcdctl --endpoints 127.0.0.1:{etcd.ports[0]}")
    subprocess.run(["bash", "-c", command], capture_output=True, check=True)
    etcd.require_password("secret")
    etcd.token = etcd.call("auth/authenticate", name="ROLE", password="secret")["token"]
    for prefix in SKIPPED:
        etcd.put(prefix.encode() + b"key", b"value")
    with pytest.raises(Failure, match="permission denied"):
        etcd.put(b"app/key", b"value")
