"""Mirrors and snapshots of keyspaces whose keys expire."""

import itertools
import json
import random
import time
from pathlib import Path

import grpc
import pytest

from background_command import BackgroundCommand
from broken_disk_shim import shim
from expiring_keys import HOUR_MS, now_ms, put_keys, wait_until_past
from expiring_keys import expiring_entries as content
from load import Load
from mirrors import FollowingMirror, mirror_command
from proxy_faults import Hold
from snapshots import create
from streamdiff_tools import Server, keyspace, run, run_json, status, wait_until
from tcp_proxy import Proxy

STOP = "--stop-on-mass-deletion"


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target") as running:
        yield running


@pytest.fixture
def put(modules):
    """Writes each key with a TTL in milliseconds, or without one for 0. Returns the last response."""
    return lambda server, keys, ttl=0, value="v": put_keys(server, modules, dict.fromkeys(keys, ttl), value)


def names(prefix, count):
    return [f"{prefix}/{number}" for number in range(count)]


def expire(server, key, ttl):
    return run_json("expire", key, ttl, server=server)["index"]


def mirror(source, target, *flags):
    return run_json(*mirror_command(source, target, *flags))


def refusal(source, target, *flags):
    before = content(target)
    message = run(*mirror_command(source, target, *flags), codes=(5,)).stderr
    assert content(target) == before
    return message


def detach(target):
    run("mirror", "--detach", "--to", target.address)


def wait_for_expiry(server, keys):
    wait_until(lambda: not content(server).keys() & keys, 120, "the keys to expire")


def capture(put, server, keys, action):
    """Writes short-lived keys, with ever longer TTLs until `action` returns all of them, and waits for their expiry."""
    for attempt in range(7):
        last = put(server, keys, ttl=750 << attempt)
        captured = action()
        wait_until_past(last.deadline_ms)
        wait_for_expiry(server, keys)
        if set(keys) <= set(captured):
            return
    pytest.fail("the keys always expired too early")


def mirror_due_keys(put, source, target, keys):
    """Leaves the target with keys that the source has expired."""

    def copy():
        mirror(source, target)
        return content(target)

    capture(put, source, keys, copy)


def test_each_kind_of_round_copies_deadlines(put, server, group):
    target = group
    put(server, ["set", "moved", "cleared", "rewritten"], ttl=HOUR_MS)
    put(server, ["plain", "stale"])
    for key, flags in [("set", []), ("plain", []), ("moved", ["--ttl", "2h"]), ("stale", ["--ttl", "2h"])]:
        run("put", key, "v", *flags, server=target)
    first = mirror(server, target, "--accept-loss")
    assert (first["mode"], first["entries_changed"], first["expiring_keys"]) == ("merkle", 5, 4)
    assert content(target) == content(server)

    expire(server, "moved", "3h")
    expire(server, "cleared", "never")
    index = put(server, ["rewritten", "plain"], ttl=4 * HOUR_MS).index
    second = mirror(server, target)
    assert (second["root"], second["entries_changed"]) == (first["root"], 4)
    assert second["source_index"] >= index
    assert content(target) == content(server)
    assert mirror(server, target)["mode"] == "equal"
    assert "read-only mirror" in run("expire", "set", "never", server=target, codes=(5,)).stderr

    put(server, content(server))
    assert mirror(server, target)["expiring_keys"] == 0
    assert content(target) == content(server)
    run("verify", "--group", server=group)


def test_a_chain_follows_deadlines(put, tmp_path, server, target):
    put(server, names("key", 50))
    generator = random.Random(1)
    with (
        Server(tmp_path / "last") as last,
        FollowingMirror(tmp_path, server, target) as near,
        FollowingMirror(tmp_path, target, last) as far,
    ):
        near.reach(expire(server, "key/1", "1h"))
        assert (near.rounds[-1]["mode"], near.rounds[-1]["entries_changed"]) == ("tail", 1)
        assert content(target) == content(server)
        for _ in range(50):
            ttl = generator.choice([0, 20, HOUR_MS, HOUR_MS])
            put(server, [f"key/{generator.randrange(60)}"], ttl=ttl, value=generator.choice("vvw"))
        put(server, ["key/1"], ttl=HOUR_MS)
        expire(server, "key/1", "never")

        def is_settled():
            wanted = content(server)
            soon = now_ms() + HOUR_MS / 2
            return all((deadline or soon) >= soon for _, deadline in wanted.values()) and content(last) == wanted

        wait_until(is_settled, 120, "the end of the chain to catch up")
        assert "differ" not in near.errors.read_text() + far.errors.read_text()


