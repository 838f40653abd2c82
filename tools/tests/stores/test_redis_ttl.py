"""`push`, `pull` and `verify` with `--ttl`, and Redis databases other than 0, against real servers."""

import random
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from background_command import BackgroundCommand
from expiring_keys import HOUR_MS, expiring_entries
from migration_workload import CUTOVER, ROLLBACK, is_verified, migrate, status_when
from sentinels import SERVICE, Sentinel
from store_link import StoreLink, Trap
from stores import Etcd, Redis, RedisCluster
from streamdiff_tools import Server, run, run_json, wait_until

each_topology = pytest.mark.parametrize("running", [Redis, RedisCluster], indirect=True, ids=["redis", "cluster"])


class RewritingLink(StoreLink):
    """Lets a real Redis seem to have another clock or an older version."""

    hours_ahead = 0
    major_version = None

    @property
    def url(self):
        return f"redis://127.0.0.1:{self.port}"

    def filter(self, stream, data):
        def shift(time):
            return b"%d" % (int(time[0]) + 3600 * self.hours_ahead)

        if stream.is_reply:
            data = re.sub(rb"(?<=^\*2\r\n\$10\r\n)\d{10}", shift, data)
            if self.major_version:
                data = re.sub(rb"(\r\nversion\r\n\$\d+\r\n)\d", rb"\g<1>%d" % self.major_version, data)
        return super().filter(stream, data)


@pytest.fixture(scope="module")
def running(request, tmp_path_factory):
    with getattr(request, "param", Redis)(tmp_path_factory.mktemp("store")) as store:
        yield store


@pytest.fixture
def store(running):
    running.wipe()
    return running


@pytest.fixture
def link(store):
    running = RewritingLink(store.ports[0])
    with running.proxy:
        yield running


def database(store, number):
    return redis.Redis("127.0.0.1", store.ports[0], db=number, protocol=2)


def load(store, ttls, value="v"):
    """Sets each key with its TTL in milliseconds, or without one for None."""
    for key, ttl in ttls.items():
        store.client(key.encode()).set(key, value, px=ttl)


def in_store(store):
    """The value and the deadline of each key."""
    deadlines = {key: store.client(key).pexpiretime(key) for key in store.dump()}
    return {key.decode(): (store.get(key), None if time == -1 else time) for key, time in deadlines.items()}


def in_group(server):
    return {key: (value.encode(), deadline) for key, (value, deadline) in expiring_entries(server).items()}


def skipped(result):
    return {entry["path"]: entry["reason"] for entry in result["skipped"]}


@pytest.mark.main_rows("redis")
@each_topology
def test_deadlines_make_a_round_trip_and_travel_alone(store, server):
    load(store, {f"s{number}": HOUR_MS + number for number in range(50)} | {"plain": None, "gains": None})
    load(store, {"empty": HOUR_MS}, value="")
    original = in_store(store)
    run("push", store.url, "--ttl", server=server)
    assert in_group(server) == original
    assert run_json("push", store.url, "--ttl", server=server)["entries_changed"] == 0
    store.wipe()
    run("pull", store.url, "--ttl", server=server)
    assert in_store(store) == original
    assert run_json("pull", store.url, "--ttl", server=server)["mode"] == "equal"
    run("verify", store.url, "--ttl", server=server)

    def change_deadlines():
        store.client(b"s1").pexpire("s1", 2 * HOUR_MS)
        store.client(b"s2").persist("s2")
        store.client(b"gains").pexpire("gains", HOUR_MS)
        return in_store(store)

    changed = change_deadlines()
    found = run_json("verify", store.url, "--ttl", server=server, codes=(3,))["keys"]
    assert found == [{"key": key, "how": "differs"} for key in ["gains", "s1", "s2"]]
    for command in ["push", "pull"]:
        assert run_json(command, store.url, "--ttl", "--dry-run", server=server)["entries_changed"] == 3
    assert (in_group(server), in_store(store)) == (original, changed)
    assert run_json("pull", store.url, "--ttl", server=server)["entries_changed"] == 3
    assert in_store(store) == original
    changed = change_deadlines()
    assert run_json("push", store.url, "--ttl", server=server)["entries_changed"] == 3
    assert in_group(server) == changed


@pytest.mark.quick
def test_a_prefix_and_exclusions_protect_deadlines_on_both_sides(store, server):
    for key in ["other", "app:private"]:
        run("put", key, "ours", "--ttl", "1h", server=server)
    load(store, {"app:a": HOUR_MS, "app:private": 2 * HOUR_MS, "other": None})
    ours, theirs = in_group(server), in_store(store)
    flags = [store.url, "--ttl", "--prefix=app:", "--exclude=app:private"]
    for command in ["push", "pull", "verify"]:
        run(command, *flags, server=server)
        assert (in_group(server), in_store(store)) == (ours | {"app:a": theirs["app:a"]}, theirs), command


