"""`push`, `pull` and `verify` against real etcd, Redis and Redis Cluster servers."""

import base64
import json
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from certificates import Authority
from shared_server import own_keyspace
from stores import KINDS, Etcd, Redis, RedisCluster
from streamdiff_tools import free_port, run, run_json

server = own_keyspace

MIB = 1 << 20
PASSWORD = "hunter2 = #sésame"


@pytest.fixture(scope="module", params=KINDS)
def running(request, tmp_path_factory):
    with KINDS[request.param](tmp_path_factory.mktemp("store"), proxied=True) as store:
        yield store


@pytest.fixture
def store(running):
    running.heal()
    running.wipe()
    return running


def fill(server, entries):
    """Makes the keyspace hold exactly these entries."""
    lines = [
        json.dumps({"key_base64": base64.b64encode(key).decode(), "value_base64": base64.b64encode(value).decode()})
        for key, value in entries.items()
    ]
    run("push", "-", "--delete-anyway", stdin="\n".join(lines), server=server)


def field(entry, name):
    return entry[name].encode() if name in entry else base64.b64decode(entry[f"{name}_base64"])


def content(server):
    lines = run("pull", "-", server=server, text=False).stdout.splitlines()
    return {field(entry, "key"): field(entry, "value") for entry in map(json.loads, lines)}


def numbered(prefix, count, value=b"v"):
    return {b"%s%d" % (prefix, number): value for number in range(count)}


@pytest.mark.main_rows("etcd", "cluster")
def test_binary_entries_make_a_round_trip_and_only_differences_travel(store, server):
    rng = random.Random(1)
    entries = {rng.randbytes(rng.randint(1, 20)): rng.randbytes(rng.randint(0, 200)) for _ in range(3000)}
    entries |= {b"empty": b"", b"\0": b"\r\n", b"\xff\xff": b"-", b"{}{a}": b"*"}
    store.load(entries)
    largest = {b"k" * 8192: rng.randbytes(MIB)}
    store.load(largest)
    entries |= largest
    assert run_json("push", store.url, server=server)["entries_changed"] == len(entries)
    assert content(server) == entries
    store.wipe()
    assert run_json("pull", store.url, server=server)["mode"] == "full"
    assert store.dump() == entries
    run("verify", store.url, server=server)

    store.load({b"empty": b"filled", b"added": b""})
    store.delete(b"\0")
    found = run_json("verify", store.url, server=server, codes=(3,))["keys"]
    expected = {b"empty": "differs", b"added": "extra", b"\0": "missing"}
    assert {field(each, "key"): each["how"] for each in found} == expected
    writes = store.writes()
    assert len(run_json("pull", store.url, "--dry-run", server=server)["keys"]) == 3
    assert store.writes() == writes
    assert run_json("pull", store.url, server=server)["bytes_received"] < 50_000
    assert store.writes() == writes + 3
    assert store.dump() == entries

    store.put(b"empty", b"again")
    pushed = run_json("push", store.url, server=server)
    assert pushed["entries_changed"] == 1 and pushed["bytes_sent"] < 50_000


@pytest.mark.main_rows("etcd-/app/", r"redis-a*[b]\\\xe9:")
@pytest.mark.parametrize("prefix", ["/app/", "a*[b]\\é:"])
def test_keys_outside_the_prefix_stay_on_both_sides(store, server, prefix):
    inside = numbered(prefix.encode(), 10)
    near = [prefix[:-1].encode(), prefix[:-1].encode() + b"0", "axbé:1".encode()]
    ours = dict.fromkeys(near, b"ours") | {b"large": random.Random(1).randbytes(200_000)}
    theirs = dict.fromkeys([*near, b"other"], b"theirs")
    stale = {prefix.encode() + b"stale": b""}
    fill(server, ours | numbered(prefix.encode(), 5, b"old") | stale)
    store.load(theirs | inside)
    assert run_json("push", store.url, "--prefix", prefix, server=server)["entries_deleted"] == 1
    assert content(server) == ours | inside
    run("verify", store.url, "--prefix", prefix, server=server)
    store.load(numbered(prefix.encode(), 5, b"new") | stale)
    assert run_json("pull", store.url, "--prefix", prefix, server=server)["bytes_received"] < 50_000
    assert store.dump() == theirs | inside


