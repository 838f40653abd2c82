"""Keys with deadlines survive one member's wrong clock, an outage and a full disk."""

import contextlib
import struct
import time

from broken_disk_shim import shim
from expiring_keys import HOUR_MS, deadlines, now_ms, put_key, wait_for_deadlines, wait_until_past
from replica_group import Group
from retries import eventually
from streamdiff_tools import ROOT, Server, run, run_json, status, wait_until
from test_disk_space import leave_free

DAY = 86_400


def give_clocks(tmp_path, *servers):
    library = shim(tmp_path, ROOT / "tools/tests/shims/shifted_clock.c")
    for number, server in enumerate(servers):
        shift = tmp_path / f"shift-{number}"
        shift.write_bytes(bytes(8))
        server.environment |= {"LD_PRELOAD": str(library), "SHIFTED_CLOCK": str(shift)}


def move(server, seconds):
    """Sets the server's clock so far ahead of the true time."""
    with open(server.environment["SHIFTED_CLOCK"], "r+b") as shift:
        shift.write(struct.pack("q", seconds))


@contextlib.contextmanager
def group_with_clocks(tmp_path):
    group = Group(tmp_path)
    give_clocks(tmp_path, *group.replicas)
    with group:
        eventually("put", "first", "value", server=group)
        yield group


def problems(group, member):
    return " ".join(alarm["problem"] for alarm in (group.status(member) or {}).get("alarms", []))


def test_a_leader_with_a_wrong_clock_hands_over_once_deadlines_are_used(tmp_path):
    with group_with_clocks(tmp_path) as group:
        slow = group.leader()
        move(slow, -DAY)
        run("put", "second", "value", server=group)
        assert "clock" not in slow.messages()

        before = now_ms()
        expected = {"first": None, "second": None, "session": put_key(group, "session", "1h")}
        assert before <= expected["session"] - HOUR_MS <= now_ms()
        assert "this member's clock disagrees" in slow.messages()

        move(slow, 0)
        put_key(group, "brief", "1ms")
        wait_for_deadlines(group, expected)
        fast = group.leader()
        move(fast, DAY)
        wait_until(lambda: group.leader() is not fast, 60, "the handover", pause=0.2)
        assert "ahead of the majority's, so it neither sets deadlines nor expires keys" in fast.messages()
        assert deadlines(group) == expected


def test_two_members_that_disagree_raise_an_alarm_and_expire_by_the_earlier_clock(tmp_path):
    with group_with_clocks(tmp_path) as group:
        expected = {"first": None, "session": put_key(group, "session", "1h")}
        group.followers()[0].kill()
        move(group.leader(), DAY)
        wait_until(lambda: "no majority of clocks" in problems(group, group.leader()), 60, "the alarm", pause=0.2)
        assert put_key(group, "brief", "1ms") <= now_ms() + 1
        wait_for_deadlines(group, expected)


def test_a_key_that_became_due_in_an_outage_can_still_be_refreshed(tmp_path):
    with group_with_clocks(tmp_path) as group:
        put_key(group, "abandoned", "1h")
        put_key(group, "service", "1h")
        for member in group.replicas:
            member.kill()
        for member in group.replicas:
            move(member, DAY)
        restart = time.monotonic()
        for member in group.replicas[:2]:
            member.start()
        refreshed = run_json("expire", "service", "1h", "--if-value", "value", server=group)["deadline_ms"]
        wait_for_deadlines(group, {"first": None, "service": refreshed})
        assert time.monotonic() - restart > 6


def test_a_full_disk_takes_refreshes_and_pauses_expiry_once_it_cannot(small_disk, tmp_path):
    disk = small_disk(64)
    server = Server(disk / "data", "--disk-floor", "40MiB")
    give_clocks(tmp_path, server)
    with server:
        put_key(server, "service", "1h")
        run("put", "lasting", "value", server=server)
        leave_free(server, 30)
        for refresh in (
            ["expire", "service", "2h"],
            ["expire", "service", "2h", "--if-value", "value"],
            ["put", "service", "value", "--ttl", "2h"],
        ):
            assert run_json(*refresh, server=server)["deadline_ms"] > now_ms() + HOUR_MS
        for growth in (
            ["put", "service", "other", "--ttl", "2h"],
            ["put", "new", "value", "--ttl", "2h"],
            ["expire", "lasting", "2h"],
            ["expire", "lasting", "2h", "--if-value", "value"],
        ):
            assert "read-only" in run(*growth, server=server, codes=(5,)).stderr
        run("expire", "absent", "2h", server=server, codes=(1,))

        leave_free(server, 2)
        assert "read-only" in run("expire", "service", "2h", server=server, codes=(5,)).stderr
        move(server, DAY)
        wait_until(lambda: status(server)["expiry"][0]["overdue_ms"], 60, "the key to be due", pause=0.1)
        (disk / "ballast").unlink()
        wait_until(lambda: not status(server)["read_only"], 60, "disk space", pause=0.1)
        # Without its wait, the leader would delete the key within a second.
        wait_until_past(now_ms() + 1000)
        run("expire", "service", "2h", server=server)