def test_keys_that_cannot_be_carried_are_listed(store, server):
    load(store, {"session": HOUR_MS, "plain": None})
    without = run("push", store.url, server=server, codes=(2,)).stderr
    assert "session: has a TTL" in without and "pass --ttl" in without
    store.clients[0].set("far", "v", pxat=1 << 62)
    store.clients[0].hset("hash", "a", "b")
    store.clients[0].pexpire("hash", HOUR_MS)
    reasons = {"far": "expires after the year 9999", "hash": "is not a string"}
    assert skipped(run_json("push", store.url, "--ttl", server=server, codes=(2,))) == reasons
    assert set(in_group(server)) == {"session", "plain"}
    run("put", "far", "ours", server=server)
    assert skipped(run_json("pull", store.url, "--ttl", server=server, codes=(2,))) == reasons
    assert store.get(b"far") == b"v"


def test_a_pull_never_writes_a_key_without_its_deadline(store, server, tmp_path):
    run("put", "plain", "v", server=server)
    for key in ["new", "old"]:
        run("put", key, "v", "--ttl", "1h", server=server)
    with Etcd(tmp_path) as etcd:
        for destination, advice in [(store, "--ttl"), (etcd, "etcd cannot")]:
            destination.put(b"old", b"theirs")
            reasons = skipped(run_json("pull", destination.url, server=server, codes=(2,)))
            assert set(reasons) == {"new", "old"} and advice in reasons["new"]
            assert destination.dump() == {b"plain": b"v", b"old": b"theirs"}


def test_a_pull_from_a_snapshot_or_a_repository_has_its_deadlines(store, server, tmp_path):
    run("put", "session", "v", "--ttl", "1h", server=server)
    saved = in_group(server)
    index = run_json("snapshot", "create", server=server)["index"]
    run("repo", "init", tmp_path / "repo")
    run("repo", "backup", tmp_path / "repo", "--all", server=server)
    run("expire", "session", "never", server=server)
    for flags, source in [(["--at", index], server), (["--repo", tmp_path / "repo"], None)]:
        store.wipe()
        assert set(skipped(run_json("pull", store.url, *flags, server=source, codes=(2,)))) == {"session"}
        run("pull", store.url, "--ttl", *flags, server=source)
        assert in_store(store) == saved


def test_transfers_complete_while_keys_expire(store, server):
    rng = random.Random(1)
    load(store, {"kept": HOUR_MS, "plain": None})
    kept = in_store(store)
    expired = store.clients[0].info("stats")["expired_keys"]
    with store.clients[0].pipeline(transaction=False) as pipeline:
        for number in range(1500):
            pipeline.set(f"brief{number}", "v", px=rng.randint(1, 1000))
        pipeline.execute()
    for command in ["push", "verify", "pull", "push", "verify"]:
        run(command, store.url, "--ttl", server=server)
    wait_until(lambda: len(store.dump()) == 2 and in_group(server) == kept, 120, "the expiry", pause=0.2)
    assert in_store(store) == kept
    # Redis counts a key when it reclaims it, which can be later. A key that a pull had deleted would not count.
    wait_until(lambda: store.clients[0].info("stats")["expired_keys"] >= expired + 1500, 120, "the count")


def test_only_keys_whose_deadline_has_passed_are_exempt_from_the_guard(store, link, server):
    run("put", "plain", "v", server=server)
    run("put", "due", "v", "--ttl", "1h", server=server)
    load(store, {"plain": None, "a": HOUR_MS, "b": HOUR_MS, "c": HOUR_MS})
    before = in_store(store)
    assert "3 of the 4" in run("pull", link.url, "--ttl", server=server, codes=(5,)).stderr
    link.hours_ahead = 2
    assert "ahead, so it expires keys too early" in run("pull", link.url, "--ttl", server=server).stderr
    assert in_store(store) == before
    # The group's key is due, but these copies are not.
    load(store, {"due": None, "a": 3 * HOUR_MS})
    assert "2 of the 3" in run("pull", link.url, "--ttl", server=server, codes=(5,)).stderr

    store.wipe()
    load(store, {"other": None})
    assert "2 of the 2" in run("push", store.url, "--ttl", server=server, codes=(5,)).stderr


