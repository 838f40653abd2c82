"""A change of versions whose reply is lost reports its own outcome, and undoes nothing that others did since."""

import signal

import grpc
import pytest

from atomic_pushes import abandon_push, history, release, tree
from background_command import BackgroundCommand
from proxy_faults import Hold
from streamdiff_tools import freeze, run, run_json
from tcp_proxy import Proxy
from test_versions import proxy, publish, publish_releases


def losing_first_reply(server, meanwhile, *command, codes=(0,), verb="version"):
    """Runs a command whose first reply is lost after the server has applied it, and `meanwhile` has run."""
    lost = []

    def lose(method, context):
        if not lost and not method.endswith(("/Log", "/Status")):
            lost.append(meanwhile())
            context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    with proxy(server, after=lose) as address:
        done = run(verb, *command, server=address, codes=codes)
    assert lost
    return done


def tags(server):
    return {tag: each["version"] for each in history(server) for tag in each["tags"]}


@pytest.mark.parametrize("has_condition", [False, True])
def test_a_push_whose_version_is_forgotten_is_not_published_again(server, tmp_path, has_condition):
    sources = [tree(tmp_path / name, release(name, 1)) for name in "abc"]
    first = publish(server, sources[0])
    run("version", "keep", "1", server=server)
    root = run_json("push", sources[1], "--keyspace", "other", server=server)["root"]
    hold = Hold(at=bytes.fromhex(root), replies=True)
    flags = ["--if-root", first] if has_condition else []
    with (
        Proxy(server.address, hold) as link,
        BackgroundCommand(tmp_path, "push", sources[1], *flags, server=link) as push,
    ):
        hold.wait()
        assert [each["root"] for each in history(server)] == [root]
        newer = publish(server, sources[2])
        hold.cut()
        assert push.process.wait(90) == 4
        assert "was published, but the reply was lost" in push.stderr.read_text()
    assert [each["root"] for each in history(server)] == [newer]


def test_an_interrupted_push_still_publishes_after_another(server, tmp_path):
    publish(server, tree(tmp_path / "first", release("first", 1)))
    run("version", "keep", "1", server=server)
    hold = Hold(at=release("own", 1)["file-000"][:64])
    source = tree(tmp_path / "own", release("own", 1))
    with Proxy(server.address, hold) as link, BackgroundCommand(tmp_path, "push", source, server=link) as push:
        hold.wait()
        freeze(push.process.pid)
        hold.cut()
        publish(server, tree(tmp_path / "other", release("other", 1)))
        push.process.send_signal(signal.SIGCONT)
        assert push.process.wait(90) == 0
    assert [each["version"] for each in history(server)] == [3]


def test_a_revert_whose_version_is_forgotten_is_not_repeated(server, tmp_path):
    roots = publish_releases(server, tmp_path)
    run("version", "keep", "1", server=server)
    done = losing_first_reply(server, lambda: publish(server, tmp_path / "v2"), "revert", "first", codes=(4,))
    assert "was not repeated" in done.stderr
    assert [(each["version"], each["root"]) for each in history(server)] == [(1, roots[0]), (5, roots[1])]


def test_tags_and_retention_keep_what_others_did_meanwhile(server, tmp_path):
    publish_releases(server, tmp_path)

    def version(*command):
        return lambda: run("version", *command, server=server)

    losing_first_reply(server, lambda: None, "tag", "v2", "stable")
    losing_first_reply(server, lambda: None, "untag", "stable", "--yes")
    losing_first_reply(server, lambda: None, "keep", "5")
    losing_first_reply(server, version("untag", "stable", "--yes"), "tag", "v2", "stable", codes=(4,))
    losing_first_reply(server, version("tag", "v3", "first"), "untag", "first", codes=(4,))
    losing_first_reply(server, version("keep", "20"), "keep", "4", codes=(4,))
    assert tags(server) == {"first": 3} and run_json("version", "log", server=server)["keep"] == 20


def test_a_discard_spares_the_draft_of_a_later_push(server, tmp_path):
    publish_releases(server, tmp_path)

    def abandon(name):
        abandon_push(server, tree(tmp_path / name, release(name)), "--delete-anyway")

    abandon("old")
    losing_first_reply(server, lambda: abandon("new"), "discard")
    assert run_json("version", "log", server=server)["draft"]


def test_a_repeated_deletion_of_a_snapshot_does_not_claim_that_there_was_none(server):
    run("put", "key", "value", server=server)
    index = run_json("snapshot", "create", server=server)["index"]
    lost = []

    def lose(method, context):
        if method.endswith("/Delete") and not lost:
            lost.append(method)
            context.abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    with proxy(server, after=lose) as address:
        assert "may have removed it" in run("snapshot", "delete", index, server=address, codes=(4,)).stderr
