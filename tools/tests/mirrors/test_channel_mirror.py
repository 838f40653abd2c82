"""`mirror --atomic --at CHANNEL`: the machines of a site follow the channel of another server."""

import random

import pytest

from atomic_pushes import history
from background_command import BackgroundCommand
from channels import tags
from initialized_server import InitializedServer, command
from local_files import write_tree
from mirrors import FollowingMirror, mirror_command
from proxy_faults import Hold
from streamdiff_tools import Server, observe, run, run_json, wait_until
from tcp_proxy import Proxy

AT = ("--atomic", "--at", "stable")


@pytest.fixture
def target(tmp_path):
    with Server(tmp_path / "target") as running:
        yield running


def release(work, name, added=0):
    """All releases share most of `data`. `added` bytes belong to this one alone."""
    data = random.Random(1).randbytes(100_000)
    files = {"name": name.encode(), "data": name.encode().join([data[:50_000], data[50_000:]])}
    return write_tree(work / "source", files | {"added": random.Random(name).randbytes(added)})


def publish(server, work, name, channel="stable", added=0):
    run("publish", release(work, name, added), f"default:{channel}", server=server)


def promote(server, work):
    with BackgroundCommand(work, "deploy", "default:canary", work / "canary", server=server) as canary:
        canary.wait_until(lambda: run_json("rollout", "status", server=server)["machines"], "the canary's report")
        run("promote", "default", server=server)


def mirror(source, target, channel="stable"):
    return run_json(*mirror_command(source, target, "--atomic", "--at", channel))


def moves(server):
    return [each["to"] for each in reversed(run_json("version", "moves", "stable", server=server)["moves"])]


def patches(server):
    return observe(server)["counters"]["mirror_patches_decoded"]


def await_live(machine, destination, name):
    file = destination / "current/name"
    machine.wait_until(lambda: file.exists() and file.read_text() == name, f"release {name}")


def test_a_machine_behind_two_mirrors_follows_rollbacks_and_promotions_but_no_canary(server, target, tmp_path):
    publish(server, tmp_path, "good")
    publish(server, tmp_path, "unproven", "canary")
    # The patch after the rollback then starts from a version that the source has forgotten.
    run("version", "keep", 1, server=server)
    with (
        Server(tmp_path / "site") as site,
        FollowingMirror(tmp_path, server, target, *AT) as first,
        FollowingMirror(tmp_path, target, site, *AT),
        BackgroundCommand(tmp_path, "deploy", "default", tmp_path / "app", server=site) as machine,
    ):
        await_live(machine, tmp_path / "app", "good")
        publish(server, tmp_path, "bad")
        await_live(machine, tmp_path / "app", "bad")
        run("rollback", "default", server=server)
        await_live(machine, tmp_path / "app", "good")
        publish(server, tmp_path, "fixed", "canary")
        promote(server, tmp_path)
        await_live(machine, tmp_path / "app", "fixed")
        for copy in (target, site):
            assert (moves(copy), len(history(copy)), patches(copy)) == ([1, 2, 1, 3], 3, 2)
        wait_until(lambda: len(first.rounds) == 4, 60, "a line for each move")
        assert first.errors.read_text() == ""


def test_single_runs_move_two_channels_and_copy_only_what_the_target_lacks(server, target, tmp_path):
    publish(server, tmp_path, "good")
    publish(server, tmp_path, "bad")
    assert mirror(server, target)["moved"]
    run("rollback", "default", server=server)
    result = mirror(server, target)
    assert (result["root"], result["version"], result["channel"]) == (history(server)[0]["root"], 2, "stable")
    assert not mirror(server, target)["moved"]
    publish(server, tmp_path, "fixed", "canary")
    mirror(server, target, "canary")
    assert (tags(target), patches(target)) == ({"stable": 2, "canary": 3}, 2)
    promote(server, tmp_path)
    result = mirror(server, target)
    assert (result["version"], result["moved"], result["entries_changed"]) == (3, True, 0)


def test_the_candidate_of_a_release_in_batches_stays_at_the_source(server, target, tmp_path):
    publish(server, tmp_path, "good")
    with BackgroundCommand(tmp_path, "deploy", "default", tmp_path / "app", server=server) as machine:
        machine.wait_until(lambda: run_json("rollout", "status", server=server)["machines"], "a report")
        words = ["publish", release(tmp_path, "candidate"), "default", "--batch=1", "--bake=1h"]
        with BackgroundCommand(tmp_path, *words, server=server):
            await_live(machine, tmp_path / "app", "candidate")
            mirror(server, target)
    assert [each["root"] for each in history(target)] == [history(server)[0]["root"]]


@pytest.mark.parametrize("delta", ["auto", "never"])
def test_a_version_that_is_withdrawn_during_its_copy_never_reaches_the_channel(server, target, tmp_path, delta):
    publish(server, tmp_path, "good")
    mirror(server, target)
    publish(server, tmp_path, "bad", added=200_000)
    hold = Hold(100_000)
    with Proxy(target.address, hold) as proxy:
        words = mirror_command(server, proxy, *AT, "--delta", delta, "--chunk-max=16KiB")
        with BackgroundCommand(tmp_path, *words) as running:
            hold.wait()
            run("rollback", "default", server=server)
            hold.resume()
            assert running.process.wait(90) == 0, running.stderr.read_text()
    assert moves(target) == [1]
    publish(server, tmp_path, "fixed")
    assert mirror(server, target)["root"] == history(server)[-1]["root"]


