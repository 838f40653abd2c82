"""Each release's commands, JSON fields and protos still exist, and its group's data directories still work.

To record a release, run this file in its checkout:
  PYTHONPATH=tools/lib .venv-tools/bin/python tools/tests/test_compatibility.py Tests/Fixtures/VERSION
"""

import contextlib
import fcntl
import json
import sys
import tarfile
from pathlib import Path

import pytest

import former_release
import public_interface
from altered_state import Alteration
from former_release import FIXTURES, entries, same_tree, tree, write_lines
from replica_group import Group
from streamdiff_tools import cache_directory, run, run_json, scratch
from versions import repair, wait_for_success

RELEASES = sorted(path.parent.name for path in FIXTURES.glob("*/commands.txt"))
INTERFACES = {
    "commands.txt": lambda _: public_interface.commands(),
    "json-fields.txt": public_interface.json_fields,
    "protos.txt": public_interface.protos,
}
# A group stores its members' addresses, so these are fixed. The ports are below the kernel's ephemeral range.
PORTS = [27401, 27402, 27403]


@contextlib.contextmanager
def recorded_group(directory):
    """Runs the group at its recorded addresses. A lock makes concurrent test runs take turns."""
    with open(cache_directory() / "recorded-group.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with Group(directory, ports=PORTS) as group:
            wait_for_success(group, "verify", "--group")
            yield group


def roots(group):
    return {keyspace["name"]: keyspace["root"] for keyspace in group.agreed()}


@pytest.mark.parametrize("interface", INTERFACES)
def test_interface_only_grows(interface, tmp_path):
    released = {line for release in RELEASES for line in (FIXTURES / release / interface).read_text().splitlines()}
    assert released
    missing = sorted(released - INTERFACES[interface](tmp_path))
    assert not missing, "removed or changed since a release:\n" + "\n".join(missing)


@pytest.mark.parametrize("release", RELEASES)
def test_released_group_opens_and_accepts_writes(release, tmp_path):
    with tarfile.open(FIXTURES / release / "group.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    for number in (1, 2, 3):
        assert run_json("check", "--data-dir", tmp_path / f"node-{number}")["sound"]
    content = dict(entries(300, "first"), late="written last")
    del content["first/0007"]
    tree(tmp_path / "tree")

    with recorded_group(tmp_path) as group:
        assert roots(group) == json.loads((FIXTURES / release / "group-roots.json").read_text())
        run("verify", "--deep", server=group)
        for member in group.replicas:
            lines = run("scan", "--consistency", "local", server=member).stdout.splitlines()
            assert {entry["key"]: entry["value"] for entry in map(json.loads, lines)} == content
            assert group.status(member)["counters"]["copies_taken"] == 0, "a repair hid an unreadable state"

        wait_for_success(group, "transfer-leader", 3)  # the repaired member
        run("pull", tmp_path / "copy", "--keyspace", "tree", server=group)
        same_tree(tmp_path / "tree", tmp_path / "copy")
        (tmp_path / "tree/docs/text.txt").write_text("new\n")
        run("push", tmp_path / "tree", "--keyspace", "tree", server=group)

    with recorded_group(tmp_path) as group:
        run("verify", tmp_path / "tree", "--keyspace", "tree", server=group)


def record_group(folder, work):
    """Member 3 is repaired. All members are killed at the end, so the last writes are only in their logs."""
    tree(work / "tree")
    write_lines(work / "first.ndjson", 300, "first")
    with recorded_group(work) as group:
        run("push", work / "first.ndjson", server=group)
        run("push", work / "tree", "--keyspace", "tree", server=group)
        repair(group, group.replicas[2], lambda member: Alteration(work).alter_value(member, b"first/0100"))
        group.replicas[0].stop()  # flushes its state
        group.rejoin(group.replicas[0])
        run("put", "late", "written last", server=group)
        run("delete", "first/0007", server=group)
        (folder / "group-roots.json").write_text(json.dumps(roots(group), indent=2) + "\n")
    with tarfile.open(folder / "group.tar.xz", "w:xz") as archive:
        for member in group.replicas:
            archive.add(member.data_dir, member.data_dir.name)


def record(folder):
    former_release.record(folder)
    with scratch() as work:
        record_group(folder, Path(work))
    for name, describe in INTERFACES.items():
        with scratch() as work:
            (folder / name).write_text("\n".join(sorted(describe(Path(work)))) + "\n")


if __name__ == "__main__":
    record(Path(sys.argv[1]))
