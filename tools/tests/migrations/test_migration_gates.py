"""Each gate of `migrate cutover` closes on a real server for its own cause, and the cutover succeeds afterwards."""

import base64
import contextlib
import json
import random

import pytest

from background_command import BackgroundCommand
from load import Load
from migration_workload import CUTOVER, await_first_copy, closed_gates, migrate, status_when
from proxy_faults import Hold
from stores import Redis
from streamdiff_tools import run
from tcp_proxy import Proxy

# The only key, so every probe of the shadow phase reads it.
KEY = b"app/probed"
# Each keeps a gate closed, so that a cutover only sets the limits that `status` shows. The server probes at full speed
# while it lacks matches, so the window costs less.
LONG_WINDOW, UNREACHABLE_MATCHES = "--window=10m", "--matches=1000000000"
MEMORY_LIMITS = ["--memory-growth=2%", LONG_WINDOW]


@pytest.fixture
def store(tmp_path, server):
    """A store to which the server has copied its keyspace."""
    with Redis(tmp_path, proxied=True) as running:
        run("put", KEY.decode(), "value", server=server)
        migrate(server, "start", "--to", running.url, "--prefix=app/")
        await_first_copy(server)
        yield running


def refused_cutover(server, *limits):
    """Returns the gates that were closed."""
    done = run("migrate", *CUTOVER, *limits, "--wait=0s", "--json", server=server, codes=(3, 5))
    status = json.loads(done.stdout)
    assert status["owner"] == "group"
    return closed_gates(status)


def shadow_seconds(status):
    (value,) = (gate["value"] for gate in status["gates"] if gate["name"] == "shadow_time")
    return float(value.removesuffix(" s")) if value.endswith(" s") else 0


def assert_cutover_succeeds(server, store):
    assert migrate(server, *CUTOVER)["owner"] == "store"
    assert store.dump() == {KEY: b"value"}


def random_entries(path, count, size):
    values = (base64.b64encode(random.Random(number).randbytes(size)).decode() for number in range(count))
    lines = (json.dumps({"key": f"app/{number}", "value_base64": value}) for number, value in enumerate(values))
    path.write_text("\n".join(lines))
    return path


@contextlib.contextmanager
def unreachable_store(server, store, work):
    store.cut()
    yield
    store.heal()


@contextlib.contextmanager
def expiring_key(server, store, work):
    store.put_expiring(KEY, b"other")
    yield
    store.delete(KEY)


@contextlib.contextmanager
def held_push(server, store, work):
    # The proxy holds the only value halfway, so the push is killed before it writes anything.
    source, hold = random_entries(work / "held.ndjson", 1, 100_000), Hold(50_000)
    with Proxy(server.address, hold) as proxy, BackgroundCommand(work, "push", source, "--no-delete", server=proxy):
        hold.wait()
        yield


@contextlib.contextmanager
def failed_read(server, store, work):
    trap = store.trap(KEY, disconnects=True)
    assert trap.caught.wait(60)
    trap.released.set()
    yield


@contextlib.contextmanager
def slow_store(server, store, work):
    store.links[0].delay = 0.25
    yield
    store.links[0].delay = 0


@contextlib.contextmanager
def growing_memory(server, store, work):
    # Growth counts from the last sample of the shadow phase's first second.
    status_when(server, lambda status: shadow_seconds(status) >= 2)
    # The server buffers up to 16 MiB of changes while a keyspace has a watcher.
    put = ("put", "first", "value", "--keyspace=other")
    run(*put, server=server)
    with BackgroundCommand(work, "watch", "--keyspace=other", "--json", server=server) as watch:
        watch.wait_until(lambda: run(*put, server=server) and watch.lines(), "the first change")
        source = random_entries(work / "large.ndjson", 300, 40_000)
        run("push", source, "--keyspace=other", "--no-delete", server=server)
        yield


# The gates that a fault closes, and the limits under which it does. A long window keeps a short fault in view.
FAULTS = [
    (unreachable_store, {"copy", "lag"}, ["--align=200ms"]),
    (expiring_key, {"roots", "skipped_keys"}, []),
    (held_push, {"pushes"}, []),
    (failed_read, {"error_rate"}, ["--error-rate=0%", "--window=10m"]),
    (slow_store, {"p99_difference"}, ["--p99-difference=100ms"]),
    (growing_memory, {"memory_growth"}, MEMORY_LIMITS),
]


@pytest.mark.main_rows("unreachable_store", "held_push", "failed_read", "slow_store", "growing_memory")
@pytest.mark.parametrize(("fault", "gates", "limits"), FAULTS, ids=[fault.__name__ for fault, *_ in FAULTS])
def test_a_fault_closes_its_gates(server, store, tmp_path, fault, gates, limits):
    def are_closed_by_measurement(status):
        return gates <= {gate["name"] for gate in status["gates"] if not gate["open"] and gate["value"] != "unknown"}

    # In a long window, the fast reads before the fault would outweigh the slow ones.
    refused_cutover(server, *limits, UNREACHABLE_MATCHES if fault is slow_store else LONG_WINDOW)
    status_when(server, lambda status: not gates & closed_gates(status))
    with fault(server, store, tmp_path):
        status_when(server, are_closed_by_measurement)
        assert gates <= refused_cutover(server, *limits)
    assert_cutover_succeeds(server, store)


def test_a_direct_write_restarts_the_window(server, store):
    def is_only_the_quiet_window_too_short(status):
        return closed_gates(status) & {"no_direct_writes", "shadow_time"} == {"no_direct_writes"}

    refused_cutover(server, "--window=1s", UNREACHABLE_MATCHES)
    status_when(server, lambda status: closed_gates(status) == {"matches"})
    with Load(lambda: store.put(KEY, b"direct"), pause=0.1):
        status_when(server, is_only_the_quiet_window_too_short)
    status_when(server, lambda status: status["records"]["stray"])
    assert_cutover_succeeds(server, store)


def test_the_shadow_phase_needs_its_time_and_matches(server, store):
    refused_cutover(server, UNREACHABLE_MATCHES)
    status = status_when(server, lambda status: closed_gates(status) == {"matches"})
    assert {"shadow_time", "no_direct_writes"} <= refused_cutover(server, "--window=10m")
    assert_cutover_succeeds(server, store)
    # A new gate needs a test in this file.
    tested = {"matches", "shadow_time", "no_direct_writes"}.union(*(gates for _, gates, _ in FAULTS))
    assert {gate["name"] for gate in status["gates"]} == tested
