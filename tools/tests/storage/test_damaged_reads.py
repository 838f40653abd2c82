"""A default read succeeds when its member is damaged or dies, and a scan never mixes two states."""

import json
import random
import subprocess

import pytest

from altered_state import Alteration
from file_trees import read_tree
from retries import eventually
from streamdiff_tools import BINARY, run, run_json, wait_until

# The damaged entry is on the fourth page of a scan.
ENTRIES = {f"user/{number:04d}": f"{number:01000d}" for number in range(1000)}
DAMAGED = "user/0900"


def push(group, entries):
    lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items())
    run("push", "-", stdin=lines, server=group)


def pairs(entries):
    return [(entry["key"], entry["value"]) for entry in entries]


def damaged_member(group, work, key, leads=False):
    member = group.followers()[0]
    group.agreed()
    member.stop()
    Alteration(work).alter_value(member, key.encode())
    group.rejoin(member)
    if leads:
        eventually("transfer-leader", member.number, server=group)
    return member


def until_damage_is_met(group, member, read):
    """Repeats `read`, because a follower that has just started passes reads on. Returns the last result."""

    def has_met_damage():
        results.append(read())
        # A member does not answer while it switches to its repaired state.
        status = wait_until(lambda: group.status(member), 60, "the status of the member")
        return status["counters"]["reads_damaged"] > 0

    results = []
    assert group.status(member)["counters"]["reads_damaged"] == 0
    wait_until(has_met_damage, 60, "a read to meet the damage")
    return results[-1]


def paused_scan(address, meanwhile):
    """Runs `meanwhile` while the command is blocked on its first page. Returns exit code, output and errors."""
    command = [BINARY, "scan", "--server", address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as process:
        try:
            first = process.stdout.read(1)
            meanwhile()
            output, errors = process.communicate(timeout=90)
        finally:
            process.kill()
    return process.returncode, pairs(map(json.loads, (first + output).splitlines())), errors.decode()


def test_another_member_finishes_a_scan_if_the_root_is_the_same(group, tmp_path):
    push(group, ENTRIES)
    member = damaged_member(group, tmp_path, DAMAGED)

    def scan():
        return paused_scan(member.address, lambda: run("put", "key", "value", "--keyspace=other", server=group))

    code, entries, errors = until_damage_is_met(group, member, scan)
    assert code == 0, errors
    assert entries == list(ENTRIES.items())


def test_a_scan_is_not_finished_from_another_state(group, tmp_path):
    push(group, ENTRIES)
    member = damaged_member(group, tmp_path, DAMAGED)
    versions = iter(range(1 << 30))

    def scan():
        return paused_scan(member.address, lambda: run("put", "user/9999", next(versions), server=group))

    code, entries, errors = until_damage_is_met(group, member, scan)
    assert code == 4 and "has changed" in errors and "damaged" in errors
    assert 0 < len(entries) <= 900 and entries == list(ENTRIES.items())[: len(entries)]


@pytest.mark.exhaustive
def test_another_member_finishes_the_scan_of_a_killed_one(group):
    # More than the client and the server buffer.
    large = {f"user/{number:04d}": f"{number:050000d}" for number in range(300)}
    push(group, large)
    leader = group.leader()
    others = [replica for replica in group.replicas if replica is not leader]
    code, entries, errors = paused_scan(",".join(replica.address for replica in (leader, *others)), leader.kill)
    assert code == 0, errors
    assert entries == list(large.items())
    assert sum(group.status(replica)["counters"]["requests_ok_scan"] for replica in others) == 1


@pytest.mark.main_rows("proof")
@pytest.mark.parametrize("command", [("scan",), ("get", DAMAGED, "--proof")], ids=["scan", "proof"])
def test_a_damaged_leader_leaves_the_read_to_its_successor(group, tmp_path, command):
    push(group, ENTRIES)
    member = damaged_member(group, tmp_path, DAMAGED, leads=True)
    result = until_damage_is_met(group, member, lambda: run_json(*command, server=member))
    if command[0] == "scan":
        assert pairs(result["entries"]) == list(ENTRIES.items())
    else:
        assert result["value"] == ENTRIES[DAMAGED]


@pytest.mark.main_rows("get")
@pytest.mark.parametrize("command", ["scan", "get", "pull"])
def test_a_directory_is_read_through_a_damaged_follower(group, tmp_path, command):
    numbers = random.Random(1)
    files = {f"file-{number:02d}": numbers.randbytes(10_000).hex() for number in range(50)}
    (tmp_path / "source").mkdir()
    for name, text in files.items():
        (tmp_path / "source" / name).write_text(text)
    run("push", tmp_path / "source", server=group)
    member = damaged_member(group, tmp_path, "file-45\0")
    copies = (tmp_path / f"copy-{number}" for number in range(1 << 30))

    def pull():
        run("pull", copy := next(copies), server=member)
        return {name: content.decode() for name, content in read_tree(copy).items()}

    read, expected = {
        "scan": (lambda: run("scan", server=member).stdout.splitlines(), list(files)),
        "get": (lambda: run("get", "file-45", server=member).stdout, files["file-45"]),
        "pull": (pull, files),
    }[command]
    assert until_damage_is_met(group, member, read) == expected
