"""`streamdiff mirror` between real servers."""

import contextlib
import json
import os
import random
import shutil
import signal
import time

import grpc
import pytest

from atomic_pushes import pulled, tree
from certificates import Authority
from group_client import GroupClient
from load import Load
from mirrors import FollowingMirror, mirror_command
from monitoring import HTTP_FLAGS, metrics
from proxy_faults import Hold
from replica_group import Group
from streamdiff_tools import Server, freeze, keyspace, ndjson, run, run_json, status, wait_until
from tcp_proxy import Proxy


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target", *HTTP_FLAGS) as running:
        yield running


def mirror(source, target, *flags):
    return run_json(*mirror_command(source, target, *flags))


def refusal(source, target, *flags):
    return run(*mirror_command(source, target, *flags), codes=(5,)).stderr


def detach(target):
    return run_json("mirror", "--detach", "--to", target.address)


def put(server, key, value="value"):
    return run_json("put", key, value, server=server)["index"]


def push(server, entries):
    lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
    run("push", "-", "--delete-anyway", stdin=lines, server=server)


def root(server):
    return keyspace(server)["root"]


def wait_for_equal_roots(source, target):
    wanted = root(source)
    wait_until(lambda: root(target) == wanted, 90, "equal roots", pause=0.1)


@contextlib.contextmanager
def load(group, modules):
    """Puts and deletes random keys. Yields the indexes of the acknowledged writes."""
    client = GroupClient(group.replicas, modules)
    numbers = random.Random(1)
    indexes = []

    def write():
        with contextlib.suppress(grpc.RpcError):
            indexes.append(client.put(b"%d" % numbers.randrange(500), numbers.randbytes(100)).index)
            request = client.messages.DeleteRequest(key=b"%d" % numbers.randrange(1000))
            client.stubs[client.target].Delete(request, timeout=2)

    with Load(write, pause=0.02):
        yield indexes


@pytest.mark.exhaustive
def test_groups_converge_under_load_while_leaders_and_mirror_are_killed(tmp_path, group, modules):
    (tmp_path / "other").mkdir()
    ndjson(tmp_path / "entries", 500)
    run("push", tmp_path / "entries", server=group)
    with Group(tmp_path / "other") as other:
        other.leader()
        process = FollowingMirror(tmp_path, group, other)
        with load(group, modules) as indexes:
            for victims in ([group], [other], [group, other]):
                with process:
                    leaders = [each.leader() for each in victims]
                    for leader in leaders:
                        leader.kill()
                    wanted = len(indexes) + 10
                    wait_until(lambda: len(indexes) > wanted, 60, "writes after the kill")  # noqa: B023
                    process.reach(indexes[-1])
                for each, leader in zip(victims, leaders, strict=True):
                    each.rejoin(leader)
                assert "differs" not in process.errors.read_text()
        put(group, "last")
        assert mirror(group, other)["mode"] == "tail"
        assert other.agreed()[0]["root"] == group.agreed()[0]["root"]
        run("verify", "--group", server=other)


def test_resume_sends_the_net_effect(server, target):
    entries = {f"key/{number}": f"value {number}" for number in range(1000)}
    push(server, entries)
    push(target, entries | {"key/1": "other", "extra": "x"})
    assert "other content" in refusal(server, target)
    first = mirror(server, target, "--accept-loss")
    assert (first["mode"], first["entries_changed"], first["root"]) == ("merkle", 2, root(server))
    for value in "abc":
        put(server, "key/2", value)
    run("delete", "key/3", server=server)
    for each in (server, target):
        each.kill()
        each.start()
    second = mirror(server, target)
    assert (second["mode"], second["entries_changed"], root(target)) == ("tail", 2, root(server))
    assert mirror(server, target)["mode"] == "equal"
    # Deletions that the log explains need no guard.
    push(server, {"only": "one"})
    assert mirror(server, target)["entries_total"] == 1


def test_target_is_read_only_until_detach(tmp_path, server, target):
    index = put(server, "key")
    with FollowingMirror(tmp_path, server, target) as process:
        ndjson(tmp_path / "entries", 3)
        commands = [["put", "a", "b"], ["delete", "key"], ["drop", "default", "--yes"]]
        for command in [*commands, ["push", tmp_path / "entries", "--no-delete"]]:
            assert "mirror --detach" in run(*command, server=target, codes=(5,)).stderr
        run("put", "a", "b", "--keyspace", "other", server=target)
        assert root(target) == root(server)
        assert detach(target)["source_index"] >= index
        put(server, "late")
        code, messages = process.ending()
    assert code == 5 and "detached" in messages
    run("get", "late", server=target, codes=(1,))
    assert detach(target)["source_index"] is None
    for command in commands:
        run(*command, server=target)


