"""`put --ttl`, `expire`, and the deadlines that reads return, through the commands and a stock gRPC client."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import grpc
import pytest

from broken_disk_shim import shim
from expiring_keys import HOUR_MS, now_ms
from mirrors import mirror_command
from proxy_faults import Hold
from streamdiff_tools import ROOT, Server, run, run_json, status, wait_until
from tcp_proxy import Proxy

SESSION = b"0123456789abcdef"


def deadline(key, server, *flags):
    return run_json("get", key, *flags, server=server).get("deadline_ms")


@pytest.fixture
def stub(server, modules):
    with grpc.insecure_channel(server.address) as channel:
        yield modules[1].KeyValueStub(channel)


@pytest.mark.quick
def test_writes_set_change_and_clear_a_deadline(server):
    before = now_ms()
    put = run_json("put", "k", "v", "--ttl=1h", server=server)
    assert before + HOUR_MS <= put["deadline_ms"] <= now_ms() + HOUR_MS
    assert round(datetime.fromisoformat(put["deadline"]).timestamp() * 1000) == put["deadline_ms"]
    assert run_json("get", "k", server=server) | {"index": 0} == {
        "found": True,
        "index": 0,
        "value": "v",
        "deadline": put["deadline"],
        "deadline_ms": put["deadline_ms"],
    }
    assert run("get", "k", server=server).stdout == "v"
    assert run("get", "k", "--deadline", server=server).stdout == put["deadline"] + "\n"
    assert run_json("get", "k", "--proof", server=server)["deadline_ms"] == put["deadline_ms"]

    snapshot = run_json("snapshot", "create", server=server)["index"]
    later = run_json("expire", "k", "7d", server=server)["deadline_ms"]
    assert deadline("k", server) == later >= before + 7 * 24 * HOUR_MS
    assert deadline("k", server, "--at", snapshot) == put["deadline_ms"]
    assert run_json("scan", "--at", snapshot, server=server)["entries"][0]["deadline_ms"] == put["deadline_ms"]

    run("put", "k", "no", "--if-absent", "--ttl=1h", server=server, codes=(5,))
    assert deadline("k", server) == later
    assert set(run_json("expire", "k", "never", server=server)) == {"outcome", "index"}
    assert run("get", "k", "--deadline", server=server).stdout == "never\n"
    assert run_json("put", "k", "w", "--if-value=v", "--ttl=1h", server=server)["deadline_ms"] == deadline("k", server)
    run("put", "k", "x", server=server)
    assert set(run_json("get", "k", server=server)) == {"found", "index", "value"}

    assert run_json("expire", "absent", "1h", server=server, codes=(1,)) == {"outcome": "absent"}
    assert "no keyspace typo" in run("expire", "k", "never", "--keyspace=typo", server=server, codes=(1,)).stderr
    run("expire", "k", "1ms", server=server)
    wait_until(lambda: run("get", "k", server=server, codes=(0, 1)).returncode, 60, "the expiry")


def test_a_scan_has_the_deadlines_of_every_page(server, stub, modules):
    messages = modules[0]
    puts = {
        b"%03d" % number: stub.PutExpiring.future(
            messages.PutRequest(key=b"%03d" % number, value=b"v" * 30_000, ttl_ms=number % 3 * (HOUR_MS + number))
        )
        for number in range(40)
    }
    expected = {key: put.result().deadline_ms for key, put in puts.items()}
    assert sum(map(bool, expected.values())) == 26
    for options in ({}, {"keys_only": True}, {"local": True}, {"after": b"010"}, {"prefix": b"02"}):
        pages = list(stub.Scan(messages.ScanRequest(**options)))
        assert len(pages) > 1
        assert {entry.key: entry.deadline_ms for page in pages for entry in page.entries} == {
            key: value
            for key, value in expected.items()
            if key > options.get("after", b"") and key.startswith(options.get("prefix", b""))
        }

    plain = run("scan", "--limit=3", server=server)
    assert all(set(json.loads(line)) == {"key", "value"} for line in plain.stdout.splitlines())
    assert "omit the deadlines of 2 of the keys" in plain.stderr
    assert run("scan", "--limit=1", server=server).stderr == ""
    listed = run("scan", "--deadlines", "--keys-only", server=server)
    lines = [json.loads(line) for line in listed.stdout.splitlines()]
    assert {line["key"].encode(): line.get("deadline_ms", 0) for line in lines} == expected
    assert (lines, listed.stderr) == (run_json("scan", "--keys-only", server=server)["entries"], "")
    # A push must not take these lines and drop their deadlines.
    dump = run("scan", "--deadlines", "--limit=2", server=server).stdout
    assert "deadline" in run("push", "-", "--keyspace=copy", stdin=dump, server=server, codes=(1, 5)).stderr


def test_a_bad_ttl_is_a_usage_error(server):
    run("put", "k", "v", server=server)
    commands = [("put", "k", "w", f"--ttl={ttl}") for ttl in ("0s", "-1s", "0.5ms", "36501d", "never")]
    commands += [("expire", "k", ttl) for ttl in ("0ms", "30", "500us", "9" * 30 + "d", "")]
    for command in commands:
        assert "a TTL is from 1ms to 36500d" in run(*command, server=server, codes=(64,)).stderr
    assert run("scan", "--deadlines", server=server).stdout == '{"key":"k","value":"v"}\n'


def test_refused_calls_and_calls_without_effect_write_nothing(server, stub, modules, tmp_path):
    messages = modules[0]
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree/k").write_text("v")
    run("push", tmp_path / "tree", "--keyspace=tree", server=server)
    run("push", "-", "--atomic", "--keyspace=versioned", stdin='{"key":"k","value":"v"}\n', server=server)
    with Server(tmp_path / "source") as source:
        run("put", "k", "v", "--keyspace=copy", server=source)
        run(*mirror_command(source, server, "--keyspace=copy"))
    run("put", "k", "v", server=server)

    def assert_nothing_is_written():
        for name, reason in (("tree", "holds a directory"), ("versioned", "is versioned"), ("copy", "a read-only")):
            for command in (["put", "k", "w", "--ttl=1h"], ["expire", "k", "1h"], ["expire", "k", "never"]):
                assert reason in run(*command, "--keyspace", name, server=server, codes=(5,)).stderr
        run("expire", "k", "never", server=server)
        run("expire", "absent", "never", server=server, codes=(1,))
        run("expire", "absent", "1h", server=server, codes=(1,))
        run("put", "k", "w", "--ttl=1h", "--if-absent", server=server, codes=(5,))
        for call, request in (
            (stub.PutExpiring, messages.PutRequest(key=b"k", ttl_ms=2**64 - 1)),
            (stub.PutExpiring, messages.PutRequest(key=b"", ttl_ms=HOUR_MS)),
            (stub.PutExpiring, messages.PutRequest(key=b"k", ttl_ms=HOUR_MS, ordinal=1)),
            (stub.Expire, messages.ExpireRequest(key=b"k")),
            (stub.Expire, messages.ExpireRequest(key=b"k", ttl_ms=HOUR_MS, never=True)),
            (stub.Expire, messages.ExpireRequest(key=b"k", ttl_ms=36_500 * 24 * HOUR_MS + 1)),
        ):
            assert call.future(request).code() == grpc.StatusCode.INVALID_ARGUMENT, request
        found = stub.Get(messages.GetRequest(key=b"k"))
        assert (found.value, found.deadline_ms) == (b"v", 0)

    assert_nothing_is_written()
    # Such a call still uses up its ordinal.
    assert stub.Expire(messages.ExpireRequest(key=b"k", never=True, session=SESSION, ordinal=1)).found
    assert stub.Put(messages.PutRequest(key=b"other", ttl_ms=HOUR_MS, session=SESSION, ordinal=2)).deadline_ms
    assert_nothing_is_written()

    refusal = run("push", "-", "--atomic", stdin='{"key":"k","value":"w"}\n', server=server, codes=(5,)).stderr
    assert "both versions and keys that expire" in refusal
    assert "no deadlines" in run("get", "k", "--deadline", "--keyspace=tree", server=server, codes=(5,)).stderr


def test_a_repeated_call_is_applied_once(stub, modules):
    messages = modules[0]
    put = messages.PutRequest(key=b"k", ttl_ms=HOUR_MS, session=SESSION, ordinal=1)
    first = stub.PutExpiring(put)
    wait_until(lambda: now_ms() + HOUR_MS > first.deadline_ms, 10, "the next millisecond")
    assert stub.PutExpiring(put) == first

    expire = messages.ExpireRequest(key=b"k", ttl_ms=2 * HOUR_MS, session=SESSION, ordinal=2)
    changed = stub.Expire(expire)
    assert changed.found and changed.deadline_ms > first.deadline_ms + HOUR_MS
    stub.Put(messages.PutRequest(key=b"k"))
    assert stub.Expire(expire) == changed

    missing = messages.ExpireRequest(key=b"later", ttl_ms=HOUR_MS, session=SESSION, ordinal=3)
    answer = stub.Expire(missing)
    stub.Put(messages.PutRequest(key=b"later"))
    assert stub.Expire(missing) == answer == messages.ExpireResponse(index=answer.index)
    assert [stub.Get(messages.GetRequest(key=key)).deadline_ms for key in (b"k", b"later")] == [0, 0]


def test_a_call_from_before_the_first_deadline_is_repeated_with_its_answer(server, stub, modules):
    messages = modules[0]
    run("put", "present", "v", server=server)
    requests = [
        messages.ExpireRequest(key=key, never=True, session=key.ljust(16), ordinal=1) for key in (b"present", b"absent")
    ]
    answers = [stub.Expire(request) for request in requests]
    assert [answer.found for answer in answers] == [True, False]
    assert [keyspace["name"] for keyspace in status(server)["keyspaces"]] == ["default"]
    run("put", "absent", "v", server=server)
    assert [stub.Expire(request) for request in requests] == answers
    kept = run_json("expire", "present", "1h", server=server)["deadline_ms"]
    assert [stub.Expire(request) for request in requests] == answers
    assert deadline("present", server) == kept


def test_a_full_disk_expires_keys_and_takes_no_new_deadline(server, tmp_path):
    def restart(*flags, **environment):
        server.stop()
        server.arguments = flags
        server.environment |= environment
        server.start()
        wait_until(lambda: bool(status(server)["read_only"]) == bool(flags), 60, "a sample of the disk")

    def assert_refusals():
        for command in (["put", "kept", "w", "--ttl=1h"], ["expire", "kept", "1h"]):
            assert "read-only" in run(*command, server=server, codes=(5,)).stderr

    full = ("--disk-floor", "900000GiB")
    run("put", "kept", "v", server=server)
    restart(*full)
    assert_refusals()

    restart()
    run("put", "due", "v", "--ttl=1h", server=server)
    run("expire", "kept", "7d", server=server)
    clock = shim(tmp_path, ROOT / "tools/tests/shims/stopped_clock.c")
    restart(*full, LD_PRELOAD=str(clock), STOPPED_CLOCK=str((now_ms() + 2 * HOUR_MS) // 1000))
    wait_until(lambda: run("get", "due", server=server, codes=(0, 1)).returncode, 60, "the expiry")
    run("expire", "kept", "never", server=server)
    assert_refusals()
    assert run("scan", "--deadlines", server=server).stdout == '{"key":"kept","value":"v"}\n'


def test_a_lost_reply_does_not_extend_a_deadline(server):
    start_of_response = b"\0\0\0\0\x09\x08"
    hold = Hold(at=start_of_response, replies=True)
    with ThreadPoolExecutor() as pool, Proxy(server.address, hold) as proxy:
        put = pool.submit(run_json, "put", "lock", "mine", "--if-absent", "--ttl=1h", server=proxy)
        hold.wait()
        applied = deadline("lock", server)
        hold.cut()
        assert put.result()["deadline_ms"] == applied == deadline("lock", server)


def test_followers_forward_deadlines_and_return_them(group, modules):
    messages, service = modules
    # Once each member has applied a write, it knows its leader, and the leader knows its release.
    run("put", "k", "v", server=group)
    group.agreed()
    for replica in group.replicas:
        with grpc.insecure_channel(replica.address) as channel:
            stub = service.KeyValueStub(channel)
            calls = [
                (stub.Put, messages.PutRequest(key=b"k", ttl_ms=HOUR_MS)),
                (stub.PutExpiring, messages.PutRequest(key=b"k", ttl_ms=2 * HOUR_MS)),
                (stub.Expire, messages.ExpireRequest(key=b"k", ttl_ms=3 * HOUR_MS)),
            ]
            for call, request in calls:
                before = now_ms()
                written = call(request, timeout=60).deadline_ms
                assert before <= written - request.ttl_ms <= now_ms()
                assert stub.Get(messages.GetRequest(key=b"k"), timeout=60).deadline_ms == written
    group.agreed()
    assert {deadline("k", replica, "--consistency=local") for replica in group.replicas} == {written}