def test_the_position_waits_for_the_deadlines(put, modules, tmp_path, server, target):
    generator = random.Random(2)
    keys = [generator.randbytes(500).hex() for _ in range(100)]
    put(server, keys, ttl=HOUR_MS)
    position = mirror(server, target)["source_index"]
    messages, service = modules
    with grpc.insecure_channel(server.address) as channel:
        for key in keys:
            request = messages.ExpireRequest(key=key.encode(), ttl_ms=2 * HOUR_MS)
            service.KeyValueStub(channel).Expire(request, timeout=120)
    put(server, ["new"], ttl=HOUR_MS)
    # The value passes the proxy, and the deadlines do not.
    hold, wanted = Hold(20_000), content(server)
    with Proxy(target.address, hold) as proxy, BackgroundCommand(tmp_path, *mirror_command(server, proxy, "--follow")):
        hold.wait()
        wait_until(lambda: content(target).get("new") == wanted["new"], 60, "the new key")
        assert content(target) != wanted
        assert status(target)["mirrors"][0]["source_index"] == position
    mirror(server, target)
    assert content(target) == content(server)


def test_a_target_expires_keys_only_after_its_detach_and_that_is_no_write(put, server, target):
    short = names("short", 3)
    put(server, names("long", 3), ttl=HOUR_MS)
    mirror_due_keys(put, server, target, short)
    # The target's worker has run since these keys became due.
    run("put", "other", "v", "--ttl", "1ms", "--keyspace", "other", server=target)
    wait_until(lambda: keyspace(target, "other")["entries"] == 0, 120, "an expiry in another keyspace")
    assert content(target).keys() >= set(short)
    detach(target)
    wait_for_expiry(target, short)

    put(server, ["later"])
    assert mirror(server, target)["snapshot"] is None
    assert content(target) == content(server)


@pytest.mark.parametrize("write", [None, ("expire", "long/0", "never"), ("delete", "long/0")])
def test_a_failback_loses_only_what_the_former_source_has_written(put, server, target, write):
    short = names("short", 3)
    put(server, names("long", 3), ttl=HOUR_MS)
    mirror_due_keys(put, server, target, short)
    detach(target)
    put(target, ["after"], ttl=HOUR_MS)
    wait_for_expiry(target, short)
    if write:
        run(*write, server=server)
        assert "never received" in refusal(target, server)
    else:
        mirror(target, server)
        assert content(server) == content(target)


def test_a_deadline_alone_is_a_write_after_a_detach(put, server, target):
    put(server, ["key"], ttl=HOUR_MS)
    mirror(server, target)
    detach(target)
    expire(target, "key", "2h")
    written = content(target)
    assert "was written after it was detached" in refusal(server, target)
    snapshot = mirror(server, target, "--accept-loss")["snapshot"]
    assert (content(target), content(target, "--at", snapshot)) == (content(server), written)


def test_versions_and_deadlines_are_refused_together(put, tmp_path, server, target):
    put(server, ["key"])
    put(target, ["key"], ttl=HOUR_MS)
    assert "leave out --atomic" in refusal(server, target, "--atomic")
    expire(target, "key", "never")
    expire(server, "key", "1h")
    assert "without --atomic" in refusal(server, target, "--atomic")
    put(target, ["key"], value="still writable")

    expire(server, "key", "never")
    with FollowingMirror(tmp_path, server, target, "--atomic", "--accept-loss") as process:
        put(server, ["session"], ttl=HOUR_MS)
        code, message = process.ending()
    assert code == 5 and "versioned target cannot" in message
    assert content(target) == {"key": ("v", None)}
    assert "versioned target cannot" in refusal(server, target)


