"""The group bars the key of a member that it has removed, or has lost at a forced start."""

import subprocess

import pytest

from background_command import BackgroundCommand
from certificates import Authority
from initialized_server import command
from replica_group import Group, refused
from retries import eventually
from streamdiff_tools import free_port, wait_until
from token_group import copy_setup, key_flags, key_reads
from two_sites import TwoSites


def await_bar(server, setup):
    wait_until(lambda: not key_reads(server, setup), 60, f"the bar on the key of {setup.name}")


def reads_metrics(port, setup):
    files = ["--cacert", setup / "ca.crt", "--cert", setup / "node.crt", "--key", setup / "node.key"]
    return (
        subprocess.run(["curl", "-fs", *files, f"https://127.0.0.1:{port}/metrics"], capture_output=True).returncode
        == 0
    )


def test_a_removed_key_is_barred_until_its_host_is_added_again(tmp_path):
    with TwoSites(tmp_path) as sites:
        (first,) = sites.east
        leaving = sites.add(sites.west, "--learner")
        sites.await_agreement()
        stolen = copy_setup(leaving, tmp_path / "stolen")
        leaving.kill()
        # The leader restarts, and so knows the key only from its disk.
        http = free_port()
        first.stop()
        first.arguments += (f"--http=127.0.0.1:{http}",)
        first.start()
        assert reads_metrics(http, stolen)
        with BackgroundCommand(tmp_path, "watch", "--json", *key_flags(stolen), server=first) as watch:
            watch.wait_until(lambda: sites.operate("put", "key", "value") and watch.lines(), "a change", pause=0.2)
            assert sites.operate("member", "remove", leaving.node).stderr == ""
            assert watch.process.wait(60) == 5 and "is barred" in watch.stderr.read_text()
        assert not key_reads(first, stolen) and not reads_metrics(http, stolen)
        first.kill()
        first.start()
        await_bar(first, stolen)

        refused(leaving, "was removed")
        leaving.empty()
        sites.operate("snapshot", "export", tmp_path / "backup.sdx")
        (leaving.setup / "ca.key").unlink()
        restore = command("init", "--restore", tmp_path / "backup.sdx", "--setup", leaving.setup, code=5)
        assert "has barred or revoked this host's key" in restore.stderr

        leaving.start()
        sites.operate("member", "add", f"{leaving.node}={leaving.public}", "--promote")
        sites.operate("put", "key", "needs both members")
        wait_until(lambda: key_reads(first, stolen), 60, "the end of the bar")


def test_a_survivor_bars_the_lost_members_and_still_fences_them(tmp_path):
    with TwoSites(tmp_path) as sites:
        (east,) = sites.east
        west = sites.add(sites.west, "--learner")
        sites.await_agreement()
        lost = copy_setup(east, tmp_path / "lost")
        east.kill()
        west.force()
        await_bar(west, lost)
        east.start()
        wait_until(lambda: "is superseded" in east.log_text(), 60, "the fence")

        west.stop()
        successor = west.group()
        west.start()
        east.force(successor)
        wait_until(lambda: "is fenced" in west.log_text(), 60, "the fence by a barred key")
        await_bar(east, west.setup)

        former = copy_setup(west, tmp_path / "former")
        west.empty()
        sites.invite(west, east)
        assert sites.roles() == {east.node: "voter", west.node: "voter"}
        assert key_reads(east, west.setup) and not key_reads(east, former)
        await_bar(west, former)


@pytest.mark.exhaustive
def test_a_key_from_a_renewal_is_barred_when_the_leader_removes_itself(tmp_path):
    with TwoSites(tmp_path) as sites:
        (first,) = sites.east
        second = sites.add(sites.east)
        sites.await_agreement()
        original = copy_setup(first, tmp_path / "original")
        command("init", "--renew", "--setup", first.setup)
        saved = second.data_dir / "member-keys"
        wait_until(lambda: saved.stat().st_size == 3 * 32, 60, "the new key")
        sites.operate("member", "remove", first.node)
        await_bar(second, first.setup)
        await_bar(second, original)


@pytest.mark.exhaustive
def test_a_member_that_missed_the_end_of_a_bar_follows_the_new_leader(tmp_path):
    with TwoSites(tmp_path) as sites:
        returning = sites.add(sites.east)
        lagging = sites.add(sites.west, "--learner")
        sites.operate("member", "remove", returning.node)
        await_bar(lagging, returning.setup)
        lagging.stop()
        returning.empty()
        returning.start()
        sites.operate("member", "add", f"{returning.node}={returning.public}", "--promote")
        sites.operate("member", "demote", 1)
        lagging.start()
        wait_until(lambda: key_reads(lagging, returning.setup), 60, "the end of the bar")


@pytest.mark.exhaustive
def test_an_unknown_key_gets_a_command_that_revokes_it(tmp_path):
    with TwoSites(tmp_path) as sites:
        (first,) = sites.east
        leaving = sites.add(sites.west, "--learner")
        leaving.kill()
        first.stop()
        (first.data_dir / "member-keys").write_bytes(b"damaged")
        first.start()
        warning = sites.operate("member", "remove", leaving.node).stderr
        assert "cannot bar the key of member 2" in warning and key_reads(first, leaving.setup)
        command(*warning.split("`")[1].split()[1:], "--setup", first.setup)
        assert not key_reads(first, leaving.setup)


def test_a_shared_key_stays_valid(tmp_path):
    authority = Authority(tmp_path / "certs")
    authority.node()
    authority.client("admin", "operator")
    with Group(tmp_path, arguments=authority["node"].flags) as group:
        group.client_flags = authority["admin"].flags
        eventually("verify", "--group", server=group)
        leaving = group.followers()[0]
        assert "stays valid" in eventually("member", "remove", leaving.number, server=group).stderr
        eventually("put", "key", "needs both members", server=group)
        remaining = next(each for each in group.replicas if each is not leaving)
        eventually("get", "key", *authority["node"].flags, server=remaining)


@pytest.mark.parametrize("kind", ["export", "repository"])
def test_a_restore_keeps_the_bars(tmp_path, kind):
    with TwoSites(tmp_path) as sites:
        (first,) = sites.east
        leaving, staying = (sites.add(sites.west, "--learner") for _ in range(2))
        sites.await_agreement()
        leaving.kill()
        sites.operate("member", "remove", leaving.node)
        backup = tmp_path / "backup"
        if kind == "export":
            sites.operate("snapshot", "export", backup)
        else:
            command("repo", "init", backup)
            sites.operate("repo", "backup", backup, "--all")
        staying.kill()
        first.empty()
        command("init", "--restore", backup, "--setup", first.setup)
        first.start()
        assert not key_reads(first, leaving.setup) and key_reads(first, staying.setup)

        # The bar outlasts the growth into a group, until its host is added.
        for member in (staying, leaving):
            assert not key_reads(first, leaving.setup)
            member.empty()
            member.start()
            sites.operate("member", "add", f"{member.node}={member.public}")
        wait_until(lambda: key_reads(first, leaving.setup), 60, "the end of the bar")
