"""Undo records, reverts and forgetting on real stores: the largest entries, many steps, and replays of the log."""

import json
import random

from streamdiff_tools import Server, observe, run, run_json, wait_until

MIB = 1 << 20


def publish(server, work, entries, *flags):
    source = work / "source.ndjson"
    source.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items()))
    return run_json("push", source, "--atomic", "--delete-anyway", *flags, server=server)["root"]


def scanned(server, *flags):
    return {each["key"]: each["value"] for each in run_json("scan", *flags, server=server)["entries"]}


def test_a_revert_restores_more_of_the_largest_entries_than_one_log_entry_copies(server, tmp_path):
    large = {"k" * 8190 + f"{number:02d}": f"{number:02d}" * (MIB // 2) for number in range(10)}
    publish(server, tmp_path, large)
    publish(server, tmp_path, {"small": "value"})
    run("version", "revert", "v1", server=server)
    assert [scanned(server, "--at", f"v{number}") == large for number in (1, 2, 3)] == [True, False, True]
    assert scanned(server, "--at", "v2") == {"small": "value"}


def test_a_tagged_version_survives_the_forgetting_of_large_layers(server, tmp_path):
    versions = [{f"{key:04d}": f"{number}" for key in range(number * 500, number * 500 + 1500)} for number in range(3)]
    publish(server, tmp_path, versions[0], "--tag", "first")
    for entries in versions[1:]:
        publish(server, tmp_path, entries)
    before = observe(server)["applied"]
    run("version", "keep", "1", server=server)
    wait_until(lambda: observe(server)["applied"] >= before + 3, 60, "two steps that forget v2")
    assert scanned(server, "--at", "first") == versions[0]
    run("version", "revert", "first", server=server)
    assert scanned(server) == versions[0]


def test_the_survivor_of_a_lost_group_replays_its_versions(group, tmp_path):
    versions = [{"key": random.Random(number).randbytes(2000).hex()} for number in range(3)]
    for entries in versions:
        publish(group, tmp_path, entries)
    run("version", "revert", "v1", server=group)
    group.agreed()
    survivor = group.leader()
    for replica in group.replicas:
        replica.kill()
    lost = run_json("check", "--data-dir", survivor.data_dir)["group"]
    with Server(survivor.data_dir, "--force-new-group", lost) as server:
        assert [scanned(server, "--at", f"v{number}") for number in (1, 2, 3, 4)] == [*versions, versions[0]]
