"""Reads of a keyspace whose data is in etcd or Redis are current and consistent, or they are refused."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from migration_workload import CUTOVER, ROLLBACK, await_first_copy, migrate, status_when
from mirrors import FollowingMirror, mirror_command
from stores import KINDS
from streamdiff_tools import Server, freeze, run, status, wait_until

SMALL = {b"app/%04d" % number: b"value" for number in range(100)}
# Several pages of etcd, and more than the server sends ahead of a reader.
LARGE = {b"app/%04d" % number: b"x" * 8000 for number in range(600)}
each_product = pytest.mark.parametrize("store", ["etcd", "redis"], indirect=True)


@pytest.fixture
def store(request, tmp_path):
    with KINDS[getattr(request, "param", "etcd")](tmp_path) as running:
        yield running


class Client:
    """A stock client with a small window, so that the server cannot finish a large scan before it is read."""

    def __init__(self, channel, modules):
        self.messages, service = modules
        self.stub = service.KeyValueStub(channel)
        self.prove = channel.unary_unary("/streamdiff.v1.Snapshots/Prove")

    def scan(self):
        return self.stub.Scan(self.messages.ScanRequest(), timeout=90)

    def watch(self, after):
        return self.stub.Watch(self.messages.WatchRequest(after_index=after), timeout=90)

    def proof(self, key):
        """The encoded response, which contains the value."""
        return self.prove(self.messages.GetRequest(key=key).SerializeToString(), timeout=90)

    def apply_changes(self, cache, after, until):
        for update in self.watch(after):
            for event in update.events:
                if event.deleted:
                    cache.pop(event.key, None)
                else:
                    cache[event.key] = event.value
            if until in cache and not update.more:
                return


@pytest.fixture
def client(server, modules):
    options = [("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1 << 16)]
    with grpc.insecure_channel(server.address, options) as channel:
        yield Client(channel, modules)


def start(server, store, *flags):
    migrate(server, "start", "--from", store.url, "--prefix=app/", *flags)
    await_first_copy(server)


def content(pages):
    """The entries of a scan, and its only index."""
    (index,) = {page.index for page in pages}
    return {entry.key: entry.value for page in pages for entry in page.entries}, index


def pull(server):
    lines = map(json.loads, run("pull", "-", server=server).stdout.splitlines())
    return {line["key"].encode(): line["value"].encode() for line in lines}


def failure(call):
    with pytest.raises(grpc.RpcError) as raised:
        call()
    return raised.value.code().name, raised.value.details()


def suspend_copying(server, store):
    store.call("kv/deleterange", key=b"app/0010", range_end=b"app0")
    status_when(server, lambda status: status["phase"] == "suspended")


@pytest.mark.main_rows("redis")
@each_product
def test_a_watch_reports_the_writes_that_a_scan_has_missed(server, store, client):
    store.load(LARGE)
    start(server, store)
    scan = client.scan()
    first = next(scan)
    for key in ("app/0000", "app/0599"):
        run("put", key, "during the scan", server=server)
    run("delete", "app/0598", server=server)
    wait_until(lambda: pull(server) == store.dump(), 60, "the copy")
    assert status(server)["counters"]["requests_ok_scan"] == 0, "the scan has already ended"
    cache, index = content([first, *scan])
    assert cache == LARGE
    run("put", "app/end", "", server=server)
    client.apply_changes(cache, index, until=b"app/end")
    assert cache == store.dump()


def test_a_watch_reports_keys_that_changed_back_before_they_were_copied(server, store, client):
    store.load(SMALL)
    start(server, store)
    _, index = content(list(client.scan()))
    freeze(server.pid)
    try:
        store.load({b"app/0001": b"for a moment", b"app/lock": b"held"})
        # What a scan at this revision has.
        cache = store.dump()
        store.put(b"app/0001", SMALL[b"app/0001"])
        store.delete(b"app/lock")
    finally:
        os.kill(server.pid, signal.SIGCONT)
    run("put", "app/end", "", server=server)
    client.apply_changes(cache, index, until=b"app/end")
    assert cache == SMALL | {b"app/end": b""}


def test_a_watch_reports_each_of_many_concurrent_writes_once(server, store, client):
    store.load(SMALL)
    start(server, store)
    _, index = content(list(client.scan()))

    def write(writer):
        key = b"app/%04d" % writer
        for number in range(150):
            client.stub.Put(client.messages.PutRequest(key=key, value=b"%d" % number), timeout=90)
            if number % 10 == 9:
                client.stub.Delete(client.messages.DeleteRequest(key=key + b"/brief"), timeout=90)
                client.stub.Put(client.messages.PutRequest(key=key + b"/brief", value=b"%d" % number), timeout=90)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(8)))
    run("put", "app/end", "", server=server)
    puts = []
    for update in client.watch(index):
        puts += [(event.key, event.value) for event in update.events if not event.deleted]
        if (b"app/end", b"") in puts and not update.more:
            break
    assert len(puts) == len(set(puts)) and SMALL | dict(puts) == store.dump()


@pytest.mark.main_rows("cutover")
@pytest.mark.parametrize("commands", [[CUTOVER], [CUTOVER, ROLLBACK]], ids=["cutover", "rollback"])
def test_a_scan_keeps_its_state_when_the_owner_changes(server, store, client, commands):
    store.load(LARGE)
    start(server, store)
    for command in commands[:-1]:
        migrate(server, *command)
    scan = client.scan()
    first = next(scan)
    migrate(server, *commands[-1])
    for key in ("app/0000", "app/0599"):
        run("put", key, "after the switch", server=server)
    assert status(server)["counters"]["requests_ok_scan"] == 0, "the scan has already ended"
    cache, index = content([first, *scan])
    assert cache == LARGE
    run("put", "app/end", "", server=server)
    client.apply_changes(cache, index, until=b"app/end")
    assert cache == LARGE | {b"app/0000": b"after the switch", b"app/0599": b"after the switch", b"app/end": b""}


@pytest.mark.main_rows("redis")
@each_product
def test_a_proof_has_the_value_that_the_store_acknowledged(server, store, client):
    store.load(SMALL)
    start(server, store)
    for number in range(20):
        value = b"version %02d" % number
        store.put(b"app/0001", value)
        assert value in client.proof(b"app/0001")
    assert run("get", "app/0001", "--proof", server=server).stdout == "version 19"


def test_a_suspended_copy_is_not_presented_as_current(server, store, client):
    store.load(SMALL)
    start(server, store)
    _, before = content(list(client.scan()))
    running = client.watch(before)
    next(running)
    suspend_copying(server, store)
    run("put", "app/0001", "new", server=server)
    assert run("get", "app/0001", server=server).stdout == "new"
    for read in (lambda: client.proof(b"app/0001"), lambda: list(running), lambda: next(client.watch(before))):
        code, message = failure(read)
        assert code == "UNAVAILABLE" and "suspended" in message
    assert pull(server) == SMALL
    assert run("get", "app/0001", "--proof", "--consistency=local", server=server).stdout == "value"
    scanned, during = content(list(client.scan()))
    assert scanned == store.dump()

    # The deleted keys return without a change of the copy, so no watch could add them to that scan.
    store.load(SMALL | {b"app/end": b""})
    start(server, store)
    code, message = failure(lambda: next(client.watch(during)))
    assert code == "OUT_OF_RANGE" and "scan again" in message
    cache = dict(SMALL)
    client.apply_changes(cache, before, until=b"app/end")
    assert cache == store.dump()


def test_a_mirror_makes_no_rounds_while_copying_is_suspended(server, store, tmp_path):
    store.load(SMALL)
    start(server, store)
    with Server(tmp_path / "target") as target, FollowingMirror(tmp_path, server, target) as mirror:
        suspend_copying(server, store)
        wait_until(lambda: "is suspended" in mirror.errors.read_text(), 60, "the mirror's warning")
        rounds = len(mirror.rounds)
        store.load(SMALL | {b"app/0001": b"new"})
        assert (pull(target), len(mirror.rounds)) == (SMALL, rounds)
        start(server, store, "--accept-loss")
        wait_until(lambda: pull(target) == store.dump(), 60, "the mirror to catch up")


@pytest.mark.parametrize("store", ["redis"], indirect=True)
def test_a_mirror_stops_when_its_source_has_moved(server, store, client, tmp_path):
    run("put", "app/key", "in the group", server=server)
    migrate(server, "start", "--to", store.url, "--prefix=app/")
    migrate(server, *CUTOVER)
    with Server(tmp_path / "target") as target:
        store.put(b"app/key", b"in the store")
        run(*mirror_command(server, target))
        assert pull(target) == {b"app/key": b"in the store"}
        with FollowingMirror(tmp_path, server, target) as mirror:
            # The rounds of a mirror do not count as an application's use of the store.
            migrate(server, "finish", "--window=1s")
            code, message = mirror.ending()
        assert code == 5 and f"has moved to {store.url}" in message
        assert pull(target) == pull(server) == {b"app/key": b"in the store"}
        run("mirror", "--detach", "--to", target.address)
        assert "has moved" in run(*mirror_command(server, target), codes=(5,)).stderr
        run("put", "writable", "still", server=target)
    code, message = failure(lambda: client.proof(b"app/key"))
    assert code == "FAILED_PRECONDITION" and "has moved" in message
