"""`streamdiff health`, and what `status` says about members that have failed."""

import json
import os
import re
import shutil
import time

import pytest

from certificates import Authority
from monitoring import HTTP_FLAGS, fetch, metrics
from replica_group import Group
from streamdiff_tools import Server, free_port, freeze, run, run_json, wait_until
from test_health import connect, others


def health_when(server, condition, *flags):
    """Polls until the report meets the condition. The exit code must agree with every report."""
    reports = []

    def is_met():
        done = run("health", "--json", *flags, server=server, codes=(0, 1))
        reports.append(json.loads(done.stdout))
        assert (done.returncode == 0) == reports[-1]["healthy"] == (reports[-1]["alarms"] == [])
        return condition(reports[-1])

    wait_until(is_met, 60, "the expected health", pause=0.2)
    return reports[-1]


def is_healthy(report):
    return report["healthy"]


def levels(report):
    return [member["health"] for member in report["members"]]


def only(replica, level):
    return [level if number == replica.number else "ok" for number in (1, 2, 3)]


def test_health_with_a_frozen_member_and_without_a_quorum(group):
    leader = group.leader()
    frozen, survivor = others(group, leader)
    report = health_when(survivor, is_healthy)
    version = run("--version").stdout.strip()
    assert [(each["address"], each["version"]) for each in report["members"]] == [
        (replica.address, version) for replica in group.replicas
    ]

    freeze(frozen.pid)
    assert run("health", "--timeout=1s", server=survivor, codes=None).returncode == 1
    report = health_when(group, lambda report: levels(report) == only(frozen, "warning"), "--timeout=1s")
    assert "did not answer within 1 s" in report["members"][frozen.number - 1]["error"]
    assert [f"member remove {frozen.number}" in alarm["remedy"] for alarm in report["alarms"]] == [True]

    frozen.kill()
    leader.kill()
    wait_until(lambda: len(group.status(survivor)["alarms"]) == 3, 60, "the lost quorum")
    printed = run("status", server=survivor).stdout
    for alarm in group.status(survivor)["alarms"]:
        assert alarm["problem"] in printed and alarm["remedy"] in printed
    table = run("health", server=survivor, codes=(1,)).stdout
    assert "critical: the group has no quorum" in table and table.count("no answer") == 2
    for text in (printed, table):
        assert "--force-new-group" in text and "member remove" not in text

    survivor.kill()
    assert leader.address in run("health", server=group, codes=(4,)).stderr


def test_health_quotes_an_emptied_member_that_waits_to_be_added(tmp_path):
    with Group(tmp_path, arguments=["--join"]) as group:
        leader = group.leader()
        health_when(leader, is_healthy)
        emptied = others(group, leader)[0]
        emptied.kill()
        shutil.rmtree(emptied.data_dir)
        wait_until(lambda: "is unreachable" in str(group.status(leader)["alarms"]), 60, "the leader's alarm")
        assert "Start it or check the network" in run("health", server=leader, codes=(1,)).stdout
        emptied.start()
        report = health_when(leader, lambda report: "this directory is new" in str(report["alarms"]))
        assert levels(report)[emptied.number - 1] == "warning"
        table = run("health", server=leader, codes=(1,)).stdout
        assert "is running, but not serving" in table and f"member add {emptied.number}=" in table
        assert not any(words in table for words in ("unreachable", "no answer", "the network"))


def test_health_needs_only_a_reader_and_names_a_refused_certificate(tmp_path):
    authority = Authority(tmp_path / "certs")
    group = Group(tmp_path, arguments=authority.node().flags)
    group.client_flags = authority.client("alice", "reader").flags
    with group:
        group.leader()
        assert levels(health_when(group, is_healthy)) == ["ok"] * 3
        stranger = Authority(tmp_path / "other").client("bob").trusting(authority.ca)
        refusal = run("health", "--server", group.address, *stranger.flags, codes=(5,)).stderr
        assert all(f"TLS with {replica.address} failed" in refusal for replica in group.replicas)


@pytest.mark.quick
def test_health_of_single_servers(server, tmp_path):
    assert run_json("health", "--server", f"127.0.0.1:{free_port()},{server.address}")["leader"] == 1
    with Server(tmp_path / "full", "--disk-floor", "900000GiB") as full:
        assert "Add disk space" in run("health", server=full, codes=(1,)).stdout
        assert "not in the group" in run("health", "--server", f"{server.address},{full.address}", codes=(1,)).stdout


def test_a_new_leader_reports_its_dead_predecessor_truthfully(tmp_path):
    with Group(tmp_path, arguments=HTTP_FLAGS) as group:
        dead = group.leader()
        with connect(dead) as channel:
            for number in range(50):
                channel.unary_unary("/streamdiff.v1.KeyValue/Put")(b"\x12\x02%02d" % number)
        group.agreed()
        held = group.status(dead)["commit"]
        alive = time.monotonic()
        run("put", "k", "v", server=dead)
        dead.kill()
        run("put", "k", "w", server=group)
        leader = group.leader()
        status = group.status(leader)
        elapsed = time.monotonic() - alive
        member = status["members"][dead.number - 1]
        assert member["state"] == "silent" and 0 < member["contact_ms"] <= elapsed * 1000
        assert 50 < held < member["match"] < status["commit"] and member["lag"] < 50
        assert member["lag_seconds"] <= elapsed

        # After a restart, no process has ever heard the dead member.
        for replica in others(group, dead):
            replica.kill()
        for replica in others(group, dead):
            replica.start()
        leader = group.leader()
        member = group.status(leader)["members"][dead.number - 1]
        assert [member[name] for name in ("contact_ms", "match", "lag", "lag_seconds")] == [None] * 4
        assert "silent since this server started, lag unknown" in run("status", server=leader).stdout
        assert [name for name in metrics(leader) if f'member="{dead.number}"' in name] == [
            f'member_up{{member="{dead.number}"}}'
        ]


def test_process_metrics_agree_with_the_kernel(tmp_path):
    before = time.time()
    with Server(tmp_path / "data", *HTTP_FLAGS) as server:
        found = metrics(server)
        assert "\nprocess_cpu_seconds_total " in fetch(server, "/metrics").text
        with open(f"/proc/{server.pid}/status") as status, open(f"/proc/{server.pid}/limits") as limits:
            kernel = {name: int(value) for name, value in re.findall(r"(\w+):\s+(\d+)", status.read())}
            assert found["process_max_fds"] == int(re.findall(r"open files\s+(\d+)", limits.read())[0])
        assert abs(found["process_open_fds"] - len(os.listdir(f"/proc/{server.pid}/fd"))) <= 3
    assert 0.5 < found["process_resident_memory_bytes"] / (kernel["VmRSS"] * 1024) < 2
    assert 0.5 < found["process_virtual_memory_bytes"] / (kernel["VmSize"] * 1024) < 2
    assert 0.5 < found["process_threads"] / kernel["Threads"] < 2
    assert before - 1 < found["process_start_time_seconds"] < time.time()