def test_reconnect_does_not_overwrite_a_promoted_target(tmp_path, server, target):
    put(server, "key")
    with FollowingMirror(tmp_path, server, target) as process:
        assert server.stop(timeout=20) == 0
        detach(target)
        put(target, "key", "promoted")
        server.start()
        assert process.ending()[0] == 5
    assert run("get", "key", server=target).stdout == "promoted"


def test_newer_process_takes_over_and_a_drop_ends_it(tmp_path, server, target):
    put(server, "key")
    with FollowingMirror(tmp_path, server, target) as old, FollowingMirror(tmp_path, server, target) as new:
        new.reach(put(server, "next"))
        code, messages = old.ending()
        assert code == 5 and "taken over" in messages
        run("drop", "default", "--yes", server=server)
        assert new.ending()[0] == 1
    put(server, "key")
    assert "dropped and created again" in refusal(server, target)
    detach(target)
    assert "dropped and created again" in refusal(server, target, "--delete-anyway")
    assert keyspace(target)["entries"] == 2


def test_loops_and_other_sources_are_refused(tmp_path, server, target):
    assert "no keyspace" in run(*mirror_command(server, target), codes=(1,)).stderr
    put(server, "key")
    assert "loop" in refusal(server, server)
    with Server(tmp_path / "third") as third:
        with FollowingMirror(tmp_path, server, target), FollowingMirror(tmp_path, target, third):
            put(server, "along the chain")
            wait_for_equal_roots(server, third)
        assert "loop" in refusal(target, server)
        assert "loop" in refusal(third, server)
        assert "another identity" in refusal(server, third)
    detach(target)
    assert mirror(target, server)["mode"] == "equal"


def test_source_restored_from_an_older_copy(tmp_path, server, target):
    push(server, {str(number): "old" for number in range(20)})
    mirror(server, target)
    server.stop()
    shutil.copytree(server.data_dir, tmp_path / "copy")
    server.start()
    position = [put(server, f"lost/{number}") for number in range(6)][-1]
    mirror(server, target)
    with Server(tmp_path / "copy") as restored:
        assert "lower than" in refusal(restored, target)
        while put(restored, "new") < position + 3:
            pass
        assert "another history" in refusal(restored, target)
        assert root(target) == root(server)


def test_deletion_guard_after_a_gap(tmp_path, target):
    with Server(tmp_path / "source", "--watch-history", "0") as source:
        push(source, {str(number): "old" for number in range(100)})
        before = mirror(source, target)["root"]
        push(source, {"1": "new"})
        source.stop()
        source.start()
        assert "--delete-anyway" in refusal(source, target)
        assert root(target) == before
        run("put", "a", "b", server=target, codes=(5,))
        assert mirror(source, target, "--delete-anyway")["root"] == root(source)


def test_refused_first_copy_leaves_the_target_alone(tmp_path, server, target):
    large = {"large": random.Random(1).randbytes(300_000)}
    run("push", tree(tmp_path / "tree", large), server=server)
    put(target, "key")
    for flags in ([], ["--accept-loss"]):
        said = refusal(server, target, *flags)
        assert "plain" in said and "--accept-loss" not in said
    run("drop", "default", "--yes", server=target)
    mirror(server, target)
    detach(target)
    run("push", tree(tmp_path / "tree", large | {"a": b"a", "b": b"b"}), server=target)
    before = root(target)
    assert "2 of the 3 files" in refusal(server, target, "--accept-loss")
    assert root(target) == before and run_json("snapshot", "list", server=target)["snapshots"] == []
    run("drop", "default", "--yes", server=target)


def test_one_flag_replaces_unrelated_content(server, target):
    put(server, "ours")
    push(target, {str(number): "theirs" for number in range(10)})
    snapshot = mirror(server, target, "--accept-loss")["snapshot"]
    assert root(target) == root(server)
    assert run("get", "9", "--at", snapshot, server=target).stdout == "theirs"


def test_a_refusal_by_the_guard_leaves_the_loss_to_be_accepted_again(server, target):
    push(server, {str(number): "old" for number in range(10)})
    mirror(server, target)
    run("drop", "default", "--yes", server=server)
    put(server, "new")
    assert "has been deleted" in refusal(server, target, "--accept-loss")
    assert "dropped and created again" in refusal(server, target, "--delete-anyway")
    snapshot = mirror(server, target, "--accept-loss", "--delete-anyway")["snapshot"]
    assert [each["index"] for each in run_json("snapshot", "list", server=target)["snapshots"]] == [snapshot]


