"""`mirror NAME` copies all of NAME."""

import pytest

from atomic_pushes import tree
from mirrors import FollowingMirror, mirror_command
from streamdiff_tools import Server, run, run_json, wait_until

APP = "--keyspace=app"


@pytest.fixture
def west(tmp_path):
    with Server(tmp_path / "west") as running:
        yield running


@pytest.fixture
def publish(tmp_path):
    def publish(site, text, channel="stable", code=0):
        source = tree(tmp_path / "source", {"page": text.encode()})
        return run("publish", source, f"app:{channel}", "--message", f"ship {text}", server=site, codes=(code,))

    return publish


def channels(site):
    """The message of each channel's version."""
    versions = run_json("version", "log", APP, server=site)["versions"]
    return {tag: each["message"] for each in versions for tag in each["tags"] if "+" not in tag}


def mirror(source, target, *flags, code=0):
    return run(*mirror_command(source, target, "app", *flags), codes=(code,))


def detach(site):
    run("mirror", "--detach", "app", "--to", site.address)


def test_one_process_follows_releases_rollbacks_and_removals(server, west, publish, tmp_path):
    def await_channels(**expected):
        wanted = {channel: f"ship {text}" for channel, text in expected.items()}
        wait_until(lambda: channels(west) == wanted, 60, f"the channels {expected}", pause=0.2)

    publish(server, "one")
    publish(server, "two", "canary")
    with FollowingMirror(tmp_path, server, west, "app") as running:
        await_channels(stable="one", canary="two")
        publish(server, "bad", "canary")
        publish(server, "draft", "preview")
        await_channels(stable="one", canary="bad", preview="draft")
        run("version", "tag", "v1", "own", APP, server=west)
        run("rollback", "app:canary", "--message", "it crashes", server=server)
        run("version", "untag", "app", "preview", server=server)
        await_channels(stable="one", canary="two", own="one")
        run("version", "untag", "app", "stable", "--yes", server=server)
        publish(server, "three", "canary")
        await_channels(stable="one", canary="three", own="one")
        assert running.process.poll() is None and "was removed" in running.errors.read_text()
    moves = run_json("version", "moves", "canary", APP, server=west)["moves"]
    assert [each["message"] for each in moves] == ["ship three", "it crashes", "ship bad", "ship two"]


def test_the_standby_refuses_what_the_source_has_withdrawn_before_any_round(server, west, publish):
    for text in ("good", "bad"):
        publish(server, text)
    run("rollback", "app", server=server)
    publish(server, "next", "canary")
    result = run_json(*mirror_command(server, west, "app"))
    assert (result["channel"], [each["channel"] for each in result["other_channels"]]) == ("stable", ["canary"])
    detach(west)
    assert "--allow withdrawn" in publish(west, "bad", code=5).stderr


def test_a_channel_of_the_target_is_not_overwritten_and_holds_back_no_other(server, west, publish):
    for site in (server, west):
        publish(site, "one")
    publish(west, "ours", "canary")
    publish(server, "theirs", "canary")
    publish(server, "draft", "preview")
    assert "has moved channel canary" in mirror(server, west, code=5).stderr
    assert channels(west) == {"stable": "ship one", "canary": "ship ours", "preview": "ship draft"}
    mirror(server, west, "--accept-loss")
    assert channels(west) == channels(server)


def test_a_preview_that_the_mirror_has_removed_may_return_after_a_failover(server, west, publish):
    publish(server, "one")
    publish(server, "draft", "preview")
    mirror(server, west)
    run("version", "untag", "app", "preview", server=server)
    assert "removed channel preview" in mirror(server, west).stderr
    detach(west)
    publish(server, "again", "preview")
    mirror(server, west)
    assert channels(west) == channels(server)


def test_an_accepted_loss_withdraws_what_it_discards(server, west, publish):
    publish(server, "good")
    mirror(server, west)
    detach(west)
    for text in ("own one", "own two"):
        publish(west, text)
    publish(server, "next")
    mirror(server, west, "--accept-loss")
    detach(west)
    publish(west, "own one", code=5)
    run("rollback", "app", server=west)
    assert run("get", "page", APP, server=west).stdout == "good"


def test_without_stable_the_target_has_the_same_newest_version(server, west, publish, tmp_path):
    publish(server, "tagged", "prod")
    run("push", tree(tmp_path / "source", {"page": b"newest"}), APP, server=server)
    mirror(server, west)
    assert (channels(west), run("get", "page", APP, server=west).stdout) == ({"prod": "ship tagged"}, "newest")


def test_keys_stay_writable_on_both_sides(server, west):
    run("put", "key", "1", APP, server=server)
    assert "`mirror NAME`" in run(*mirror_command(server, west, "app:stable"), codes=(5,)).stderr
    mirror(server, west)
    assert run("get", "key", APP, server=west).stdout == "1"
    detach(west)
    for site in (server, west):
        run("put", "key", "2", APP, server=site)


def test_a_following_mirror_takes_up_the_channels_at_the_first_release(server, west, publish, tmp_path):
    run("push", tree(tmp_path / "source", {"page": b"plain"}), APP, server=server)
    with FollowingMirror(tmp_path, server, west, APP) as running:
        publish(server, "one")
        wait_until(lambda: running.rounds[-1]["channel"] == "stable", 60, "the channel")
    assert run("get", "page", "--in=app:stable", server=west).stdout == "one"
