"""`push` and `pull` with a Redis that is stale or evicts, and scans of etcd."""

import json
import random
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from migration_load import keyspace_entries
from shared_server import own_keyspace
from stores import KINDS, Etcd, Redis
from streamdiff_tools import BINARY, run, run_json, wait_until

server = own_keyspace

MIB = 1 << 20
OTHERS = {b"other/%d" % number: b"stays" for number in range(100)}


def sample(count, size=2000, prefix=b"app/"):
    return {prefix + b"%d" % number: b"x" * size for number in range(count)}


def fill(server, entries):
    lines = (json.dumps({"key": key.decode(), "value": value.decode()}) for key, value in entries.items())
    run("push", "-", "--delete-anyway", stdin="\n".join(lines), server=server)


def make_cache(store, free, policy="allkeys-lru"):
    for client in store.clients:
        limit = client.info()["used_memory"] + free
        client.execute_command("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", limit)


def evicted(store):
    return sum(client.info()["evicted_keys"] for client in store.clients)


def pull(server, store, *flags, code=0):
    return run("pull", store.url, "--prefix=app/", *flags, server=server, codes=(code,)).stderr


@pytest.mark.main_rows("redis")
@pytest.mark.parametrize("kind", ["redis", "cluster"])
def test_a_pull_that_does_not_fit_into_a_cache_is_refused(kind, server, tmp_path):
    # One shard gets all of these keys, which an even share of the total would hide.
    large = sample(1500, prefix=b"app/{one}")
    with KINDS[kind](tmp_path) as store:
        store.load(OTHERS)
        make_cache(store, 2 * MIB)
        fill(server, large)
        for flags in ([], ["--dry-run"], ["--follow"]):
            assert "--allow-eviction" in pull(server, store, *flags, code=5)
        assert store.dump() == OTHERS

        fitting = sample(500, prefix=b"app/{one}")
        fill(server, fitting)
        assert pull(server, store) == ""
        run("verify", store.url, "--prefix=app/", server=server)
        assert evicted(store) == 0

        fill(server, large)
        assert "evicted" in pull(server, store, "--allow-eviction", code=1)
        assert evicted(store) > 0


def test_a_nearly_full_cache_is_read_and_rewritten_without_evictions(server, tmp_path):
    with Redis(tmp_path) as store:
        store.load(sample(1500))
        store.put_expiring(b"other/session", b"stays")
        make_cache(store, MIB, "volatile-lru")
        rewritten = dict.fromkeys(sample(1500), b"y" * 2000)
        fill(server, rewritten)
        pull(server, store)
        fill(server, sample(3000))
        assert "volatile-lru" in pull(server, store, code=5)
        # The replies for the dump would cause evictions.
        store.everywhere("CONFIG", "SET", "maxmemory", 0)
        assert store.dump() == rewritten | {b"other/session": b"stays"}


def test_following_stops_at_the_round_that_does_not_fit(server, tmp_path):
    with Redis(tmp_path) as store:
        make_cache(store, MIB)
        fill(server, sample(10))
        command = [BINARY, "pull", store.url, "--follow", "--server", server.address]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as follower:
            try:
                wait_until(lambda: store.dump() == sample(10), 60, "the first round", pause=0.02)
                fill(server, sample(10) | sample(2, MIB, b"app/large"))
                assert "--allow-eviction" in follower.communicate(timeout=60)[1]
            finally:
                follower.kill()
        assert follower.returncode == 5 and evicted(store) == 0


@pytest.mark.parametrize(("command", "pattern"), [("pull", b"\r\nSET\r\n"), ("push", b"\r\nSCAN\r\n")])
def test_an_eviction_during_a_transfer_fails_it(command, pattern, server, tmp_path):
    entries = sample(200)
    fill(server, entries)
    with Redis(tmp_path, proxied=True) as store, ThreadPoolExecutor() as pool:
        store.load(entries if command == "push" else OTHERS)
        make_cache(store, 8 * MIB)
        trap = store.trap(pattern)
        transfer = pool.submit(run, command, store.url, "--prefix=app/", server=server, codes=(1,))
        assert trap.caught.wait(60)
        for number in range(10):
            store.put(b"other/large%d" % number, bytes(MIB))
        assert evicted(store) > 0
        trap.released.set()
        assert "evicted" in transfer.result().stderr
    assert keyspace_entries(server) == entries


