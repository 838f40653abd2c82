"""The stored data of every release still works, and the changelog names all that was removed since the newest one.

To record a release, run this file as root in its checkout:
  tools/python tools/tests/releases/test_compatibility.py Tests/Fixtures/COMMIT
"""

import contextlib
import functools
import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

import former_release
import module_sizes
import output_scenarios
import public_interface
import recorded_channel
import recorded_failures
import recorded_first_copy
import recorded_fleet
import recorded_growth
import recorded_halt
import recorded_hold
import recorded_host
import recorded_journal
import recorded_kept_trees
import recorded_ledger
import recorded_mirror
import recorded_patches
import recorded_publisher
import recorded_pull
import recorded_receipts
import recorded_rekey
import recorded_reports
import recorded_rollout
import recorded_successor
import removals
import snapshots
import verb_scenarios
import version_scenarios
from altered_state import Alteration
from atomic_pushes import data_format
from file_trees import extract_tar
from former_release import FIXTURES, NEWEST_FORMAT, entries, same_tree, tree, write_lines
from manual_pages import MANUAL
from migration_load import keyspace_entries
from migration_workload import CUTOVER, migrate, status_when
from mirrors import mirror_command
from recordings import ETCD_PORT, PORTS, recorded_ports, unpack
from reference_tables import undescribed
from replica_group import Group
from retries import eventually
from stores import Etcd
from streamdiff_tools import ROOT, Server, run, run_json, scratch, status
from versions import FORMER_COMMIT, FORMER_RELEASE, repair


@functools.cache
def outputs():
    with scratch() as work:
        collected = output_scenarios.collect(Path(work))
        version_scenarios.collect(collected, Path(work) / "versions")
        verb_scenarios.collect(collected, Path(work) / "verbs")
        return collected


def releases_with(name):
    found = sorted(path.parent.name for path in FIXTURES.glob(f"*/{name}"))
    is_recording = __name__ == "__main__"
    assert found or is_recording, f"no release has recorded {name}"
    return found


def parts_of(*recordings):
    """A row for each release and part. At most one release runs without `--all`, so a new one adds no time."""
    for recording in recordings:
        for release in releases_with(recording.ARCHIVE):
            for part in recording.PARTS:
                is_main = release == MAIN_RELEASE.get(part, FORMER_COMMIT)
                marks = [] if is_main else [pytest.mark.exhaustive]
                archive = FIXTURES / release / recording.ARCHIVE
                yield pytest.param(archive, part, id=f"{part.__name__}-{release}", marks=marks)


INTERFACES = {
    "commands.txt": lambda _: public_interface.commands(),
    "json-fields.txt": lambda _: outputs().json,
    "metrics.txt": lambda _: outputs().metrics,
    "protos.txt": public_interface.protos,
}
# Each has an ARCHIVE, a function `record`, and PARTS that test the unpacked archive.
RECORDINGS = [
    *(recorded_channel, recorded_failures, recorded_fleet, recorded_growth, recorded_halt, recorded_mirror),
    *(recorded_patches, recorded_publisher, recorded_rekey, recorded_reports, recorded_rollout),
    *(recorded_first_copy, recorded_journal, recorded_kept_trees, recorded_receipts),
    *(recorded_hold, recorded_ledger, recorded_pull, recorded_successor),
]
# Without `--all`, a part runs for the newest release, or for the one named here. `None` marks a part whose formats
# another test opens, from the fixture in the comment.
MAIN_RELEASE = {
    recorded_channel.shared_paths: "f445578c",  # the only DEST without a record or seals
    recorded_channel.packs_and_moved_tag: None,  # format-8, format-9
    recorded_channel.repository_tags: None,  # repository-tags
    recorded_failures.saved_rejection: None,  # deployment-failures-1
    recorded_fleet.history_in_packs: None,  # format-10
    recorded_fleet.saved_reports: None,  # reports-1
    recorded_growth.grown_group: "640bea64",  # the only group whose first host has no member.conf or key records
    recorded_halt.rollback_ends_the_halt: None,  # the same archive, in fix_ends_the_halt
    recorded_halt.saved_halt: None,  # the bytes in DeploymentTests
    recorded_host.setup_and_tokens: "c9b7befb",  # the only setup without token records
    recorded_ledger.ledger_of_a_repository: None,  # repository-ledger
    recorded_ledger.ledger_of_a_server: None,  # format-12
    recorded_mirror.mirror_attaches_again: None,  # the same archive, in failover_and_failback
    recorded_rekey.replaced_key: None,  # rekeyed-1
    recorded_rollout.rollout_finishes: None,  # format-11
}
MIGRATED = {b"app/%d" % number: b"value %d" % number for number in range(100)}


@contextlib.contextmanager
def recorded_group(directory):
    with recorded_ports(), Group(directory, ports=PORTS) as group:
        eventually("verify", "--group", server=group)
        yield group