def test_after_a_kill_between_copy_and_move_the_next_run_only_moves(server, target, tmp_path):
    publish(server, tmp_path, "one")
    mirror(server, target)
    publish(server, tmp_path, "two")
    index = observe(server)["applied"]
    # The target reports `channel_pending` (field 14) with the source's present index only after the copy.
    hold = Hold(at=bytes([0x08, index, 14 << 3, 1]), replies=True)
    with Proxy(target.address, hold) as proxy, BackgroundCommand(tmp_path, *mirror_command(server, proxy, *AT)):
        hold.wait()
    assert (len(history(target)), tags(target)) == (2, {"stable": 1})
    assert mirror(server, target)["entries_changed"] == 0
    assert tags(target) == {"stable": 2}


def test_a_following_mirror_owns_the_channel_and_outlasts_its_removal(server, target, tmp_path):
    for name in ("one", "two"):
        publish(server, tmp_path, name)
        mirror(server, target)
    with FollowingMirror(tmp_path, server, target, *AT) as running:
        run("rollback", "default", "--no-wait", server=target)
        wait_until(lambda: moves(target) == [1, 2, 1, 2], 60, "the mirror to move the channel again")
        run("version", "untag", "stable", "--yes", server=server)
        wait_until(lambda: "was removed" in running.errors.read_text(), 60, "a warning")
        assert tags(target) == {"stable": 2}
        run("version", "tag", "v1", "stable", server=server)
        wait_until(lambda: tags(target) == {"stable": 1}, 60, "the channel to return")
        publish(server, tmp_path, "three", "canary")
        mirror(server, target, "canary")
        code, messages = running.ending()
        assert code == 5 and "one mirror at a time" in messages


def test_refusals_leave_the_target_writable(server, target, tmp_path):
    def refusal(code, *flags):
        return run(*mirror_command(server, target, *flags), codes=(code,)).stderr

    assert "takes a channel" in refusal(64, "--atomic", "--at=v1")
    assert "give --at once" in refusal(64, *AT, "--at=canary")
    own = write_tree(tmp_path / "own", {"a": b"1", "b": b"2"})
    run("push", own, server=target)
    run("push", release(tmp_path, "one"), server=server)
    assert "has no channels" in refusal(5, *AT)
    publish(server, tmp_path, "one", "canary")
    assert "has no tag stable" in refusal(1, *AT)
    assert "--accept-loss" in refusal(5, "--atomic", "--at=canary")
    run("push", write_tree(own, {"a": b"3", "b": b"2"}), server=target)


def test_a_restarted_mirror_counts_deletions_from_the_channel_and_not_from_the_newest_version(server, target, tmp_path):
    for count in (2, 30):
        run("publish", write_tree(tmp_path / "source", {f"{n}": b"x" for n in range(count)}), "default", server=server)
        mirror(server, target)
    run("rollback", "default", server=server)
    mirror(server, target)
    with FollowingMirror(tmp_path, server, target, *AT, "--stop-on-mass-deletion") as running:
        assert running.rounds[0]["version"] == 1
        for number in (2, 1):
            run("rollback", "default", f"--to=v{number}", server=server)
            wait_until(lambda number=number: tags(target) == {"stable": number}, 60, f"the move to v{number}")


def test_keys_follow_a_rollback_on_a_new_leader_and_a_plain_mirror_continues(server, group, tmp_path):
    def push(value, *flags):
        run("push", "-", "--atomic", *flags, stdin=f'{{"key":"a","value":"{value}"}}\n', server=server)

    push(1, "--tag=stable")
    with FollowingMirror(tmp_path, server, group, *AT):
        push(2)
        run("version", "tag", "v2", "stable", "--move", server=server)
        wait_until(lambda: tags(group) == {"stable": 2}, 60, "the release")
        group.leader().kill()
        push(3)
        run("rollback", "default", server=server)
        wait_until(lambda: tags(group) == {"stable": 1}, 60, "the rollback")
    run(*mirror_command(server, group, "--at=@newest"))
    assert (run("get", "a", "--at=@newest", server=group).stdout, tags(group)) == ("3", {"stable": 1})


def test_a_deploy_token_reads_the_source_and_a_publish_token_writes_the_target(tmp_path):
    with InitializedServer(tmp_path / "east") as east, InitializedServer(tmp_path / "west") as west:
        east.operate("publish", release(tmp_path, "one"), "app")
        tokens = {
            "east": east.invite("app"),
            "reader": west.invite("app"),
            "publisher": west.invite("app", "--publish"),
        }
        files = {name: each["token"].encode() for name, each in tokens.items()}
        files["config"] = "".join(f"[{name}]\ntoken = {name}\n" for name in tokens).encode()
        write_tree(tmp_path / "config/streamdiff", files)
        words = ["mirror", "--keyspace=app", *AT, "--from-remote=east", "--to-remote"]
        assert "role operator" in command(*words, "reader", code=5, XDG_CONFIG_HOME=tmp_path / "config").stderr
        assert "now names v1" in command(*words, "publisher", XDG_CONFIG_HOME=tmp_path / "config").stdout