def test_a_push_reads_a_replica_only_while_it_has_its_primary(server, tmp_path):
    old, new = {b"app/key": b"old"}, {b"app/key": b"new"}
    with (
        Redis(tmp_path, "--repl-diskless-sync", "no") as primary,
        Redis(tmp_path, "--replicaof", "127.0.0.1", str(primary.ports[0])) as replica,
    ):
        primary.load(old)
        wait_until(lambda: replica.get(b"app/key") == b"old", 60, "replication", pause=0.02)
        assert run("push", replica.url, server=server).stderr == ""
        assert keyspace_entries(server) == old

        primary.kill()
        wait_until(lambda: replica.clients[0].info()["master_link_status"] == "down", 60, "the break", pause=0.02)
        fill(server, new)
        for flags in ([], ["--dry-run"]):
            assert "--allow-stale" in run("push", replica.url, *flags, server=server, codes=(5,)).stderr
        assert "old data" in run("verify", replica.url, server=server, codes=(3,)).stderr
        assert keyspace_entries(server) == new
        assert "old data" in run("push", replica.url, "--allow-stale", server=server).stderr
        assert keyspace_entries(server) == old


def test_rights_without_info_give_a_warning(server, tmp_path):
    with Redis(tmp_path) as store:
        store.everywhere("ACL", "SETUSER", "puller", "on", ">secret", "~app/*", "+@read", "+set", "+del", "+eval")
        (tmp_path / "credentials").write_text("user = puller\npassword = secret\n")
        flags = ("--prefix=app/", "--store-credentials", tmp_path / "credentials")
        fill(server, sample(3))
        assert run("pull", store.url, *flags, server=server).stderr.count("+info") == 1
        assert store.dump() == sample(3)
        store.load(sample(4))
        assert run("push", store.url, *flags, server=server).stderr.count("+info") == 1
        assert keyspace_entries(server) == sample(4)


def sent_bytes(store):
    with urllib.request.urlopen(f"http://127.0.0.1:{store.ports[0]}/metrics") as response:
        (line,) = (line for line in response if line.startswith(b"etcd_network_client_grpc_sent_bytes_total"))
    return float(line.split()[1])


def test_small_etcd_keys_do_not_lead_to_a_request_for_all_large_values(server, tmp_path):
    small = {b"app/a%05d" % number: b"" for number in range(6000)}
    large = {b"app/b%05d" % number: bytes(100_000) for number in range(280)}
    with Etcd(tmp_path) as store:
        store.load(small)
        store.load(large)
        before = sent_bytes(store)
        assert run_json("push", store.url, "--dry-run", server=server)["entries_total"] == len(small | large)
        # A response with all large values would exceed the message limit, and be requested again in parts.
        assert sent_bytes(store) - before < 1.2 * 280 * 100_000


def test_an_etcd_scan_finds_every_key_however_they_are_spread(server, tmp_path):
    rng = random.Random(1)
    keys = [b"app/%s/%05d" % (b"long" * 20, number) for number in range(3000)]
    keys += [b"app/\xff\xff" + rng.randbytes(rng.randint(0, 3)) for _ in range(4000)]
    keys += [b"app/" + bytes(rng.choices(b"\0\x01\xff", k=rng.randint(0, 12))) for _ in range(5000)]
    entries = dict.fromkeys(keys, b"v")
    with Etcd(tmp_path) as store:
        store.load(entries | {b"app0": b"behind", b"\xff\xff": b"last"})
        assert run_json("push", store.url, "--prefix=app/", server=server)["entries_changed"] == len(entries)
        pushed = run_json("push", store.url, server=server)
        assert (pushed["entries_total"], pushed["entries_changed"]) == (len(entries) + 2, 2)
