"""`mirror --atomic` between real servers."""

import contextlib

import pytest

from atomic_pushes import (
    entries,
    history,
    observed_roots,
    pulled,
    release,
    stalled_push,
    tree,
    watched_states,
)
from background_command import BackgroundCommand
from mirrors import FollowingMirror, mirror_command
from proxy_faults import Hold
from snapshots import write_entries
from streamdiff_tools import Server, freeze, keyspace, observe, run, run_json, status, wait_until
from tcp_proxy import Proxy

SMALL_CHUNKS = ("--chunk-max", "65536")
# Files or entries of 50 kB in a release, and the bytes after which a proxy holds its transfer.
COUNT, HELD_AFTER = 10, 350_000


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target") as running:
        yield running


def mirror(source, target, *flags):
    return run_json(*mirror_command(source, target, *flags))


def push(server, work, content, *flags):
    return run_json("push", write_entries(work / "lines", content), "--delete-anyway", *flags, server=server)


def roots(server):
    return [each["root"] for each in history(server)]


def detach(target):
    return run_json("mirror", "--detach", "--to", target.address)


@contextlib.contextmanager
def held_round(source, target, work, delta):
    """A mirror that a proxy holds halfway through its round. The end of the block kills it.

    The target applies nothing of a patch before its end. With `delta` "never", it has applied a part of the round.
    """

    def applied():
        return observe(target)["counters"]["operations_applied"]

    before, hold = applied(), Hold(HELD_AFTER)
    with Proxy(target.address, hold) as proxy:
        with BackgroundCommand(work, *mirror_command(source, proxy, *SMALL_CHUNKS, "--delta", delta)) as running:
            hold.wait()
            if delta == "never":
                wait_until(lambda: applied() > before, 60, "the first operations of the round")
            yield running, hold


def test_an_ordinary_target_stays_ordinary_until_atomic_is_given(server, target, tmp_path):
    first = push(server, tmp_path, {"a": "1"})["root"]
    assert mirror(server, target)["version"] is None
    assert keyspace(target)["root"] == first
    assert mirror(server, target, "--atomic")["version"] == 1
    for value in "23":
        last = push(server, tmp_path, {"a": value})["root"]
    done = run(*mirror_command(server, target))
    assert done.stderr == "" and "version v2" in done.stdout
    assert mirror(server, target)["version"] == 2
    assert roots(target) == [first, last]


def test_a_versioned_source_gets_a_versioned_target(server, target, tmp_path):
    root = push(server, tmp_path, {"a": "1"}, "--atomic")["root"]
    assert mirror(server, target)["version"] == 1
    assert roots(target) == [root]


def test_a_refused_first_copy_leaves_the_target_ordinary(server, target, tmp_path):
    push(server, tmp_path, {"a": "1"})
    mirror(server, target)
    run("mirror", "--detach", "--to", target.address)
    push(target, tmp_path, {"b": "1", "c": "1"})
    for flags, remedy in [([], "--accept-loss"), (["--accept-loss"], "--delete-anyway")]:
        assert remedy in run(*mirror_command(server, target, "--atomic", *flags), codes=(5,)).stderr
        run("put", "d", "1", server=target)


@pytest.mark.exhaustive
def test_rounds_are_published_whole_while_mirrors_and_leaders_are_killed(server, group, tmp_path):
    contents = [entries(name, COUNT) for name in "abc"]
    with BackgroundCommand(tmp_path, "watch", "--progress", server=group) as watch:
        watch.wait_until(watch.lines, "the start of the watch")
        published = [push(server, tmp_path, contents[0])["root"]]
        position = mirror(server, group, "--atomic")["source_index"]
        for content, kills_leader in zip(contents[1:], [False, True], strict=True):
            root = push(server, tmp_path, content)["root"]
            leader = group.leader()
            with held_round(server, leader, tmp_path, "never" if kills_leader else "auto") as (running, _):
                if kills_leader:
                    # A running mirror would reconnect and finish its round under the next leader.
                    freeze(running.process.pid)
                    leader.kill()
                    group.rejoin(leader)
            assert observed_roots(group, tmp_path) == {published[-1]}
            assert [each["source_index"] for each in status(group)["mirrors"]] == [position]
            result = mirror(server, group)
            assert (result["root"], result["version"]) == (root, len(published) + 1)
            published.append(root)
            position = result["source_index"]
        watch.wait_until(lambda: contents[-1] in watched_states(watch), "the watch to reach the last version")
        assert all(state in [{}, *contents] for state in watched_states(watch))
    assert roots(group) == published
    run("verify", "--group", server=group)