@pytest.mark.parametrize("kept", [0, HOUR_MS])
def test_a_comparison_counts_only_keys_that_are_not_due(put, tmp_path, server, target, kept):
    put(server, names("kept", 3), ttl=kept)
    mirror_due_keys(put, server, target, names("short", 20))
    with Server(tmp_path / "other") as other:
        put(other, ["kept/0"], ttl=kept)
        assert "2 of the 3 entries" in refusal(other, target, "--accept-loss")
        put(other, ["kept/1"], ttl=kept)
        assert mirror(other, target, "--accept-loss")["entries_changed"] >= 21
        assert content(target) == content(other)


def test_a_following_mirror_counts_deletions_but_not_expiry(put, tmp_path, server, target):
    long = names("long", 12)
    put(server, long, ttl=HOUR_MS)
    mirror_due_keys(put, server, target, names("before", 30))
    with FollowingMirror(tmp_path, server, target, STOP) as process:
        assert content(target).keys() == set(long)

        def copy():
            process.reach(put(server, ["long/0"], ttl=HOUR_MS, value=str(time.time())).index)
            return content(target)

        capture(put, server, names("during", 30), copy)
        wait_for_expiry(target, names("during", 30))
        run("push", "-", "--delete-anyway", stdin=json.dumps({"key": "long/1", "value": "v"}), server=server)
        code, message = process.ending()
    assert code == 5 and "has lost 11 of 12 entries" in message
    assert content(target).keys() == set(long)


def test_keys_that_a_jump_of_the_sources_clock_expires_count_as_deleted(put, tmp_path, target):
    jumped = tmp_path / "jumped"
    clock = {"LD_PRELOAD": shim(tmp_path, Path(__file__).parents[1] / "shims/jumping_clock.c"), "CLOCK_JUMPED": jumped}
    keys = names("key", 12)
    with Server(tmp_path / "source", environment=clock) as source:
        put(source, keys, ttl=HOUR_MS)
        with FollowingMirror(tmp_path, source, target, STOP) as process:
            jumped.touch()
            wait_for_expiry(source, keys)
            code, message = process.ending()
    assert code == 5 and "has lost 12 of 12 entries" in message
    assert content(target).keys() == set(keys)


def test_a_rollback_restores_deadlines_and_revives_no_due_key(put, server):
    put(server, ["moved", "cleared", "deleted"], ttl=HOUR_MS)
    put(server, ["set"])
    wanted = content(server)
    short = names("short", 10)
    taken = []

    def take():
        taken.append(create(server))
        return content(server, "--at", taken[-1])

    capture(put, server, short, take)
    assert {key: entry for key, entry in content(server, "--at", taken[-1]).items() if key not in short} == wanted
    assert run_json("get", "moved", "--at", taken[-1], server=server)["deadline_ms"] == wanted["moved"][1]
    assert "@" not in run("snapshot", "list", "--json", server=server).stdout

    for key, ttl in [("moved", "2h"), ("cleared", "never"), ("set", "1h")]:
        expire(server, key, ttl)
    changed = content(server)
    plan = run("snapshot", "rollback", taken[-1], "--dry-run", server=server).stdout
    assert all(key in plan for key in ("moved", "cleared", "set")) and "short" not in plan
    assert content(server) == changed
    put(server, short[:1], ttl=HOUR_MS)
    run("snapshot", "rollback", taken[-1], server=server)
    assert content(server) == wanted

    run("drop", "default", "--yes", server=server)
    run("snapshot", "rollback", taken[-1], server=server)
    assert content(server) == wanted


@pytest.mark.exhaustive
def test_a_rollback_completes_while_keys_expire(put, server):
    numbers = itertools.count()
    generator = random.Random(3)
    put(server, names("long", 20), ttl=HOUR_MS)
    wanted = content(server)
    with Load(lambda: put(server, [f"short/{next(numbers)}"], ttl=generator.randrange(1, 900))) as load:
        load.advance(30)
        index = create(server)
    put(server, names("long", 10), value="changed")
    run("snapshot", "rollback", index, server=server)
    wait_until(lambda: content(server) == wanted, 120, "the short-lived keys to expire")


def test_a_rollback_to_a_snapshot_without_deadlines_clears_them(put, server):
    put(server, ["key"])
    index = create(server)
    expire(server, "key", "1h")
    run("snapshot", "rollback", index, server=server)
    assert content(server) == {"key": ("v", None)}