@contextlib.contextmanager
def recorded_deployment(directory):
    """Runs a group in the zones a, b and c, the source of its mirror, and the store of its migration."""
    group = Group(directory, ports=PORTS, arguments=("--degraded-latency=10s",))
    for member, zone in zip(group.replicas, "abc", strict=True):
        member.arguments += ("--zone", zone)
    with recorded_ports(), Etcd(directory, port=ETCD_PORT) as store, Server(directory / "source") as source, group:
        eventually("verify", "--group", server=group)
        yield group, source, store


def roots(group):
    return {keyspace["name"]: keyspace["root"] for keyspace in group.agreed(120)}


def check_removals(work, *names):
    excused = removals.announced((ROOT / "CHANGELOG.md").read_text(), FORMER_RELEASE)
    lost = []
    for name in names:
        recorded = set((FIXTURES / FORMER_COMMIT / name).read_text().splitlines())
        assert recorded
        lost += removals.unannounced(name, recorded, INTERFACES[name](work), excused)
    assert not lost, "restore these, or give each an upgrade step under `### Removed` in CHANGELOG.md:\n" + "\n".join(
        lost
    )


@pytest.mark.quick
def test_the_changelog_names_removed_commands_and_protos(tmp_path):
    check_removals(tmp_path, "commands.txt", "protos.txt")


@pytest.mark.quick
def test_the_changelog_names_removed_json_fields_and_metrics(tmp_path):
    check_removals(tmp_path, "json-fields.txt", "metrics.txt")


@pytest.mark.quick
def test_the_reference_describes_every_printed_json_field():
    assert undescribed((MANUAL / "Reference.md").read_text(), outputs().json) == []


@pytest.mark.quick
def test_released_push_is_accepted(tmp_path):
    former_release.old_client(FIXTURES / FORMER_COMMIT, tmp_path)


@pytest.mark.main_rows("0.1.0", FORMER_COMMIT)
@pytest.mark.parametrize("release", releases_with(former_release.EXPECTED))
def test_released_server_opens_and_accepts_writes(release, tmp_path):
    former_release.old_directory(FIXTURES / release, tmp_path)


@pytest.mark.main_rows("dbcb328")  # the oldest; the next test opens a group of the newest release
@pytest.mark.parametrize("release", releases_with("group.tar.xz"))
def test_released_group_opens_and_accepts_writes(release, tmp_path):
    extract_tar(FIXTURES / release / "group.tar.xz", tmp_path)
    for number in (1, 2, 3):
        assert run_json("check", "--data-dir", tmp_path / f"node-{number}")["sound"]
    content = dict(entries(300, "first"), late="written last")
    del content["first/0007"]
    tree(tmp_path / "tree")

    with recorded_group(tmp_path) as group:
        assert [data_format(member) for member in group.replicas] == [NEWEST_FORMAT] * 3
        assert roots(group) == json.loads((FIXTURES / release / "group-roots.json").read_text())
        run("verify", "--deep", server=group)
        for member in group.replicas:
            lines = run("scan", "--consistency", "local", server=member).stdout.splitlines()
            assert {entry["key"]: entry["value"] for entry in map(json.loads, lines)} == content
            assert group.status(member)["counters"]["copies_taken"] == 0, "a repair hid an unreadable state"

        eventually("transfer-leader", 3, server=group)  # the repaired member
        run("pull", tmp_path / "copy", "--keyspace", "tree", server=group)
        same_tree(tmp_path / "tree", tmp_path / "copy")
        (tmp_path / "tree/docs/text.txt").write_text("new\n")
        run("push", tmp_path / "tree", "--keyspace", "tree", server=group)
        if (recorded := FIXTURES / release / "group-versions.json").exists():  # since 0.3.0
            continue_versions_and_deadline(group, json.loads(recorded.read_text()), tmp_path)

    with recorded_group(tmp_path) as group:
        run("verify", tmp_path / "tree", "--keyspace", "tree", server=group)


@pytest.mark.main_rows(FORMER_COMMIT)
@pytest.mark.parametrize("release", releases_with("deployment.tar.xz"))
def test_released_snapshots_mirror_drain_and_migration_continue(release, tmp_path):
    extract_tar(FIXTURES / release / "deployment.tar.xz", tmp_path)
    recorded = json.loads((FIXTURES / release / "deployment.json").read_text())
    for number in (1, 2, 3):
        assert run_json("check", "--data-dir", tmp_path / f"node-{number}")["sound"]

    with recorded_deployment(tmp_path) as (group, source, store):
        assert [data_format(member) for member in group.replicas] == [NEWEST_FORMAT] * 3
        assert roots(group).items() >= recorded["roots"].items()
        continue_snapshots(group, recorded["snapshots"], tmp_path)
        continue_mirror(group, source, recorded["mirror"])
        continue_drain(group)
        continue_migration(group, store, recorded["migration"])
        eventually("verify", "--group", server=group)
        run("verify", "--deep", server=group)
        repairs = [status(member)["counters"]["copies_taken"] for member in group.replicas]
        assert repairs == [0, 0, 0], "a repair hid an unreadable state"