@pytest.mark.main_rows("etcd", "redis")
def test_a_base_does_not_delete_keys_outside_the_prefix(store, server, tmp_path):
    fill(server, {b"p/1": b"old", b"other": b"ours"})
    run("pull", tmp_path / "base.ndjson", server=server)
    store.load({b"p/1": b"new"})
    result = run_json("push", store.url, "--prefix", "p/", "--base", tmp_path / "base.ndjson", server=server)
    assert "leaves alone" in result["patch_fallback"]
    assert content(server) == {b"p/1": b"new", b"other": b"ours"}


@pytest.mark.main_rows("etcd", "redis")
def test_unsupported_keys_are_listed_and_stay_on_both_sides(store, server):
    store.load({b"plain": b"1", b"large": bytes(MIB + 1), b"k" * 8193: b""})
    store.put_expiring(b"expiring", b"theirs")
    store.put_expiring(b"only there", b"")
    ours = {b"large": b"ours", b"expiring": b"ours"}
    if isinstance(store, Redis):
        store.client(b"hash").hset(b"hash", "field", "value")
        store.put(b"", b"the empty key")
        ours[b"hash"] = b"ours"
    fill(server, ours)
    before = store.dump()
    for command in (["push", "--delete-anyway"], ["pull", "--delete-anyway"], ["verify"]):
        result = run_json(*command, store.url, server=server, codes=(2,))
        assert {field(each, "path") for each in result["skipped"]} == before.keys() - {b"plain"}
        assert store.dump() == before
        assert content(server) == ours | {b"plain": b"1"}


@pytest.mark.main_rows("etcd-pull", "redis-push")
@pytest.mark.parametrize("command", ["push", "pull"])
def test_the_deletion_guard_counts_within_the_prefix(store, server, command):
    others = numbered(b"other/", 100)
    many, few = numbered(b"p/", 10) | others, numbered(b"p/", 4, b"new") | others
    fill(server, many if command == "push" else few)
    store.load(few if command == "push" else many)

    def destination_after(*flags, code=0):
        run(command, store.url, "--prefix", "p/", *flags, server=server, codes=(code,))
        return content(server) if command == "push" else store.dump()

    assert destination_after(code=5) == many
    assert destination_after("--no-delete") == many | few
    assert destination_after("--delete-anyway", "--exclude", "p/9") == few | {b"p/9": b"v"}


@pytest.mark.main_rows("etcd", "cluster")
def test_a_pull_keeps_what_another_client_writes_meanwhile(store, server):
    keys = [b"{slot}changed", b"{slot}created", b"{slot}expiring", b"{slot}untouched"]
    fill(server, dict.fromkeys(keys, b"pulled value"))
    store.load({keys[0]: b"old", keys[2]: b"old"})
    trap = store.trap(b"pulled value")
    with ThreadPoolExecutor() as pool:
        pull = pool.submit(run_json, "pull", store.url, server=server, codes=(2,))
        assert trap.caught.wait(60)
        store.load(dict.fromkeys(keys[:2], b"theirs"))
        store.put_expiring(keys[2], b"old")
        trap.released.set()
    assert [field(each, "path") for each in pull.result()["skipped"]] == keys[:3]
    assert [store.get(key) for key in keys] == [b"theirs", b"theirs", b"old", b"pulled value"]


@pytest.mark.main_rows("etcd", "redis")
def test_an_interrupted_transfer_deletes_nothing_and_can_be_repeated(store, server):
    entries = numbered(b"k", 10, b"pulled value")
    fill(server, entries)
    store.put(b"stale", b"")
    store.trap(b"pulled value", disconnects=True).released.set()
    run("pull", store.url, "--delete-anyway", server=server, codes=(4,))
    assert store.get(b"stale") == b""
    store.links[-1].cut()
    run("push", store.url, "--delete-anyway", server=server, codes=(4,))
    store.heal()
    run("pull", store.url, "--delete-anyway", server=server)
    assert store.dump() == entries


@pytest.mark.main_rows("Redis-10")
@pytest.mark.parametrize(("kind", "mebibytes"), [(Etcd, 26), (Redis, 10)])
def test_values_that_overflow_a_page(kind, mebibytes, server, tmp_path):
    """A message from etcd has at most 24 MiB, and a page about 4 MiB."""
    entries = numbered(b"large", mebibytes, bytes(MIB)) | numbered(b"small", 20)
    with kind(tmp_path) as store:
        store.load(entries)
        pushed = run_json("push", store.url, server=server)
    assert pushed["bytes_logical"] == sum(len(key) + len(value) for key, value in entries.items())


