"""Conditional puts, limited scans, and warnings about a mistyped keyspace."""

import json
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from migration_workload import migrate
from proxy_faults import Hold
from stores import Redis
from streamdiff_grpc import entry_digest
from streamdiff_tools import run, run_json
from tcp_proxy import Proxy


def assert_conditions_hold(server):
    assert "is absent" in run("put", "k", "no", "--if-value", "", server=server, codes=(5,)).stderr
    run("put", "k", "", "--if-absent", server=server)
    assert "already exists" in run("put", "k", "no", "--if-absent", server=server, codes=(5,)).stderr
    assert run_json("put", "k", "no", "--if-value=other", server=server, codes=(5,)) == {"outcome": "conflict"}
    assert run("get", "k", server=server).stdout == ""
    assert run_json("put", "k", "new", "--if-value", "", server=server)["outcome"] == "applied"
    assert run("get", "k", server=server).stdout == "new"


@pytest.mark.quick
def test_a_put_writes_only_if_its_condition_holds(server):
    assert "no keyspace" in run("put", "k", "v", "--if-value=old", server=server, codes=(5,)).stderr
    assert run("ls", "--keyspaces", server=server).stdout == ""
    run("put", "other", "value", server=server)
    assert_conditions_hold(server)
    run("put", "k", "v", "--if-absent", "--if-value=new", server=server, codes=(64,))


def test_conditions_hold_in_the_store_of_a_migration(server, modules, tmp_path):
    with Redis(tmp_path) as store:
        store.load({b"other": b"value"})
        migrate(server, "start", "--from", store.url)
        assert_conditions_hold(server)
        assert store.get(b"k") == b"new"
        assert digest_of(b"k", server, modules) == entry_digest(b"k", b"new")
        assert "use scan or get" in run("ls", server=server, codes=(5,)).stderr
        assert run("delete", "k", server=server).stderr == ""


def test_a_retry_after_a_lost_reply_is_no_conflict(server):
    start_of_response = b"\0\0\0\0\2\x08"
    hold = Hold(at=start_of_response, replies=True)
    with Proxy(server.address, hold) as proxy, ThreadPoolExecutor() as pool:
        put = pool.submit(run_json, "put", "lock", "mine", "--if-absent", server=proxy)
        hold.wait()
        assert run("get", "lock", server=server).stdout == "mine"
        hold.cut()
        assert put.result()["outcome"] == "applied"


def digest_of(key, server, modules):
    messages, service = modules
    with grpc.insecure_channel(server.address) as channel:
        return service.KeyValueStub(channel).Get(messages.GetRequest(key=key, with_digest=True)).digest


def test_get_returns_what_a_conditional_put_expects(server, modules):
    messages, service = modules
    with grpc.insecure_channel(server.address) as channel:
        stub = service.KeyValueStub(channel)
        for value in (b"", b"second"):
            request = messages.PutRequest(key=b"k", value=value, expected=digest_of(b"k", server, modules))
            stub.Put(request)
            assert stub.Put.future(request).code() == grpc.StatusCode.ABORTED
        assert stub.Get(messages.GetRequest(key=b"k")).digest == b""


def test_a_scan_can_omit_values_and_stop_early(server, tmp_path):
    keys = [f"key/{number:03}" for number in range(600)]
    run("push", "-", stdin="".join(json.dumps({"key": key, "value": "v" * 1000}) + "\n" for key in keys), server=server)
    assert run("scan", "key/1", "--keys-only", "--limit=2", server=server).stdout == (
        '{"key":"key/100"}\n{"key":"key/101"}\n'
    )
    for limit in (400, 1000):
        assert [entry["key"] for entry in run_json("scan", "--limit", limit, server=server)["entries"]] == keys[:limit]
    run("scan", "--limit=0", server=server, codes=(64,))

    # Pushing a list of keys must not erase the values.
    run("push", "-", stdin=run("scan", "--keys-only", server=server).stdout, server=server, codes=(1, 5))
    assert run("get", keys[0], server=server).stdout == "v" * 1000

    (tmp_path / "tree").mkdir()
    for name in "abc":
        (tmp_path / "tree" / name).write_text(name)
    run("push", tmp_path / "tree", "--keyspace=site", server=server)
    assert run("scan", "--keyspace=site", "--limit=2", server=server).stdout == "a\nb\n"


def test_a_missing_keyspace_fails_a_scan_and_gets_a_warning_from_delete(server):
    run("put", "k", "v", server=server)
    for command, code, prefix in ((["scan", "absent"], 1, ""), (["delete", "absent"], 0, "warning: ")):
        assert run(*command, server=server).stderr == ""
        done = run(*command, "--keyspace=typo", server=server, codes=(code,))
        assert done.stdout == "" and done.stderr.startswith(f"streamdiff: {prefix}there is no keyspace typo")