@pytest.mark.parametrize(("archive", "part"), list(parts_of(*RECORDINGS)))
def test_released_files_continue(archive, part, tmp_path):
    unpack(archive, tmp_path)
    part(tmp_path)


@pytest.mark.parametrize(("archive", "part"), list(parts_of(recorded_host)))
def test_released_host_continues(archive, part, tmp_path):
    with recorded_host.restored(archive, tmp_path) as host:
        part(host)


def versions_and_deadline(member):
    """What one member has of them."""
    local = ("--consistency", "local")
    log = run_json("version", "log", "--keyspace=site", *local, server=member)["versions"]
    entry = run_json("get", "session", "--keyspace=expiring", *local, server=member)
    return {
        "versions": [{name: each[name] for name in ("version", "root", "tags", "message")} for each in log],
        "entry": {name: entry[name] for name in ("value", "deadline_ms")},
    }


def continue_versions_and_deadline(group, recorded, work):
    for member in group.replicas:
        assert versions_and_deadline(member) == recorded
    tree(work / "stable")
    run("pull", work / "site", "--keyspace=site", "--at=stable", server=group)
    same_tree(work / "stable", work / "site")
    assert run("get", "docs/text.txt", "--keyspace=site", "--at=@newest", server=group).stdout == "second\n"
    run("version", "untag", "stable", "--yes", "--keyspace=site", server=group)
    assert run_json("version", "revert", "v1", "--keyspace=site", server=group)["version"] == 3
    run("verify", work / "stable", "--keyspace=site", "--at=v3", server=group)
    run("expire", "session", "1ms", "--keyspace=expiring", server=group)
    eventually("get", "session", "--keyspace=expiring", server=group, codes=(1,))


def continue_snapshots(group, recorded, work):
    first, second = (snapshot["index"] for snapshot in recorded)
    for member in group.replicas:
        listed = run_json("snapshot", "list", server=member)["snapshots"]
        assert {each["index"]: snapshots.roots(each) for each in listed if each["kind"] == "manual"} == {
            each["index"]: snapshots.roots(each) for each in recorded
        }
        for index, value in ((first, "first"), (second, "second")):
            assert run("get", "key", "--keyspace=versions", "--at", index, server=member).stdout == value
    tree(work / "tree")
    run("snapshot", "rollback", first, "--keyspace=tree", server=group)
    run("pull", work / "copy", "--keyspace=tree", server=group)
    same_tree(work / "tree", work / "copy")
    exported = run_json("snapshot", "export", work / "backup.sdx", "--at", second, server=group)
    assert snapshots.roots(exported) == snapshots.roots(recorded[1])
    run("snapshot", "delete", first, server=group)
    created = snapshots.create(group)
    assert snapshots.kept(group.leader()) == [second, created]


def continue_mirror(group, source, recorded):
    for member in group.replicas:
        (row,) = status(member)["mirrors"]
        assert {name: row[name] for name in recorded} == recorded
    assert "mirror" in run("put", "key", "direct", "--keyspace=mirrored", server=group, codes=(5,)).stderr
    run("put", "new", "value", "--keyspace=mirrored", server=source)
    resumed = run_json(*mirror_command(source, group, "--keyspace=mirrored"))
    assert (resumed["mode"], resumed["entries_changed"]) == ("tail", 2)
    run("mirror", "--detach", "--to", group.address, "--keyspace=mirrored")
    run("put", "key", "direct", "--keyspace=mirrored", server=group)
    expected = dict(entries(300, "first"), behind="not mirrored yet", new="value", key="direct")
    assert former_release.pulled(group, "mirrored", source.data_dir.with_name("mirrored.ndjson")) == expected


def continue_drain(group):
    members = run_json("member", "list", server=group)["members"]
    assert [member["drained"] for member in members] == [False, False, True]
    assert "drained" in run("transfer-leader", 3, server=group, codes=(5,)).stderr
    run("member", "undrain", "--zone=c", server=group)
    eventually("transfer-leader", 3, server=group)


def continue_migration(group, store, recorded):
    resumed = status_when(group, lambda now: now["phase"] in ("shadow", "suspended"))
    assert {name: resumed[name] for name in recorded} == recorded
    run("put", "app/forwarded", "to etcd", server=group)
    assert store.get(b"app/forwarded") == b"to etcd"
    assert migrate(group, *CUTOVER)["owner"] == "group"
    run("put", "app/owned", "by the group", server=group)
    migrate(group, "finish", "--window=0s")
    added = {b"app/behind": b"not copied yet", b"app/forwarded": b"to etcd", b"app/owned": b"by the group"}
    assert keyspace_entries(group) == MIGRATED | added


