"""Follower reads, routing by zone, draining, and leadership that leaves a degraded zone."""

import itertools
import os
import signal

import grpc
import pytest

from group_client import GroupClient
from lab import why_not
from streamdiff_tools import freeze, run, run_json, wait_until
from zoned_group import ZonedGroup, behind_link

# A loaded machine must not cause a weight of 0.
STEADY = ["--degraded-latency", "60s", "--degraded-loss", "100%"]


@pytest.fixture
def zoned(tmp_path):
    with ZonedGroup(tmp_path, STEADY) as group:
        group.lead_from(1)
        run("put", "k", "v", server=group)
        group.wait_until_healthy()
        yield group


def test_a_follower_reads_the_latest_write_or_nothing(zoned, modules):
    leader, follower, other = zoned.replicas
    writer = GroupClient([leader], modules)
    reader = GroupClient([follower], modules, redirects=False)
    for number in range(50):
        freeze(follower.pid)
        writer.put(b"k", b"%d" % number, timeout=30)
        os.kill(follower.pid, signal.SIGCONT)
        assert reader.get(b"k", timeout=30).value == b"%d" % number
    assert zoned.counters("follower_reads")[1] > 25

    leader.kill()
    other.kill()
    with pytest.raises(grpc.RpcError) as caught:
        reader.get(b"k", timeout=30)
    assert caught.value.code() == grpc.StatusCode.UNAVAILABLE


def test_clients_prefer_their_zone_and_pulls_spread(zoned, tmp_path, monkeypatch):
    leader = zoned.replicas[0]
    copies = (tmp_path / f"copy-{number}.ndjson" for number in itertools.count())
    wait_until(lambda: zoned.readers("get", "k", "--zone", "c", via=leader) == {3}, 60, "a get in zone c")
    wait_until(lambda: zoned.readers("pull", next(copies), "--zone", "b", via=leader) == {2}, 60, "a pull in zone b")
    run("verify", tmp_path / "copy-0.ndjson", "--zone", "c", server=leader)
    assert zoned.readers("get", "k", "--zone", "elsewhere", via=leader) == {1}

    def all_have_served():
        run("pull", next(copies), server=zoned)
        return all(zoned.counters("requests_ok_pull"))

    wait_until(all_have_served, 60, "a pull from every member")
    monkeypatch.setenv("STREAMDIFF_ZONE", "c")
    wait_until(lambda: zoned.readers("scan", via=leader) == {3}, 60, "a scan in zone c")
    zoned.replicas[2].kill()
    assert run("get", "k", server=leader).stdout == "v"
    wait_until(lambda: zoned.members()[2]["weight"] == 0, 60, "weight 0 for a dead member")


def test_a_drained_zone_neither_leads_nor_serves_reads(zoned):
    first = zoned.replicas[0]
    for command in ("drain", "undrain"):
        assert "the zones are a, b, c" in run("member", command, "--zone", "x", server=zoned, codes=(5,)).stderr
    members = run_json("member", "drain", "--zone", "a", server=zoned)["members"]
    assert [(member["zone"], member["drained"]) for member in members] == [("a", True), ("b", False), ("c", False)]
    assert members[0]["state"] == "follower"
    assert [row["drained"] for row in zoned.status(zoned.leader())["weights"]] == [True, False, False]
    assert "undrain it first" in run("transfer-leader", 1, server=zoned, codes=(5,)).stderr

    first.stop()
    zoned.rejoin(first)
    wait_until(lambda: 1 not in zoned.readers("get", "k", via=first), 60, "reads to leave the zone")
    assert "would lose the quorum" in run("member", "drain", "--zone", "b", server=zoned).stderr
    assert "left to lead" in run("member", "drain", "--zone", "c", server=zoned, codes=(5,)).stderr

    run("member", "undrain", "--zone", "a", server=zoned)
    wait_until(lambda: zoned.readers("get", "k", via=first) == {1}, 60, "reads to return")
    # A transfer that outlasts its time limit on a loaded machine reports no times.
    times = next(filter(None, (run_json("transfer-leader", node, server=zoned)["times"] for node in (1, 3, 1))))
    assert [times[f"{phase}_budget_ms"] for phase in ("freeze", "align", "switch")] == [200, 800, 100]
    assert times["switch_ms"] > 0


def test_leadership_and_reads_leave_a_slow_zone(tmp_path):
    if reason := why_not():
        pytest.skip(reason)
    with behind_link(tmp_path, STEADY, election="2s") as (group, lab):
        slow = group.replicas[0]
        run("put", "k", "v", server=group)
        lab.set("--rtt", "200ms")
        wait_until(lambda: 0.1 <= (group.members()[0]["weight"] or 0) <= 0.8, 60, "a lower weight")
        run("tune", "degraded-latency=150ms", "--insecure", server=slow)
        wait_until(lambda: group.observe(group.replicas[1])["leader"] > 1, 60, "another leader")
        wait_until(lambda: "this member is degraded" in slow.log_text(), 60, "the reason in the log")
        wait_until(lambda: 1 not in group.readers("get", "k", via=slow), 60, "reads to leave the zone")


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (["get", "k", "--zone", "a b"], "1 to 63"),
        (["get", "k", "--zone", "z" * 64], "1 to 63"),
        (["member", "drain"], "name the zone"),
        (["serve", "--data-dir", "/dev/null", "--degraded-loss", "200%"], "0% to 100%"),
    ],
)
def test_bad_flags_are_usage_errors(command, message, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_ZONE", "a")
    assert message in run(*command, codes=(64,)).stderr
