"""After a mistake around a failover, the command that the program prints leads back to one serving group."""

import contextlib
import json
import re
import shutil

import pytest

from initialized_server import command
from replica_group import Group
from retries import eventually
from streamdiff_tools import Failure, Server, free_port, observe, run, run_json, wait_until
from two_sites import KEYSPACE, TwoSites


@pytest.fixture
def sites(tmp_path):
    """One voter in the east, a learner in the west, and a machine that runs "one". Its token names only the east."""
    with TwoSites(tmp_path) as running:
        running.add_machines(1)
        running.add(running.west, "--learner")
        running.operator = running.token("--operator", "--name=later")
        running.publish("one")
        running.await_page("one")
        running.await_agreement()
        yield running


def printed_id(text):
    return re.search(r"`--force-new-group\s+(\w{32})`", text)[1]


def advised_id(sites, member, problem):
    """The id in the remedy of an alarm, which an operator without any saved state reads."""

    def remedies():
        words = ("health", "--json", "--timeout=60s", "--server", member.public)
        done = command(*words, code=None, STREAMDIFF_TOKEN=sites.operator, XDG_STATE_HOME=sites.work / "fresh")
        return [each["remedy"] for each in json.loads(done.stdout)["alarms"] if problem in each["problem"]]

    return printed_id(wait_until(remedies, 90, problem, pause=0.2)[0])


def ship(sites, page):
    sites.operate("status", "--wait")
    sites.publish(page, "--no-wait")
    sites.await_page(page)


def fail_back(sites, member):
    member.empty()
    member.start()
    sites.operate("member", "add", f"{member.node}={member.public}", "--promote")


def test_an_emptied_member_sends_a_token_that_it_does_not_know_on(sites, tmp_path):
    (east,), (west,) = sites.east, sites.west
    # This grant is in neither file, as on a host that has joined before it.
    before = (east.setup / "roles.conf").read_bytes()
    sites.operator = sites.token("--operator", "--name=newest")
    sites.await_agreement()
    east.kill()
    (east.setup / "roles.conf").write_bytes(before)
    refusal = sites.operate("member", "promote", west.node, code=4).stderr
    west.force(printed_id(refusal))
    east.empty()
    east.start()
    ship(sites, "two")
    assert "permission denied" not in sites.operate("status", "--server", east.public, code=4).stderr
    sites.operate("member", "add", f"{east.node}={east.public}", "--promote")
    sites.operate("member", "demote", west.node)
    ship(sites, "three")


def test_machines_return_to_a_group_whose_successor_was_stopped(sites):
    (east,), (west,) = sites.east, sites.west
    east.kill()
    west.force()
    ship(sites, "hotfix")
    west.stop()
    east.start()
    group = advised_id(sites, east, "clients refuse group")
    assert printed_id(sites.operate("health", "--timeout=60s", code=1).stdout) == group
    fresh = {"STREAMDIFF_TOKEN": sites.operator, "XDG_STATE_HOME": sites.work / "fresh"}
    wait_until(lambda: group in command("health", KEYSPACE, code=None, **fresh).stderr, 120, "the silent machine")
    east.force(group)
    ship(sites, "home")
    sites.operate("health", "--timeout=60s")


def test_a_successor_that_the_former_group_has_removed_is_forced_again(sites):
    (east,), (west,) = sites.east, sites.west
    east.stop()
    former = east.group()
    west.force()
    ship(sites, "hotfix")
    west.stop()
    east.start()
    unaware = {"STREAMDIFF_TOKEN": sites.operator, "XDG_STATE_HOME": sites.work / "unaware"}
    command("member", "remove", west.node, "--server", east.public, **unaware)

    # The flag of the failover has stayed in the unit file, and must not undo anything.
    for _ in range(2):
        west.force(former)
        wait_until(lambda: "is fenced" in west.log_text(), 60, "the fence")
        group = advised_id(sites, west, "is fenced")
    east.stop()
    west.force(group)
    sites.operate("status", "--wait")
    assert sites.operate("get", "index.html", "--in", KEYSPACE).stdout == "hotfix"
    fail_back(sites, east)
    ship(sites, "later")


def test_a_survivor_is_not_forced_beside_a_member_with_a_newer_log(tmp_path):
    with Group(tmp_path, 4) as group:
        stale, newer, *lost = group.replicas
        eventually("put", "key", "old", server=group)
        group.agreed()
        stale.stop()
        eventually("put", "key", "new", server=group)
        for member in lost:
            member.kill()
        force = ("--force-new-group", run_json("check", "--data-dir", stale.data_dir)["group"])
        # The others have two seconds to answer, which a busy machine may exceed. So each attempt takes a copy.
        copies = (shutil.copytree(stale.data_dir, tmp_path / f"copy-{number}") for number in range(100))

        def is_refused():
            copy = Server(next(copies), *force, "--advertise", stale.address)
            with contextlib.suppress(Failure):
                copy.start().kill()
            return f"member {newer.number} at {newer.address} has a newer log" in copy.log_text()

        wait_until(is_refused, 120, "the refusal")
        newer.stop()
        stale.arguments = (*stale.arguments, *force)
        assert eventually("get", "key", server=stale.start()).stdout == "old"


def test_a_failover_on_a_clone_leaves_the_original_usable(group, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "laptop"))
    eventually("put", "key", "live", server=group)
    group.agreed()
    original = group.replicas[2]
    original.stop()
    directory = shutil.copytree(original.data_dir, tmp_path / "clone")
    original.start()

    ports = {member.number: free_port() for member in group.replicas}
    peers = ",".join(f"{number}=127.0.0.1:{port}" for number, port in ports.items())
    clone = Server(directory, "--readdress", "--peers", peers)
    clone.port = ports[original.number]
    with clone:
        clone.stop()
        clone.arguments = ("--force-new-group", run_json("check", "--data-dir", directory)["group"])
        eventually("put", "key", "rehearsal", server=clone.start())
        assert observe(clone)["counters"]["group_generation"] == 1
    assert list(tmp_path.glob("laptop/streamdiff/addresses/*.groups"))
    eventually("put", "key", "later", server=group)
    assert run("get", "key", server=group).stdout == "later"


def test_health_teaches_a_token_the_members_that_it_lists(tmp_path):
    with TwoSites(tmp_path) as sites:
        first = sites.token("--operator", "--name=first")
        sites.add(sites.west, "--learner")
        sites.await_agreement()
        (east,), (west,) = sites.east, sites.west
        laptop = {"STREAMDIFF_TOKEN": first, "XDG_STATE_HOME": tmp_path / "laptop"}
        assert west.public in command("health", code=None, **laptop).stdout
        east.kill()
        west.force()
        east.empty()
        east.start()
        refusal = command("health", code=4, **laptop | {"XDG_STATE_HOME": tmp_path / "other"}).stderr
        assert "add `--server` with the address of a member" in refusal
        command("member", "add", f"{east.node}={east.public}", "--promote", **laptop)
        assert sites.roles() == {east.node: "voter", west.node: "voter"}