@pytest.mark.main_rows("auto")
@pytest.mark.parametrize("delta", ["auto", "never"])
def test_a_detach_during_a_round_keeps_the_last_version_and_allows_a_failback(server, target, tmp_path, delta):
    old = release("old", 4)
    run("push", tree(tmp_path / "source", old), "--atomic", server=server)
    position = mirror(server, target, "--atomic")["source_index"]
    run("push", tree(tmp_path / "source", old | release("new", COUNT, prefix="new")), server=server)
    with held_round(server, target, tmp_path, delta) as (running, hold):
        assert detach(target)["source_index"] == position
        hold.resume()
        assert running.process.wait(120) == 5
    assert pulled(target, tmp_path) == old
    run("push", tree(tmp_path / "source", {"promoted": b"1"}), "--no-delete", server=target)
    assert pulled(target, tmp_path) == old | {"promoted": b"1"}
    assert "--accept-loss" in run(*mirror_command(target, server), codes=(5,)).stderr
    assert mirror(target, server, "--accept-loss", "--delete-anyway")["version"] == 3
    assert pulled(server, tmp_path) == old | {"promoted": b"1"}


def test_a_following_mirror_publishes_each_change_and_is_taken_over(server, target, tmp_path):
    published = [push(server, tmp_path, {"a": "0"}, "--atomic")["root"]]
    with FollowingMirror(tmp_path, server, target, "--atomic") as first:
        for command in (["version", "revert", "v1"], ["push", write_entries(tmp_path / "other", {"a": "other"})]):
            assert "mirror --detach" in run(*command, server=target, codes=(5,)).stderr
        result = push(server, tmp_path, {"a": "1"})
        first.reach(result["index"])
        published.append(result["root"])
        with FollowingMirror(tmp_path, server, target) as second:
            code, messages = first.ending()
            assert code == 5 and "taken over" in messages
            result = push(server, tmp_path, {"a": "2"})
            second.reach(result["index"])
    assert roots(target) == [*published, result["root"]]


def test_a_restored_source_needs_accept_loss_and_the_lost_version_stays(server, target, tmp_path):
    old = push(server, tmp_path, {"a": "old"}, "--atomic")["root"]
    run("snapshot", "export", tmp_path / "export", server=server)
    new = push(server, tmp_path, {"a": "new"})["root"]
    mirror(server, target, "--atomic")
    run("snapshot", "restore", tmp_path / "export", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert "--accept-loss" in run(*mirror_command(restored, target), codes=(5,)).stderr
        assert roots(target) == [new]
        mirror(restored, target, "--accept-loss")
    assert roots(target) == [new, old]


def test_an_unfinished_push_of_the_source_is_not_published(server, target, tmp_path):
    old, new = release("old", COUNT), release("new", COUNT)
    run("push", tree(tmp_path / "source", old), server=server)
    mirror(server, target, "--atomic")
    with stalled_push(server, tree(tmp_path / "source", new), limit=HELD_AFTER):
        pass
    assert "unfinished push" in run(*mirror_command(server, target), codes=(1,)).stderr
    assert pulled(target, tmp_path) == old
    run("push", tmp_path / "source", server=server)
    assert mirror(server, target)["version"] == 2
    assert pulled(target, tmp_path) == new