@pytest.mark.main_rows("auto")
@pytest.mark.parametrize("delta", ["auto", "never"])
def test_files_stay_complete_when_rounds_are_cut(tmp_path, server, target, delta):
    numbers = random.Random(2)
    old = {name: numbers.randbytes(150_000) for name in ["a", "b/inner", "c", "d", "gone"]}
    new = {name: numbers.randbytes(150_000) for name in ["a/inner", "b", "c", "d", "e"]}
    run("push", tree(tmp_path / "tree", old), server=server)
    mirror(server, target)

    def complete_files():
        files = pulled(target, tmp_path, "--accept-loss")
        assert all(content in (old.get(name), new.get(name)) for name, content in files.items())
        assert {"c", "d"} <= files.keys()
        return files

    flags = ["--chunk-max", "16KiB", "--delta", delta]
    with Proxy(target.address) as proxy, FollowingMirror(tmp_path, server, proxy, *flags):
        # The first connection carries more than three of the five files.
        holds = [Hold(size) for size in (520_000, 60_000, 60_000)]
        proxy.faults = holds[:1]
        run("push", tree(tmp_path / "tree", new), "--delete-anyway", server=server)
        for number, hold in enumerate(holds, 1):
            hold.wait()
            assert complete_files() != new
            if hold is holds[0]:
                # The target applies nothing of a patch before its end.
                if delta == "never":
                    wait_until(lambda: complete_files() != old, 30, "a part of the round", pause=0.2)
                assert "mirror" in run("push", tree(tmp_path / "x", {"x": b""}), server=target, codes=(5,)).stderr
            proxy.faults = holds[number : number + 1]
            hold.cut()
        wait_until(lambda: complete_files() == new, 90, "the last round", pause=0.2)
        wait_for_equal_roots(server, target)


def test_tail_uses_deltas_and_renames(tmp_path, server, target):
    numbers = random.Random(3)
    edited, moved = bytearray(numbers.randbytes(200_000)), numbers.randbytes(200_000)
    run("push", tree(tmp_path / "tree", {"edited": edited, "old": moved}), server=server)
    edited[::5000] = bytes(40)
    tree(tmp_path / "tree", {"edited": edited, "new": moved})
    with FollowingMirror(tmp_path, server, target, "--delta", "always") as process:
        # On a slow machine, a round must not begin in the middle of the push.
        freeze(process.process.pid)
        run("push", tmp_path / "tree", "--delete-anyway", server=server)
        process.process.send_signal(signal.SIGCONT)
        wanted = root(server)
        wait_until(lambda: process.rounds[-1]["root"] == wanted, 60, "the round")
        first, last = process.rounds[0], process.rounds[-1]
    assert last["mode"] == "tail"
    assert last["bytes_sent"] - first["bytes_sent"] < 60_000


def test_each_side_has_its_own_certificates(tmp_path):
    east, west = Authority(tmp_path / "east"), Authority(tmp_path / "west")
    reader, writer = east.client("reader", "reader"), west.client("writer", "writer")

    def flags(source, target):
        sides = [("from", source), ("to", target)]
        return [word.replace("--tls", f"--{side}-tls") for side, identity in sides for word in identity.flags]

    with Server(tmp_path / "a", *east.node().flags) as source, Server(tmp_path / "b", *west.node().flags) as target:
        run("put", "key", "value", *east.client("admin").flags, server=source)
        assert "source: " in refusal(source, target, *writer.flags)
        assert "target: permission denied" in refusal(source, target, *flags(reader, west.client("guest", "reader")))
        mirror(source, target, *flags(reader, writer))
        assert run("get", "key", *writer.flags, server=target).stdout == "value"
        run("mirror", "--detach", "--to", target.address, *west["guest"].flags, codes=(5,))
        run("mirror", "--detach", "--to", target.address, *writer.flags)


def test_lag_grows_while_no_mirror_runs(server, target):
    put(server, "key")
    index = mirror(server, target)["source_index"]
    wait_until(lambda: status(target)["mirrors"][0]["lag_seconds"] > 1, 30, "the lag to grow", pause=0.2)
    series = 'mirror_lag_seconds{keyspace="default"}'
    wait_until(lambda: metrics(target).get(series, 0) > 1, 30, "the metric", pause=0.2)
    began = time.monotonic()
    mirror(server, target)
    (row,) = status(target)["mirrors"]
    assert row["lag_seconds"] <= time.monotonic() - began
    assert row["keyspace"] == "default" and row["source_index"] >= index
    detach(target)
    assert not status(target).get("mirrors")


def test_archive_keeps_times_and_hard_links(tmp_path, server, target):
    source = tree(tmp_path / "tree", {"file": b"content"})
    (source / "link").hardlink_to(source / "file")
    run("push", source, "--archive", server=server)
    with FollowingMirror(tmp_path, server, target):
        os.utime(source / "file", (1000, 2000))
        run("push", source, "--archive", server=server)
        wait_for_equal_roots(server, target)
    run("pull", tmp_path / "copy", server=target)
    found = (tmp_path / "copy/link").stat()
    assert (found.st_mtime, found.st_nlink) == (2000, 2)
