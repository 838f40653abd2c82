"""Deadlines in a group: watchers, elections, restarts, repairs, and what status and check report."""

import json
import re
import struct
import time

from altered_state import ENTRIES, Alteration
from background_command import BackgroundCommand
from broken_disk_shim import shim
from monitoring import metrics
from replica_group import Group
from streamdiff_tools import ROOT, Server, run, run_json, status, wait_until


def eventually(server, *command):
    """Repeats a command through elections, and until the members know each other's release."""
    results = []

    def succeeds():
        results.append(run(*command, server=server, codes=None))
        return results[-1].returncode == 0

    wait_until(succeeds, 90, " ".join(map(str, command)), pause=0.1)
    return results[-1].stdout


def put(server, key, ttl):
    return json.loads(eventually(server, "put", key, "value", "--ttl", ttl, "--json"))["deadline_ms"]


def follower_of(group):
    leader = group.leader()
    return next(replica for replica in group.replicas if replica is not leader)


def deadlines(server, *flags):
    entries = json.loads(eventually(server, "scan", "--json", *flags))["entries"]
    return {entry["key"]: entry.get("deadline_ms") for entry in entries}


def wait_for(server, expected, *flags):
    wait_until(lambda: deadlines(server, *flags) == expected, 90, f"the keys {expected}", pause=0.1)


def test_a_follower_reports_an_expiry_as_a_deletion_and_a_new_leader_keeps_deadlines(tmp_path):
    with Group(tmp_path) as group:
        expected = {"kept": put(group, "kept", "1h")}
        with BackgroundCommand(tmp_path, "watch", "--progress", "brief", server=follower_of(group)) as watch:
            watch.wait_until(watch.lines, "the start")
            put(group, "brief", "1ms")
            watch.wait_until(lambda: any(line.get("deleted") for line in watch.lines()), "the deletion")
            assert next(line for line in watch.lines() if "key" in line)["value"] == "value"
        put(group, "orphan", "500ms")
        group.leader().kill()
        wait_for(group, expected)
        put(group, "later", "1ms")
        wait_for(group, expected)


def test_a_repair_restores_deadlines_and_the_repaired_member_expires_keys(tmp_path):
    with Group(tmp_path) as group:
        expected = {key: put(group, key, "1h") for key in ("first", "second")}
        group.agreed()
        member = follower_of(group)
        member.stop()
        # The deadlines are the state's second keyspace.
        Alteration(tmp_path).write(member, {bytes([ENTRIES]) + struct.pack(">I", 2) + b"first": b""})
        assert "default@deadlines" in run("check", "--data-dir", member.data_dir, codes=(3,)).stdout
        group.rejoin(member)

        def is_repaired():
            is_sound = run("verify", "--deep", server=member, codes=None).returncode == 0
            return is_sound and status(member)["counters"]["copies_taken"] >= 1

        wait_until(is_repaired, 90, "the repair", pause=0.2)
        wait_for(member, expected, "--consistency", "local")
        eventually(group, "transfer-leader", member.number)
        put(group, "first", "1ms")
        wait_for(member, {"second": expected["second"]}, "--consistency", "local")
        member.stop()
        run("check", "--data-dir", member.data_dir)


def test_members_warn_of_a_wrong_clock_once_keys_have_deadlines(tmp_path):
    group = Group(tmp_path)
    first, _, fast = group.replicas
    clock = shim(tmp_path, ROOT / "tools/tests/stopped_clock.c")
    fast.environment |= {"LD_PRELOAD": str(clock), "STOPPED_CLOCK": str(int(time.time()) + 3600)}

    def warnings(member):
        problems = [alarm["problem"] for alarm in (group.status(member) or {}).get("alarms", [])]
        return [re.sub(r"\d+ s", "N s", problem) for problem in problems if "clock" in problem]

    with group:
        eventually(group, "put", "lasting", "value")
        assert not warnings(first)
        put(group, "kept", "7d")
        expected = [
            ["the clock of node 3 is N s ahead of that of node 1"],
            [f"the clock of node {number} is N s behind that of node 3" for number in (1, 2)],
        ]
        wait_until(lambda: [warnings(first), warnings(fast)] == expected, 90, "the warnings", pause=0.1)
        assert "Synchronize the clocks" in run("health", server=group, codes=(1,)).stdout


def test_status_metrics_and_check_count_deadlines_and_show_no_hidden_keyspace(tmp_path):
    with Server(tmp_path / "data", "--http", "127.0.0.1:0") as server:
        expected = {"kept": put(server, "kept", "1h")}
        put(server, "brief", "1ms")
        wait_for(server, expected)
        settled = [{"keyspace": "default", "keys": 1, "overdue_ms": 0}]

        def rows():
            return [{name: row[name] for name in settled[0]} for row in status(server)["expiry"]]

        wait_until(lambda: rows() == settled, 60, "the status", pause=0.1)
        assert [keyspace["name"] for keyspace in status(server)["keyspaces"]] == ["default"]
        samples = {
            "keys_expired_total": 1,
            'expiring_keys{keyspace="default"}': 1,
            'expiry_overdue_seconds{keyspace="default"}': 0,
        }
        wait_until(lambda: samples.items() <= metrics(server).items(), 60, "the metrics", pause=0.1)
        run("snapshot", "create", server=server)
        put(server, "interrupted", "300ms")
        server.kill()
        server.start()
        wait_for(server, expected)
        server.stop()
    checked = run_json("check", "--data-dir", tmp_path / "data")
    assert checked["sound"] and [keyspace["name"] for keyspace in checked["state"]["keyspaces"]] == ["default"]
