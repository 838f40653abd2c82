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
        site.push = ("push", "--atomic", "--tag=stable", "--move", *tls)
        site.pull = ("pull", tmp_path / "machine", "--atomic", "--at=stable", "--name=web", "--json", *tls)
        site.current = tmp_path / "machine/current"
        site.rollout = ("rollout", "wait", "--count=1", "--timeout=5s", *tls)
        run(*site.push, site.releases[0], server=server)
        run(*site.pull, server=server)
        yield site


def test_single_commands_ask_once(site):
    def trips(*arguments):
        return run_in_lock_step(*arguments, server=site.server).round_trips

    assert trips(*site.push, site.releases[1]) <= 6
    # The handshake, the tag, the patch, the tag again, and the report.
    assert trips(*site.pull) == 5
    run(*site.rollout, "v2", server=site.server)
    assert trips(*site.push, site.releases[2], "--base", site.releases[1]) == 3
    assert trips(*site.pull, "--exclude=*.log") == 5
    assert read_tree(site.current) == read_tree(site.releases[2])


@pytest.mark.main_rows("unattended")
@pytest.mark.parametrize("flags", [(), ("--unattended",)], ids=["attended", "unattended"])
def test_a_follower_switches_after_the_notice_the_patch_and_the_confirmation(site, flags):
    with LockStep(*site.pull, "--follow", *flags, server=site.server) as follower:
        follower.run(until=lambda: follower.output[0] and follower.is_quiet)
        before = site.current.readlink()
        run(*site.push, site.releases[1], "--base", site.releases[0], server=site.server)
        assert follower.run(until=lambda: site.current.readlink() != before) == 3
        follower.run(until=lambda: follower.output[0].count("\n") == 2)
        assert json.loads(follower.output[0].splitlines()[1])["patches"] == 1
    assert read_tree(site.current) == read_tree(site.releases[1])


def test_a_follower_does_not_switch_to_a_notice_that_is_out_of_date(site):
    with LockStep(*site.pull, "--follow", "--unattended", server=site.server) as follower:
        follower.run(until=lambda: follower.output[0] and follower.is_quiet)
        before = site.current.readlink()
        run(*site.push, site.releases[1], server=site.server)
        follower.run(until=lambda: (site.current.parent / "trees/.next").exists())
        run("version", "rollback", "stable", *site.push[-6:], server=site.server)
        follower.run(until=lambda: "v2 is not deployed" in follower.output[1])
        assert site.current.readlink() == before
