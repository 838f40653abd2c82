"""Pushes, pulls and comparisons of keyspaces whose keys expire."""

import json
import secrets

import grpc
import pytest

from background_command import BackgroundCommand
from expiring_keys import HOUR_MS, deadlines, put_keys
from snapshots import write_entries
from stock_files import module
from streamdiff_tools import keyspace, run, run_json, wait_until

NOTICE = "does not carry deadlines"


def reported(*arguments, server, codes=(0,)):
    """The JSON result of a command, and how often it gave the notice."""
    done = run(*arguments, "--json", server=server, codes=codes)
    return json.loads(done.stdout), done.stderr.count(NOTICE)


def test_ndjson_says_that_it_carries_no_deadlines(server, modules, tmp_path):
    copy = tmp_path / "copy.ndjson"
    put_keys(server, modules, {"plain": 0})
    result, notices = reported("pull", copy, server=server)
    assert (result["deadlines_not_carried"], notices) == (0, 0)

    put_keys(server, modules, {"kept": HOUR_MS, "changed": HOUR_MS})
    before = deadlines(server)
    for command in [("pull", copy), ("pull", copy, "--dry-run"), ("verify", copy), ("push", copy)]:
        result, notices = reported(*command, server=server)
        assert (result["deadlines_not_carried"], notices) == (2, 1), command
    assert NOTICE in run("pull", "-", server=server).stderr
    assert deadlines(server) == before

    run("push", write_entries(copy, {"plain": "v", "kept": "v", "changed": "new"}), server=server)
    assert deadlines(server) == before | {"changed": None}


def test_a_following_pull_gives_the_notice_once(server, modules, tmp_path):
    copy = tmp_path / "copy.ndjson"
    put_keys(server, modules, {"first": HOUR_MS})
    with BackgroundCommand(tmp_path, "pull", copy, "--follow", "--json", server=server) as pull:
        pull.wait_until(pull.stdout.read_text, "the first round")
        put_keys(server, modules, {"second": HOUR_MS})
        pull.wait_until(lambda: '"deadlines_not_carried":2' in pull.stdout.read_text(), "the second round")
        assert pull.stderr.read_text().count(NOTICE) == 1


def test_the_guard_of_ndjson_counts_expired_keys(server, modules, tmp_path):
    put_keys(server, modules, {"plain": 0, "a": 1, "b": 1})
    wait_until(lambda: keyspace(server)["entries"] == 1, 120, "the expiry")
    copy = write_entries(tmp_path / "copy.ndjson", {"a": "v", "b": "v", "plain": "v"})
    assert "2 of the 3" in run("pull", copy, server=server, codes=(5,)).stderr


def test_an_export_sets_moves_and_clears_deadlines_of_unchanged_values(group, modules, tmp_path):
    group.agreed()
    leader, export = group.leader(), tmp_path / "export"
    put_keys(leader, modules, {"set": HOUR_MS, "move": HOUR_MS, "clear": 0, "same": HOUR_MS})
    exported = deadlines(leader)
    run("snapshot", "export", export, server=leader)
    put_keys(leader, modules, {"set": 0, "move": 2 * HOUR_MS, "clear": HOUR_MS, "own": HOUR_MS})
    changed = deadlines(leader)
    follower = next(each for each in group.replicas if each is not leader)

    result, notices = reported("verify", export, server=follower, codes=(3,))
    differences = [(each["key"], each["how"]) for each in result["keys"]]
    assert differences == [("clear", "differs"), ("move", "differs"), ("own", "missing"), ("set", "differs")]
    assert notices == 0
    plan = run_json("push", export, "--no-delete", "--dry-run", server=follower)
    assert [each["key"] for each in plan["keys"]] == ["clear", "move", "set"] and deadlines(leader) == changed

    result = run_json("push", export, "--no-delete", server=follower)
    assert (result["entries_changed"], result["mode"]) == (3, "merkle")
    assert deadlines(leader) == exported | {"own": changed["own"]}
    run("push", export, server=follower)
    run("verify", export, server=follower)
    run("verify", "--group", server=leader)


def test_transfers_complete_while_keys_keep_expiring(server, modules, tmp_path):
    export, copy = tmp_path / "export", tmp_path / "copy.ndjson"
    lasting = {f"lasting{number}": HOUR_MS * (number % 2) for number in range(20)}
    put_keys(server, modules, lasting | {f"short{number}": 1 + 50 * number for number in range(120)})
    run("snapshot", "export", export, server=server)
    expected = {key: deadline for key, deadline in deadlines(server).items() if key in lasting}
    wait_until(lambda: "short0" not in deadlines(server), 120, "the first expiry")

    for name in ("default", "restored"):
        arguments = (export, "--keyspace", name)
        run("push", *arguments, "--from-keyspace", "default", server=server)
        found = deadlines(server, "--keyspace", name)
        assert "short0" not in found and {key: found[key] for key in lasting} == expected
        assert all(deadline for key, deadline in found.items() if key not in lasting)
    run("verify", export, server=server)
    run("pull", copy, server=server)
    run("push", copy, server=server)
    assert deadlines(server).items() >= expected.items()


def test_a_versioned_keyspace_refuses_deadlines(server, modules, tmp_path):
    export = tmp_path / "export"
    put_keys(server, modules, {"key": HOUR_MS})
    run("snapshot", "export", export, server=server)
    for flags in [(), ("--dry-run",)]:
        push = ("push", export, "--from-keyspace", "default", "--keyspace", "new", "--atomic", *flags)
        assert "both versions and keys that expire" in run(*push, server=server, codes=(5,)).stderr
    assert keyspace(server, "new")["root"] is None


def greet(server, **fields):
    sync = module("streamdiff_pb2")
    hello = sync.Hello(version=1, session=secrets.token_bytes(16), **fields)
    with grpc.insecure_channel(server.address) as channel:
        stub = module("streamdiff_pb2_grpc").StreamDiffStub(channel)
        return next(stub.Sync(iter([sync.StreamDiffRequest(hello=hello)]), timeout=60)).hello


@pytest.mark.usefixtures("all_stubs")
def test_the_hello_describes_deadlines_only_where_there_are_some(server, modules):
    compare = {"role": "SENDER", "compare_only": True, "root": bytes(32)}
    put_keys(server, modules, {"key": 0})
    hello = greet(server, **compare)
    assert not hello.HasField("deadlines") and not hello.clock and not hello.carries_deadlines

    put_keys(server, modules, {"key": HOUR_MS})
    hello = greet(server, **compare)
    assert hello.deadlines.count == 1 and hello.clock >= deadlines(server)["key"] - HOUR_MS
    assert greet(server, keyspace="default@deadlines", **compare).root == hello.deadlines.root
    for fields in [{"keyspace": "default@expiries"}, {"keyspace": "default@deadlines", "kind": 2}]:
        with pytest.raises(grpc.RpcError) as caught:
            greet(server, **compare, **fields)
        assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
