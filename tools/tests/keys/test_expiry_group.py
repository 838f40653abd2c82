"""Deadlines in a group: watchers, elections, restarts, repairs, and what status and check report."""

import re
import struct
import time

from altered_state import ENTRIES, Alteration
from background_command import BackgroundCommand
from broken_disk_shim import shim
from expiring_keys import put_key, wait_for_deadlines
from monitoring import metrics
from replica_group import Group
from retries import eventually
from streamdiff_tools import ROOT, Server, observe, run, run_json, status, wait_until


def test_a_follower_reports_an_expiry_as_a_deletion_and_a_new_leader_keeps_deadlines(group, tmp_path):
    group.agreed()
    expected = {"kept": put_key(group, "kept", "1h")}
    with BackgroundCommand(tmp_path, "watch", "--progress", "brief", server=group.followers()[0]) as watch:
        watch.wait_until(watch.lines, "the start")
        put_key(group, "brief", "1ms")
        watch.wait_until(lambda: any(line.get("deleted") for line in watch.lines()), "the deletion")
        events = [(line.get("value"), line.get("deleted", False)) for line in watch.lines() if "key" in line]
        assert events == [("value", False), (None, True)]
    put_key(group, "orphan", "500ms")
    group.leader().kill()
    group.leader()
    wait_for_deadlines(group, expected)
    put_key(group, "later", "1ms")
    wait_for_deadlines(group, expected)


def test_a_repair_restores_deadlines_and_the_repaired_member_expires_keys(group, tmp_path):
    group.agreed()
    expected = {key: put_key(group, key, "1h") for key in ("first", "second")}
    group.agreed()
    member = group.followers()[0]
    member.stop()
    # The deadlines are the state's second keyspace.
    Alteration(tmp_path).write(member, {bytes([ENTRIES]) + struct.pack(">I", 2) + b"first": b""})
    assert "default@deadlines" in run("check", "--data-dir", member.data_dir, codes=(3,)).stdout
    group.rejoin(member)

    def is_repaired():
        is_sound = run("verify", "--deep", server=member, codes=None).returncode == 0
        return is_sound and observe(member)["counters"]["copies_taken"] >= 1

    wait_until(is_repaired, 90, "the repair", pause=0.2)
    wait_for_deadlines(member, expected, "--consistency", "local")
    eventually("transfer-leader", member.number, server=group)
    run("expire", "first", "1ms", server=member)
    wait_for_deadlines(member, {"second": expected["second"]}, "--consistency", "local")
    member.stop()
    run("check", "--data-dir", member.data_dir)


def test_members_warn_of_a_wrong_clock_once_keys_have_deadlines(tmp_path):
    group = Group(tmp_path)
    first, _, fast = group.replicas
    clock = shim(tmp_path, ROOT / "tools/tests/shims/stopped_clock.c")
    fast.environment |= {"LD_PRELOAD": str(clock), "STOPPED_CLOCK": str(int(time.time()) + 3600)}

    def warnings(member):
        problems = [alarm["problem"] for alarm in (group.status(member) or {}).get("alarms", [])]
        return [re.sub(r"\d+ s", "N s", problem) for problem in problems if "clock" in problem]

    with group:
        group.leader()
        run("put", "lasting", "value", server=group)
        group.agreed()
        assert not warnings(first)
        put_key(group, "kept", "7d")
        expected = [
            ["the clock of member 3 is N s ahead of that of member 1"],
            [f"the clock of member {number} is N s behind that of member 3" for number in (1, 2)],
        ]
        wait_until(lambda: [warnings(first), warnings(fast)] == expected, 90, "the warnings", pause=0.3)
        assert "Synchronize the clocks" in run("health", server=group, codes=(1,)).stdout


def test_status_metrics_and_check_count_deadlines_and_show_no_hidden_keyspace(tmp_path):
    with Server(tmp_path / "data", "--http", "127.0.0.1:0") as server:
        expected = {"kept": put_key(server, "kept", "1h")}
        put_key(server, "brief", "1ms")
        wait_for_deadlines(server, expected)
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
        put_key(server, "interrupted", "300ms")
        server.kill()
        server.start()
        wait_for_deadlines(server, expected)
        server.stop()
    checked = run_json("check", "--data-dir", tmp_path / "data")
    assert checked["sound"] and [keyspace["name"] for keyspace in checked["state"]["keyspaces"]] == ["default"]