def record_deployment(folder, work):
    """Member 1 has each feature in its state's files. The others are killed, and have the last ones only in their logs.

    The mirror's source and the migration's store each end with a write that the group lacks.
    """
    tree(work / "tree")
    write_lines(work / "first.ndjson", 300, "first")
    with recorded_deployment(work) as (group, source, store):
        run("push", work / "tree", "--keyspace=tree", server=group)
        run("put", "key", "first", "--keyspace=versions", server=group)
        taken = [run_json("snapshot", "create", server=group)]
        run("drop", "tree", "--yes", server=group)
        run("put", "key", "second", "--keyspace=versions", server=group)
        taken.append(run_json("snapshot", "create", server=group))
        run("put", "key", "live", "--keyspace=versions", server=group)
        run("push", work / "first.ndjson", "--keyspace=mirrored", server=source)
        run(*mirror_command(source, group, "--keyspace=mirrored"))
        run("member", "drain", "--zone=c", server=group)
        store.load(MIGRATED)
        migrate(group, "start", "--from", store.url, "--prefix=app/")
        migration = status_when(group, lambda now: now["phase"] == "shadow")
        (mirror,) = status(group.leader())["mirrors"]
        recorded = {
            "roots": {name: root for name, root in roots(group).items() if name != "default"},
            "snapshots": taken,
            "mirror": {name: mirror[name] for name in ("keyspace", "source_group", "source_index")},
            "migration": {name: migration[name] for name in ("id", "store", "prefix", "origin", "owner", "phase")},
        }
        for member in group.replicas[1:]:
            member.kill()
        assert group.replicas[0].stop() == 0
        run("put", "behind", "not mirrored yet", "--keyspace=mirrored", server=source)
        store.put(b"app/behind", b"not copied yet")
    (folder / "deployment.json").write_text(json.dumps(recorded, indent=2) + "\n")
    names = [path.name for path in (store.directory, source.data_dir, *(each.data_dir for each in group.replicas))]
    sparse = ("--sparse", "--hole-detection=raw")  # logs are preallocated
    subprocess.run(["tar", *sparse, "-cJf", folder / "deployment.tar.xz", "-C", work, *names], check=True)


def write_versions_and_deadline(group, work):
    tree(work / "site")
    publish = ("push", work / "site", "--keyspace=site", "--atomic")
    eventually(*publish, "--tag=stable", "--message=first", server=group)
    (work / "site/docs/text.txt").write_text("second\n")
    run(*publish, "--tag=next", "--message=second", server=group)
    eventually("put", "session", "alice", "--ttl=36500d", "--keyspace=expiring", server=group)


def record_group(folder, work):
    """Member 3 is repaired. All members are killed at the end, so the last writes are only in their logs."""
    tree(work / "tree")
    write_lines(work / "first.ndjson", 300, "first")
    with recorded_group(work) as group:
        run("push", work / "first.ndjson", server=group)
        run("push", work / "tree", "--keyspace", "tree", server=group)
        write_versions_and_deadline(group, work)
        repair(group, group.replicas[2], lambda member: Alteration(work).alter_value(member, b"first/0100"))
        group.replicas[0].stop()  # flushes its state
        group.rejoin(group.replicas[0])
        run("put", "late", "written last", server=group)
        run("delete", "first/0007", server=group)
        (folder / "group-roots.json").write_text(json.dumps(roots(group), indent=2) + "\n")
        recorded = versions_and_deadline(group.leader())
        (folder / "group-versions.json").write_text(json.dumps(recorded, indent=2) + "\n")
    with tarfile.open(folder / "group.tar.xz", "w:xz") as archive:
        for member in group.replicas:
            archive.add(member.data_dir, member.data_dir.name)


def record(folder):
    former_release.record(folder)
    for record_data in (record_group, record_deployment, recorded_host.record, *(each.record for each in RECORDINGS)):
        with scratch() as work:
            record_data(folder, Path(work))
    record_interfaces(folder)
    module_sizes.record(folder, ROOT, run("--version").stdout.split()[0])


def record_interfaces(folder):
    flags = [line.removesuffix(" --json: flag") for line in public_interface.commands() if " --json: flag" in line]
    for command in (flag.removeprefix("streamdiff ") for flag in flags):
        assert any(line.startswith(f"{command} ") for line in outputs().json), f"no scenario runs `{command} --json`"
    for name, describe in INTERFACES.items():
        with scratch() as work:
            (folder / name).write_text("\n".join(sorted(describe(Path(work)))) + "\n")


if __name__ == "__main__":
    record(Path(sys.argv[1]))
