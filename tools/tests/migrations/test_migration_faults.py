"""Migrations lose and repeat no acknowledged write when leaders die and links to the store fail."""

import contextlib
import re
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from group_client import GroupClient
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
from replica_group import Group
from store_link import Trap
from stores import KINDS
from streamdiff_tools import freeze, run, wait_until

each_store = pytest.mark.parametrize("store", KINDS, indirect=True)
ENTRIES = {b"app/%d" % number: b"value" for number in range(200)}
KILLED_MIGRATIONS = [("etcd", "--from"), ("cluster", "--to"), ("etcd", "--to"), ("redis", "--from")]


@pytest.fixture
def store(request, tmp_path):
    with KINDS[getattr(request, "param", "etcd")](tmp_path, proxied=True) as running:
        running.load(ENTRIES)
        yield running


class PhaseTrap(Trap):
    """Holds back all requests to the store from the moment at which a leader reports the phase."""

    def __init__(self, store, replicas, phase):
        super().__init__(bytes([5 << 3 | 2, len(phase)]) + phase.encode(), disconnects=False)
        self.leader = None
        self.channels = {each: grpc.insecure_channel(each.address, GroupClient.OPTIONS) for each in replicas}
        for link in store.links:
            link.trap = self

    def catches(self, data):
        for replica in sorted(self.channels, key=lambda each: each is not self.leader):
            status = self.channels[replica].unary_unary("/streamdiff.v1.Migration/Status")
            with contextlib.suppress(grpc.RpcError):
                if not self.caught.is_set():
                    is_in_phase = self.pattern in status(b"", timeout=10)
                    self.leader = replica
                    if is_in_phase:
                        self.caught.set()
                break
        return self.caught.is_set()


def start(server, store, direction="--from"):
    migrate(server, "start", direction, store.url, "--prefix=app/")


def assert_both_sides_hold(entries, server, store):
    migrate(server, *CUTOVER)
    migrate(server, *ROLLBACK)
    assert store.dump() == entries
    run("verify", store.url, "--prefix=app/", server=server)


@pytest.fixture
def group(tmp_path):
    """Its leader dies five times, so the election timeout is short."""
    with Group(tmp_path, election="1s") as running:
        running.leader()
        running.agreed()
        yield running


@pytest.mark.main_rows("etcd---from")
@pytest.mark.parametrize(("store", "direction"), KILLED_MIGRATIONS, indirect=["store"])
def test_the_leader_dies_in_every_phase(store, direction, group, modules):
    if direction == "--to":
        run("push", store.url, server=group)
        store.wipe()
    trap = PhaseTrap(store, group.replicas, "copy")
    with ThreadPoolExecutor() as commands:
        command = commands.submit(start, group, store, direction)
        assert trap.caught.wait(60)
        with Counters(group.replicas, modules, b"app/", count=2) as counters:
            for phase in ("tail", "shadow", "cutover", "switched", None):
                assert trap.caught.wait(90)
                trap.leader.kill()
                previous, trap = trap, phase and PhaseTrap(store, group.replicas, phase)
                # The dead leader's requests arrive late.
                previous.released.set()
                previous.leader.start()
                if phase == "cutover":
                    command.result()
                    counters.advance()
                    command = commands.submit(migrate, group, *CUTOVER)
            command.result()
            counters.advance()
    assert_both_sides_hold(ENTRIES | counters.entries(), group, store)


@pytest.mark.main_rows("redis")
@each_store
def test_the_link_is_cut_under_either_owner(store, server, modules):
    start(server, store)
    await_first_copy(server)
    expected = ENTRIES | {b"app/1": b"changed in the gap"}
    del expected[b"app/2"]
    with Counters([server], modules, b"app/") as counters:
        counters.advance()
        store.cut()
        store.put(b"app/1", expected[b"app/1"])
        store.delete(b"app/2")
        if store.scheme == "etcd":
            store.compact()
        assert "copy" in closed_gates(
            status_when(server, lambda status: status["problem"] and not status["store_root"])
        )
        store.heal()
        migrate(server, *CUTOVER)
        counters.advance()
        counters.failed_calls.clear()
        store.cut()
        counters.advance()
        assert migrate(server, *ROLLBACK, "--wait=0s", code=5)["owner"] == "group"
        store.heal()
        assert migrate(server, *ROLLBACK)["strays"] == []
    assert counters.failed_calls == []
    assert_both_sides_hold(expected | counters.entries(), server, store)


def test_etcd_is_compacted_and_restarted_during_the_tail(store, server, modules):
    trap = PhaseTrap(store, [server], "tail")
    start(server, store)
    with Counters([server], modules, b"app/") as counters:
        assert trap.caught.wait(60)
        store.delete(b"app/0")
        store.compact()
        trap.released.set()
        counters.advance()
        store.kill()
        store.start()
        counters.advance()
    assert_both_sides_hold(dict(list(ENTRIES.items())[1:]) | counters.entries(), server, store)


