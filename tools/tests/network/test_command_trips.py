"""The round trips of a small update with TLS. The relay does not count the TCP handshake."""

import json
from types import SimpleNamespace

import pytest

from certificates import Authority
from file_trees import read_tree
from lock_step import LockStep, run_in_lock_step
from small_update import write_release
from streamdiff_tools import Server, run


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A server with release 0 as its stable version, and a machine that has deployed it."""
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")
    authority = Authority(tmp_path / "certificates")
    with Server(tmp_path / "data", *authority.node().flags) as server:
        tls = authority.client("builder").flags
        site = SimpleNamespace(server=server, releases=[write_release(tmp_path, number) for number in range(3)])
        site.push = ("push", "--atomic", *tls)
        site.deploy = ("deploy", "default", tmp_path / "machine", "--name=web", "--json", *tls)
        site.current = tmp_path / "machine/current"
        site.run = lambda *words: run(*words, *tls, server=server)
        site.run("publish", site.releases[0], "default")
        run(*site.deploy, "--once", server=server)
        yield site


def test_single_commands_ask_once(site):
    def push(*arguments):
        return run_in_lock_step(*site.push, *arguments, server=site.server).round_trips

    def deploy(version, *flags):
        """Counts up to the switch, because the command waits only a moment for the answer to its report."""
        site.run("version", "tag", version, "stable", "--move")
        before = site.current.readlink()
        with LockStep(*site.deploy, "--once", *flags, server=site.server) as link:
            trips = link.run(until=lambda: site.current.readlink() != before)
            link.run()
            assert link.command.returncode == 0, link.output
        return trips

    # The handshake, the hello with the first frontier, the entries, their keys, and the changes. Whether deltas add
    # their signatures depends on the speed of the relay.
    assert push(site.releases[1], "--delta=never") == 5
    # The handshake, the tag, the patch, and the tag again.
    assert deploy("v2") == 4
    assert push(site.releases[2], "--base", site.releases[1]) == 3
    assert deploy("v3", "--exclude=*.log") == 4
    assert read_tree(site.current) == read_tree(site.releases[2])


def test_a_follower_switches_after_the_notice_the_patch_and_the_confirmation(site):
    with LockStep(*site.deploy, server=site.server) as follower:
        follower.run(until=lambda: follower.output[0] and follower.is_quiet)
        before = site.current.readlink()
        site.run("publish", site.releases[1], "default", "--base", site.releases[0], "--no-wait")
        assert follower.run(until=lambda: site.current.readlink() != before) == 3
        follower.run(until=lambda: follower.output[0].count("\n") == 2)
        assert json.loads(follower.output[0].splitlines()[1])["patches"] == 1
    assert read_tree(site.current) == read_tree(site.releases[1])


def test_a_follower_does_not_switch_to_a_notice_that_is_out_of_date(site):
    with LockStep(*site.deploy, server=site.server) as follower:
        follower.run(until=lambda: follower.output[0] and follower.is_quiet)
        before = site.current.readlink()
        site.run("publish", site.releases[1], "default", "--no-wait")
        follower.run(until=lambda: (site.current.parent / "trees/.next").exists())
        site.run("rollback", "default", "--no-wait")
        follower.run(until=lambda: "v2 is not deployed" in follower.output[1])
        assert site.current.readlink() == before
