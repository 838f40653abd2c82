"""Tags that move, and the machines that follow them."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from atomic_pushes import history, tree
from background_command import BackgroundCommand
from broken_disk_shim import use_small_disks
from channels import TagFollower, publish, publish_to, release, tags
from deployed_machine import Machine
from file_trees import read_tree
from lagging_member import SmallChurn
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, run, run_json, wait_until
from test_version_retries import losing_first_reply


def move(server, target, tag="stable", *flags, codes=(0,)):
    return run("version", "tag", target, tag, "--move", *flags, server=server, codes=codes)


def roll_back(server, codes=(0,)):
    return run("rollback", "default", "--no-wait", server=server, codes=codes)


def moves(server, tag="stable"):
    return [(each["from"], each["to"]) for each in run_json("version", "moves", tag, server=server)["moves"]]


def test_a_follower_goes_forward_and_back_with_patches(server, tmp_path):
    publish(server, tmp_path, 1)
    run("version", "keep", "1", server=server)
    with TagFollower(tmp_path / "site", "stable", "--delta", "always", "--keep=1", server=server) as follower:
        follower.wait_for_message("waiting for channel stable")
        run("version", "tag", "v1", "stable", server=server)
        follower.wait_for(1)
        publish_to("canary", server, tmp_path, 2)
        publish_to("canary", server, tmp_path, 3)
        assert "from v1 to v3" in move(server, "canary", "stable", "--if-version", "v1", "--message", "<b>\x1b").stdout
        follower.wait_for(3)
        publish(server, tmp_path, 4)
        assert "back from v3 to v1" in roll_back(server).stdout
        follower.wait_for(1)
        follower.wait_until(lambda: len(follower.lines()) == 3, "the result")
        assert [(each["version"], each["patches"]) for each in follower.lines()] == [(1, 0), (3, 1), (1, 1)]
        assert "already rolled back" in roll_back(server, codes=(5,)).stderr
        assert moves(server) == [(3, 1), (1, 3)]
        assert "\x1b" not in run("version", "moves", "stable", server=server).stdout

        run("version", "untag", "stable", "--yes", server=server)
        follower.wait_for_message("waiting for channel stable", 2)
        assert [(each["version"], each["former_tags"]) for each in history(server)] == [
            (2, ["canary"]),
            (3, []),
            (4, []),
        ]
        assert read_tree(tmp_path / "site/current") == release(1)
        move(server, "v4", "stable", "--if-version", "none")
        follower.wait_for(4)
        assert follower.activated() == [1, 3, 1, 4]
        run("drop", "default", "--yes", server=server)
        follower.wait_for_message("waiting for channel stable", 3)
        assert read_tree(tmp_path / "site/current") == release(4)


def test_an_ordinary_follower_undoes_local_edits_with_the_tagged_version(server, tmp_path):
    publish(server, tmp_path, 1, "--tag", "stable")
    publish(server, tmp_path, 2)
    with BackgroundCommand(
        tmp_path, "pull", tmp_path / "copy", "--follow", "--at", "stable", "--json", server=server
    ) as pull:
        pull.wait_until(pull.lines, "the first round")
        (tmp_path / "copy/number").write_text("edited")
        pull.wait_until(lambda: (tmp_path / "copy/number").read_text() == "1", "the repair")


def test_a_version_that_is_withdrawn_during_its_check_is_not_deployed(server, tmp_path):
    publish(server, tmp_path, 1, "--tag", "stable")
    started, proceed = tmp_path / "started", tmp_path / "proceed"
    check = f"[ $STREAMDIFF_VERSION = 1 ] || {{ touch {started}; until [ -e {proceed} ]; do sleep 0.05; done; }}"
    with TagFollower(tmp_path / "site", "stable", "--check", check, server=server) as follower:
        follower.wait_for(1)
        publish_to("stable", server, tmp_path, 2)
        follower.wait_until(started.exists, "the check")
        roll_back(server)
        follower.wait_for_message("a newer version waits")
        proceed.touch()
        follower.wait_until(lambda: len(follower.lines()) == 2, "the round after the rollback")
        assert follower.activated() == [1] and read_tree(tmp_path / "site/current") == release(1)


def test_a_follower_holds_at_a_server_that_was_put_back(tmp_path):
    with Server(tmp_path / "data") as server:
        publish(server, tmp_path, 1, "--tag", "stable")
        run("snapshot", "export", tmp_path / "old.sdx", server=server)
        publish_to("stable", server, tmp_path, 2)
        with TagFollower(tmp_path / "site", "stable", server=server) as follower:
            follower.wait_for(2)
            server.stop()
            server.data_dir = tmp_path / "restored"
            run("snapshot", "restore", tmp_path / "old.sdx", "--data-dir", server.data_dir, "--versions")
            server.start()
            assert tags(server) == {"stable": 1}
            follower.wait_for_message("does not continue the history")
            assert follower.activated() == [2] and read_tree(tmp_path / "site/current") == release(2)


def test_a_refused_move_leaves_the_tag(server, tmp_path):
    publish(server, tmp_path, 1, "--tag", "stable")
    publish(server, tmp_path, 2)
    assert "names v1 already" in move(server, "v1").stdout
    assert "has no version v9" in move(server, "v9", codes=(1,)).stderr
    assert "names v1, but the condition was v2" in move(server, "v2", "stable", "--if-version", "v2", codes=(5,)).stderr
    assert "no previous version" in roll_back(server, codes=(5,)).stderr
    assert "stable --move" in run("version", "tag", "v2", "stable", server=server, codes=(5,)).stderr
    empty = tree(tmp_path / "empty", {"other": b""})
    run("publish", empty, "default", server=server, codes=(5,))
    run("publish", tmp_path / "source", "default", "--dry-run", server=server)
    assert tags(server) == {"stable": 1}
    run("publish", tmp_path / "source", "default", server=server)
    assert tags(server) == {"stable": 2} and len(history(server)) == 2


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ("version tag v1 stable --if-version v1", 64, "need --move"),
        ("version tag v1 stable --move --if-version 1", 64, "such as v11"),
        ("version tag v1 stable --move --allow secrets", 64, "withdrawn"),
        ("pull copy --follow --at 12", 64, "a tag or @newest: only those can move"),
        ("pull copy --follow --at stable --keyspace typo", 1, "--wait-for-keyspace"),
    ],
)
def test_mistakes_are_explained(server, command, code, message, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert message in run(*command.split(), server=server, codes=(code,)).stderr


@pytest.mark.parametrize("place", ["server", "repository"])
def test_a_repeated_push_does_not_undo_a_rollback(server, tmp_path, place):
    machine = Machine(tmp_path, server if place == "server" else None)
    for number in (1, 2):
        machine.publish(number)
    machine.move(1)
    push = ("push", tmp_path / "source", *machine.place)
    for flags in (["--dry-run"], []):
        said = run(*push, "--tag=stable", *flags, server=machine.server, codes=(5,)).stderr
        assert "this content was withdrawn from stable" in said
    version = run_json(*push, "--tag=canary", server=machine.server)["version"]
    machine.move(version)
    run(*push, "--tag=stable", server=machine.server)


def test_a_move_whose_reply_is_lost_is_applied_once(server, tmp_path):
    for number in (1, 2, 3):
        publish_to("stable", server, tmp_path, number)
    command = ("tag", "v1", "stable", "--move", "--if-version", "v3")
    done = losing_first_reply(server, lambda: move(server, "v2", "stable", "--allow=withdrawn"), *command)
    assert "from v3 to v1" in done.stdout
    losing_first_reply(server, lambda: None, "default", "--no-wait", verb="rollback")
    assert moves(server)[:3] == [(2, 1), (1, 2), (3, 1)]

    def untag():
        run("version", "untag", "stable", "--yes", server=server)

    losing_first_reply(server, untag, "tag", "v3", "stable", "--move", "--allow=withdrawn", codes=(4,))
    assert tags(server) == {}


def test_one_of_eight_racing_moves_wins(group, tmp_path):
    for number in (1, 2, 3):
        publish(group, tmp_path, number)
    run("version", "tag", "v1", "stable", server=group)
    targets = [2, 3] * 4
    with ThreadPoolExecutor(8) as pool:
        done = pool.map(lambda to: move(group, f"v{to}", "stable", "--if-version", "v1", codes=(0, 5)), targets)
        (winner,) = [to for to, each in zip(targets, done, strict=True) if each.returncode == 0]
    assert moves(group) == [(1, winner)]


@pytest.mark.exhaustive
def test_a_follower_deploys_only_tagged_versions_under_kills_and_a_repair(tmp_path):
    group = Group(tmp_path, arguments=("--log-keep", "1MiB"))
    use_small_disks(tmp_path, *group.replicas)
    with group:
        group.agreed()
        publish(group, tmp_path, 1, "--tag", "stable")
        with TagFollower(tmp_path / "site", "stable", server=group) as follower:
            follower.wait_for(1)
            away = group.leader()
            away.kill()
            group.leader()
            for number in (2, 3, 4):
                publish(group, tmp_path, number)
            move(group, "v3")
            follower.wait_for(3)
            SmallChurn(tmp_path, random.Random(1))(group)
            group.rejoin(away)
            wait_until(
                lambda: (group.observe(away) or {}).get("counters", {}).get("copies_taken"), 90, "the repair", 0.2
            )
            group.agreed()
            eventually("transfer-leader", away.number, server=group)
            group.followers()[0].kill()
            publish(group, tmp_path, 5)
            roll_back(group)
            follower.wait_for(1)
            assert follower.activated() == [1, 3, 1]
        assert moves(away) == [(3, 1), (1, 3)]
