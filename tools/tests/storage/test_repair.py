"""A member with bad bytes on disk, or an outdated member list, repairs itself or raises an alarm."""

import base64
import json
import random

import pytest

from broken_disk_shim import shim, use_small_disks
from lagging_member import SmallChurn
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, run, wait_until

ENTRIES = 2000
VALUE_BYTES = 1000


@pytest.fixture
def member(group, tmp_path):
    """A stopped follower whose entries are all in table files."""
    numbers = random.Random(1)
    source = tmp_path / "source.ndjson"
    with source.open("w") as out:
        for number in range(ENTRIES):
            value = base64.b64encode(numbers.randbytes(VALUE_BYTES)).decode()
            print(json.dumps({"key": f"user/{number:05d}", "value_base64": value}), file=out)
    follower = group.followers()[0]
    # A restart advances RocksDB's file numbers. Faults injected by name then spare the first files of a new state.
    group.agreed()
    follower.stop()
    group.rejoin(follower)
    run("push", source, server=group)
    group.agreed()
    follower.stop()
    return follower


def largest_table(replica):
    return max(replica.data_dir.glob("state/*.sst"), key=lambda path: path.stat().st_size)


def flip(path, *offsets):
    content = bytearray(path.read_bytes())
    for offset in offsets:
        content[offset] ^= 1
    path.write_bytes(content)


def break_calls(replica, work, call, path):
    """From the replica's next start, `call` fails with EIO on `path` while the returned file exists."""
    switch = work / "broken"
    replica.environment |= {
        "LD_PRELOAD": str(shim(work)),
        "BREAK_CALL": call,
        "BREAK_PATH": path,
        "BREAK_WHILE": str(switch),
    }
    return switch


def local_scan(replica):
    done = run("scan", "--consistency", "local", server=replica, codes=None)
    return done.stdout if done.returncode == 0 else None


def wait_until_healthy(group, replica):
    """Waits until the replica serves the group's data. Returns its status, and checks its files offline."""
    expected = run("scan", server=group).stdout

    def is_healthy():
        return run("verify", "--deep", server=replica, codes=None).returncode == 0 and local_scan(replica) == expected

    wait_until(is_healthy, 90, "the repair", pause=0.2)
    group.agreed()
    wait_until(lambda: group.status(replica)["alarm"] is None, 60, "the end of the alarm")
    status = group.status(replica)
    replica.stop()
    run("check", "--data-dir", replica.data_dir)
    return status


@pytest.mark.main_rows("several")
@pytest.mark.parametrize(
    "offsets",
    [pytest.param((500_000,), marks=pytest.mark.quick), (3000, 700_000, 705_000, 1_900_000), (-60_000,)],
    ids=["value", "several", "digests"],
)
def test_bad_blocks_cost_only_their_entries(group, member, offsets):
    flip(largest_table(member), *offsets)
    member.start()
    counters = wait_until_healthy(group, member)["counters"]
    assert counters["copies_taken"] == 1
    assert counters["copy_bytes"] < 0.1 * ENTRIES * VALUE_BYTES


@pytest.mark.main_rows("index")
@pytest.mark.parametrize("offset", [-1, -5000], ids=["footer", "index"])
def test_damaged_table_metadata_is_repaired(group, member, offset):
    flip(largest_table(member), offset)
    member.start()
    wait_until_healthy(group, member)


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("at_start", [False, True])
def test_read_error_is_repaired(group, member, tmp_path, at_start):
    table = largest_table(member)
    original = tmp_path / "original.sst"
    original.hardlink_to(table)
    switch = break_calls(member, tmp_path, "read", f"/state/{table.name}")
    if at_start:
        switch.touch()
    group.rejoin(member)
    switch.touch()
    assert wait_until_healthy(group, member)["counters"]["copies_taken"] == 1
    assert not any(original.samefile(path) for path in member.data_dir.glob("state-1/*"))


def test_stalled_repair_raises_an_alarm_and_survives_a_restart(group, member, tmp_path):
    flip(largest_table(member), 500_000)
    switch = break_calls(member, tmp_path, "rename", "/state-1")
    switch.touch()
    group.rejoin(member)
    run("verify", "--deep", server=member, codes=(3,))
    wait_until(lambda: "makes no progress" in (group.status(member)["alarm"] or ""), 90, "an alarm", pause=1)
    member.kill()
    switch.unlink()
    # The new process does not know which file is bad, so it starts with hard links.
    member.start()
    wait_until_healthy(group, member)


def test_repair_from_a_leader_that_joined_meanwhile(tmp_path):
    flags = ("--log-keep", "1MiB")
    group = Group(tmp_path, arguments=flags)
    use_small_disks(tmp_path, *group.replicas)
    with group:
        group.agreed()
        away = group.replicas[2]
        away.kill()
        SmallChurn(tmp_path, random.Random(1))(group)
        with Server(tmp_path / "node-4", "--node-id", "4", "--join", "--election", "2s", *flags) as new:
            run("member", "add", f"4={new.address}", "--promote", server=group)
            eventually("transfer-leader", 4, server=group)
            run("put", "written", "meanwhile", server=group)
            away.start()
            assert wait_until_healthy(group, away)["counters"]["copies_taken"] >= 1