@pytest.mark.main_rows("etcd", "redis")
@each_store
def test_a_forwarded_write_takes_effect_once(store, server, modules):
    start(server, store)
    await_first_copy(server)
    # A request arrives after its retry and after a later write: the fence stops it.
    trap = store.trap(b"delayed", disconnects=True)
    run("put", "app/1", "delayed", server=server)
    run("put", "app/1", "later", server=server)
    trap.released.set()
    assert trap.delivered.wait(60)
    assert store.get(b"app/1") == b"later"

    # The store applies a request after the leader has died: the receipt answers the retry, under the next owner too.
    trap = store.trap(b"orphaned")
    request = modules[0].PutRequest(key=b"app/1", value=b"orphaned", session=bytes(16), ordinal=1)
    with grpc.insecure_channel(server.address, GroupClient.OPTIONS) as channel:
        put = modules[1].KeyValueStub(channel).Put
        call = put.future(request)
        assert trap.caught.wait(60)
        freeze(server.process.pid)
        trap.released.set()
        wait_until(lambda: store.get(b"app/1") == b"orphaned", 60, "the orphaned write")
        server.kill()
        assert call.code() == grpc.StatusCode.UNAVAILABLE
        store.put(b"app/1", b"value")
        server.start()
        migrate(server, *CUTOVER)
        put(request, wait_for_ready=True, timeout=60)
    assert_both_sides_hold(ENTRIES, server, store)


def test_an_overrun_aborts_and_writes_go_on_while_the_store_hangs(store, server, modules):
    start(server, store)
    migrate(server, *CUTOVER)
    trap = PhaseTrap(store, [server], "cutover")
    with ThreadPoolExecutor() as commands, Counters([server], modules, b"app/") as counters:
        command = commands.submit(migrate, server, *ROLLBACK, "--align=1500ms")
        assert trap.caught.wait(60)
        counters.advance()
        status_when(server, lambda status: status["phase"] == "switched")
        trap.released.set()
        assert command.result()["owner"] == "store"
    assert "was aborted" in server.log_text()
    assert counters.failed_calls == []
    assert_both_sides_hold(ENTRIES | counters.entries(), server, store)


def test_only_accept_loss_takes_over_from_a_store_that_is_gone(store, server):
    start(server, store)
    await_first_copy(server)
    assert migrate(server, *ROLLBACK, "--accept-loss")["owner"] == "store"
    store.kill()
    assert migrate(server, *CUTOVER, "--wait=0s", code=5)["owner"] == "store"
    assert "last known lag" in migrate(server, *ROLLBACK, "--accept-loss")["notes"][0]
    migrate(server, "finish")
    assert run("get", "app/1", server=server).stdout == "value"


def test_only_accept_loss_lets_a_resume_delete_from_the_store(store, server):
    start(server, store)
    await_first_copy(server)
    store.cut()
    store.put(b"app/uncopied", b"value")
    assert migrate(server, *ROLLBACK, "--accept-loss")["owner"] == "group"
    store.heal()
    resume = ("start", "--from", store.url, "--prefix=app/")
    assert "1 keys are only in the store" in run("migrate", *resume, server=server, codes=(5,)).stderr
    assert store.get(b"app/uncopied") == b"value"
    migrate(server, *resume, "--accept-loss")
    status_when(server, is_verified)
    assert store.dump() == ENTRIES


def test_the_reported_loss_covers_a_suspension(store, server):
    start(server, store)
    await_first_copy(server)
    store.call("kv/deleterange", key=b"app/", range_end=b"app0")
    status_when(server, lambda status: status["phase"] == "suspended")
    run("put", "app/uncopied", "value", server=server)
    # The status shows no lag during a suspension. From one second on, the note gives the lag in seconds.
    time.sleep(1)
    assert re.search(r"lag was [\d.]+ s", migrate(server, *ROLLBACK, "--accept-loss")["notes"][0])


def test_another_list_of_endpoints_is_the_same_store(store, server):
    start(server, store)
    address = f"{store.url},{store.url.removeprefix('etcd://')}"
    second = run("migrate", "start", "--from", address, "--prefix=app/1", "--keyspace=other", server=server, codes=(5,))
    assert "would share keys" in second.stderr


def test_finish_warns_of_keys_that_only_the_group_has(store, server):
    run("put", "left/1", "value", server=server)
    migrate(server, "start", "--to", store.url, "--prefix=new/", "--skip=left/")
    migrate(server, *CUTOVER)
    notes = migrate(server, "finish", "--window=0s")["notes"]
    assert "left/1" in run("pull", "-", server=server).stdout
    assert "lacks the keys under --skip" in notes[-1]


def test_direct_writers_hold_up_the_switch_to_the_group(store, server):
    start(server, store)
    await_first_copy(server)
    trap = PhaseTrap(store, [server], "cutover")
    with ThreadPoolExecutor() as commands:
        command = commands.submit(migrate, server, *CUTOVER)
        assert trap.caught.wait(60)
        store.put(b"app/1", b"during the freeze")
        trap.released.set()
        assert command.result()["strays"] == []
    assert "was aborted" in server.log_text()
    assert run("get", "app/1", server=server).stdout == "during the freeze"