def test_a_pull_tells_an_expiry_from_another_clients_change(store, link, server):
    keys = ["deleted", "expired", "extended", "persisted"]
    for key in keys:
        run("put", key, "pulled value", "--ttl", "9h", server=server)
    load(store, dict.fromkeys([*keys, "removed"], HOUR_MS) | {"deleted": 5 * HOUR_MS})
    link.trap = Trap(b"pulled value", disconnects=False)
    with ThreadPoolExecutor() as pool:
        pull = pool.submit(run_json, "pull", link.url, "--ttl", server=server, codes=(2,))
        assert link.trap.caught.wait(60)
        link.hours_ahead = 2
        store.clients[0].delete("deleted", "expired", "removed")
        store.clients[0].pexpire("extended", 3 * HOUR_MS)
        store.clients[0].persist("persisted")
        theirs = in_store(store)
        link.trap.released.set()
    assert set(skipped(pull.result())) == {"deleted", "extended", "persisted"}
    assert in_store(store) == theirs | {"expired": in_group(server)["expired"]}


def test_a_following_pull_copies_a_change_of_the_deadline_alone(store, server, tmp_path):
    run("put", "session", "v", server=server)
    with BackgroundCommand(tmp_path, "pull", store.url, "--ttl", "--follow", server=server) as pull:
        pull.wait_until(store.dump, "the first round")
        for ttl in ["1h", "never"]:
            run("expire", "session", ttl, server=server)
            wanted = in_group(server)
            pull.wait_until(lambda wanted=wanted: in_store(store) == wanted, f"the TTL {ttl}")


def test_a_following_pull_does_not_add_expired_keys_to_its_losses(store, link, server, tmp_path):
    plain = [f"plain{number}" for number in range(15)]
    load(store, dict.fromkeys(plain) | {f"session{number}": HOUR_MS for number in range(30)})
    run("push", store.url, "--ttl", server=server)
    flags = ["--ttl", "--follow", "--stop-on-mass-deletion"]
    with (
        database(store, 1) as copy,
        BackgroundCommand(tmp_path, "pull", f"{link.url}/1", *flags, server=server) as pull,
    ):
        pull.wait_until(lambda: copy.dbsize() == 45, "the first round")
        store.clients[0].delete(*plain[3:])
        run("push", store.url, "--ttl", server=server)
        pull.wait_until(lambda: copy.dbsize() == 33, "the deletions")
        link.hours_ahead = 2
        run("delete", "plain0", server=server)
        pull.wait_until(lambda: not copy.exists("plain0"), "the deletion after the expiry")


def test_a_pull_of_deadlines_survives_a_cut_and_counts_its_traffic(store, server):
    value = random.Random(1).randbytes(20_000).hex()
    run("put", "session", value, "--ttl", "1h", server=server)
    cut = StoreLink(server.port)
    with cut.proxy:
        trap = cut.trap = Trap(b"default@deadlines", disconnects=True)
        result = run_json("pull", store.url, "--ttl", server=cut.proxy)
        assert trap.caught.is_set()
    assert in_store(store) == in_group(server) and result["bytes_received"] > 20_000


def test_volatile_eviction_counts_only_with_ttl(server, tmp_path):
    with Redis(tmp_path, "--maxmemory-policy", "volatile-lru") as store:
        load(store, {"evicted": HOUR_MS, "plain": None})
        store.everywhere("CONFIG", "SET", "maxmemory", 1)
        wait_until(lambda: store.clients[0].info("stats")["evicted_keys"], 60, "an eviction")
        store.everywhere("CONFIG", "SET", "maxmemory", "1gb")
        assert "evicted" not in run("push", store.url, server=server).stderr
        assert "has evicted keys" in run("push", store.url, "--ttl", server=server).stderr
        start = ["migrate", "start", "--from", store.url, "--keyspace=moved", "--dry-run"]
        run(*start, server=server)
        assert "volatile-lru" in run(*start, "--ttl", server=server, codes=(5,)).stderr


def test_the_rights_in_the_manual_suffice(store, server, monkeypatch):
    def grant(*rights):
        store.everywhere("ACL", "SETUSER", "mover", *rights)

    monkeypatch.setenv("STREAMDIFF_STORE_USER", "mover")
    monkeypatch.setenv("STREAMDIFF_STORE_PASSWORD", "secret")
    flags = [f"{store.url}/2", "--ttl", "--prefix=app:"]
    database(store, 2).set("app:a", "v", px=HOUR_MS)
    grant("reset", "on", ">secret", "~app:*", "+@read")
    for right in ["select", "time", "eval_ro"]:
        assert f"'{right}'" in run("push", *flags, server=server, codes=(5,)).stderr
        grant(f"+{right}")
    run("push", *flags, server=server)
    grant("+set", "+del", "+eval")
    run("expire", "app:a", "never", server=server)
    run("pull", *flags, server=server)
    assert database(store, 2).pttl("app:a") == -1