@pytest.mark.quick
def test_etcd_is_read_at_one_revision_from_any_member(server, tmp_path):
    entries = {b"key%03d" % number: b"old" for number in range(100)}
    with Etcd(tmp_path, proxied=True) as store, ThreadPoolExecutor() as pool:
        store.load(entries)
        second_page = store.trap(b"key063")
        push = pool.submit(run, "push", store.url.replace("//", f"//127.0.0.1:{free_port()},"), server=server)
        assert second_page.caught.wait(60)
        store.wipe()
        second_page.released.set()
        push.result()
    assert content(server) == entries


def test_a_cluster_is_not_read_while_a_slot_moves(server, tmp_path):
    entries = numbered(b"{moving}", 10)
    with RedisCluster(tmp_path) as store:
        store.load(entries)
        store.begin_move(b"{moving}0")
        assert "resharding" in run("push", store.url, server=server, codes=(4,)).stderr
        store.end_move(b"{moving}0")
        run("push", store.url, server=server)
    assert content(server) == entries


@pytest.mark.main_rows("etcd", "cluster")
@pytest.mark.parametrize("kind", KINDS)
def test_tls_and_passwords(kind, server, tmp_path):
    authority = Authority(tmp_path / "ca")
    authority.client("client")
    Authority(tmp_path / "other")
    valid = {"ca": "ca/ca.crt", "cert": "ca/client.crt", "key": "ca/client.key", "password": PASSWORD}
    path = tmp_path / "credentials"

    def attempt(command, url, code, **changes):
        lines = [f"[{url}]"] + [f"{name} = {value}" for name, value in (valid | changes).items() if value]
        path.write_text("\ufeff" + "\r\n".join(lines))
        done = run(command, url, "--store-credentials", path, server=server, codes=code)
        assert "hunter2" not in done.stdout + done.stderr
        return done.stderr

    with KINDS[kind](tmp_path, tls=authority.node()) as store:
        store.require_password(PASSWORD)
        fill(server, numbered(b"k", 20))
        assert "authentication failed" in attempt("pull", store.url, [5], password="hunter2")
        assert "no password is set" in attempt("pull", store.url, [5], password=None)
        assert "unknown CA" in attempt("pull", store.url, [5], ca="other/ca.crt")
        # A reset can overtake the server's alert.
        assert "TLS" in attempt("pull", store.url, [4, 5], cert=None, key=None)
        assert "without TLS" in run("pull", store.url.replace("s://", "://"), server=server, codes=(4,)).stderr
        assert store.dump() == {}
        attempt("pull", store.url, [0])
        attempt("verify", store.url, [0])
        assert store.dump() == numbered(b"k", 20)


def test_a_certificate_for_another_host_is_refused(server, tmp_path):
    authority = Authority(tmp_path / "ca")
    (tmp_path / "credentials").write_text("ca = ca/ca.crt")
    with Redis(tmp_path, tls=authority.issue_by_openssl("store", "subjectAltName=DNS:store.test")) as store:
        done = run("push", store.url, "--store-credentials", tmp_path / "credentials", server=server, codes=(5,))
    assert "not valid for the host name" in done.stderr


def test_a_push_needs_only_read_rights(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_STORE_USER", "reader")
    monkeypatch.setenv("STREAMDIFF_STORE_PASSWORD", PASSWORD)
    with Redis(tmp_path) as store:
        store.everywhere("ACL", "SETUSER", "reader", "on", f">{PASSWORD}", "~app:*", "+@read")
        store.load(numbered(b"app:", 20) | {b"secret": b""})
        run("push", store.url, "--prefix", "app:", server=server)
        assert content(server) == numbered(b"app:", 20)
        store.delete(b"app:1")
        assert "NOPERM" in run("pull", store.url, "--prefix", "app:", server=server, codes=(5,)).stderr


def test_wrong_addresses_are_explained(server, tmp_path):
    closed = f"127.0.0.1:{free_port()}"
    for arguments, code, words in [
        ([f"redis://:hunter2@{closed}"], 64, "--store-credentials"),
        ([f"redis://{closed}/one"], 64, "number of a database"),
        ([f"etcd://{closed}/app"], 64, "--prefix"),
        ([f"reddis://:hunter2@{closed}"], 64, "redis://"),
        ([tmp_path, "--prefix", "a"], 64, "--prefix"),
        ([f"etcd://{closed}"], 4, "Connection refused"),
        ([f"redis://{closed}"], 4, "Connection refused"),
        ([f"etcd://{server.address}"], 5, "v3 API"),
        ([f"redis://{server.address}"], 4, "serves redis"),
    ]:
        message = run("push", *arguments, server=server, codes=(code,)).stderr
        assert words in message and "hunter2" not in message