@pytest.mark.main_rows("redis")
@each_topology
def test_a_migration_follows_and_writes_deadlines_with_the_rights_in_the_manual(store, tmp_path):
    rights = "~app:* +@read +set +del +eval ~!streamdiff-migration/* &__redis__:invalidate +hset +hdel +append +info"
    rights += " +client +subscribe +ping +wait +cluster|slots +cluster|nodes +asking +eval_ro +time"
    store.everywhere("ACL", "SETUSER", "mover", "reset", "on", ">secret", *rights.split())
    credentials = tmp_path / "credentials"
    credentials.touch(0o600)
    credentials.write_text("user = mover\npassword = secret\n")
    load(store, {"app:a": HOUR_MS, "app:b": HOUR_MS, "app:c": None, "app:d": HOUR_MS})
    start = ["migrate", "start", "--from", store.url, "--prefix=app:", "--ttl"]
    with Server(tmp_path / "data", "--store-credentials", credentials) as server:
        assert "PERSIST, PEXPIREAT" in run(*start, server=server, codes=(5,)).stderr
        store.everywhere("ACL", "SETUSER", "mover", "+pexpireat", "+persist")
        run(*start, server=server)
        status_when(server, is_verified)
        store.client(b"app:a").persist("app:a")
        store.client(b"app:c").pexpire("app:c", HOUR_MS)
        store.client(b"app:d").pexpire("app:d", 1)
        run("expire", "app:b", "2h", server=server)
        run("put", "app:e", "v", "--ttl", "1h", server=server)
        run("expire", "app:missing", "1h", server=server, codes=(1,))
        wait_until(lambda: store.get(b"app:d") is None, 60, "the expiry")
        wanted = in_store(store)
        assert wanted["app:b"][1] > wanted["app:e"][1] > wanted["app:c"][1]
        wait_until(lambda: in_group(server) == wanted, 90, "the copy")


def test_ttl_is_refused_where_it_cannot_work(store, link, server, tmp_path):
    for command in ["push", "pull", "verify"]:
        assert "lease" in run(command, f"etcd://{server.address}", "--ttl", server=server, codes=(64,)).stderr
        assert "needs a Redis" in run(command, tmp_path, "--ttl", server=server, codes=(64,)).stderr
    assert "repo backup" in run("push", store.url, "--ttl", "--repo", tmp_path / "repo", codes=(64,)).stderr
    link.major_version = 6
    load(store, {"plain": None})
    assert "Redis 7" in run("push", link.url, "--ttl", server=server, codes=(5,)).stderr
    run("push", link.url, server=server)


@each_topology
def test_a_database_that_does_not_exist_is_refused(store, server):
    words = "only database 0" if isinstance(store, RedisCluster) else "has no database 99"
    assert words in run("push", f"{store.url}/99", server=server, codes=(5,)).stderr


def test_transfers_use_only_their_database(store, server, tmp_path):
    store.put(b"k", b"zero")
    database(store, 2).set("k", "two", px=HOUR_MS)
    run("push", f"{store.url}/2", "--ttl", server=server)
    with Sentinel(tmp_path, f"sentinel monitor {SERVICE} 127.0.0.1 {store.ports[0]} 2") as sentinel:
        run("pull", f"redis+sentinel://127.0.0.1:{sentinel.ports[0]}/{SERVICE}/3", "--ttl", server=server)
    copy = database(store, 3)
    assert (copy.get("k"), copy.pexpiretime("k")) == (b"two", database(store, 2).pexpiretime("k"))
    assert store.dump() == {b"k": b"zero"}


def test_a_migration_ignores_other_databases(store, server):
    ours, other = database(store, 2), database(store, 5)
    ours.mset({"a": "ours", "b": "ours"})
    other.set("a", "other")
    started = run("migrate", "start", "--from", f"{store.url}/2", server=server)
    assert "only database 2 is migrated" in started.stdout + started.stderr
    status_when(server, is_verified)
    other.move("a", 6)
    other.swapdb(6, 0)
    database(store, 0).flushdb()
    store.everywhere("CLIENT", "KILL", "TYPE", "normal")
    other.set("moved", "in")
    other.move("moved", 2)
    ours.move("b", 5)
    wanted = {"a": (b"ours", None), "moved": (b"in", None)}
    status_when(server, lambda status: is_verified(status) and status["group_entries"] == 2)
    assert migrate(server, *CUTOVER)["owner"] == "group"
    other.set("a", "no stray")
    run("put", "c", "v", server=server)
    returned = migrate(server, *ROLLBACK)
    assert (returned["owner"], returned["strays"]) == ("store", [])
    assert in_group(server) == wanted | {"c": (b"v", None)}
    assert (ours.get("c"), other.get("a"), store.dump(), store.migration_keys()) == (b"v", b"no stray", {}, [])

    ours.swapdb(2, 5)
    status_when(server, lambda status: status["phase"] == "suspended")
