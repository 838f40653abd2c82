"""A server raises a data directory of any earlier format when it starts, and its leader commits the newest level."""

import errno
import json
import shutil
import socket
from pathlib import Path

import pytest

from atomic_pushes import data_format, pulled, release, tree
from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_entries
from recorded_formats import FIXTURES, RECORDINGS
from recordings import PORTS, recorded_ports, unpack
from replica_group import Group
from retries import eventually
from snapshots import WHOLE_CHUNKS, create, roots
from streamdiff_tools import observe, run, run_json, wait_until
from test_packed_history import database_bytes
from test_packs import pack_bytes
from test_repair import break_calls

# The length and the bytes of the log entry that commits feature level 7.
LEVEL_ENTRY = bytes.fromhex("03000000 02 0c 07")


def layout_files(server):
    """The files that a raise writes."""
    paths = (server.data_dir / name for name in ("mode", "history-layout", "format", "layout"))
    return {path.name: path.read_text() for path in paths if path.exists()}


def is_raised(server, mode="alone"):
    newest = {"mode": f"{mode}\n", "history-layout": "packs\n", "layout": "packs\n"}
    return layout_files(server) == newest | {"format": "streamdiff data 12\n"}


def level_entries(server):
    return sum(log.read_bytes().count(LEVEL_ENTRY) for log in server.data_dir.glob("wal/log-*"))


def assert_releases_go_to_packs(client, members, work):
    """The second release replaces the first, whose pieces must stay in their pack."""
    releases = [release(name, count=8) for name in ("first", "second")]
    size = sum(map(len, releases[0].values()))

    def flush():
        index = create(client)
        for member in members:
            wait_until((member.data_dir / f"snapshots/{index}").exists, 60, "a snapshot, which flushes the state")

    flush()
    before = [(pack_bytes(member), database_bytes(member)) for member in members]
    for files in releases:
        source = tree(work / "release", files)
        eventually("push", source, "--atomic", "--keyspace=new", "--delete-anyway", *WHOLE_CHUNKS, server=client)
    flush()
    for member, (packs, database) in zip(members, before, strict=True):
        assert pack_bytes(member) - packs > 1.5 * size and database_bytes(member) - database < size / 2
    for version, files in enumerate(releases, 1):
        assert pulled(client, work, "--keyspace=new", f"--at=v{version}") == files


def assert_stops_sound(server):
    assert server.stop() == 0
    run("check", "--data-dir", server.data_dir)


@pytest.mark.parametrize("name", [pytest.param(name, marks=[pytest.mark.quick] * (name == "8")) for name in RECORDINGS])
def test_a_start_raises_a_recorded_directory_and_keeps_its_content(name, tmp_path):
    recording = RECORDINGS[name]
    server = recording.server(tmp_path)
    needs_raise = name != "12"
    assert data_format(server) == recording.data_format and is_raised(server) != needs_raise
    recorded = read_entries(server.data_dir)
    checked = run_json("check", "--data-dir", server.data_dir)
    assert set(roots(checked["state"])) == recording.flushed and checked["state"]["applied"] < checked["log"]["last"]
    run("serve", "--data-dir", server.data_dir, "--probe")
    assert read_entries(server.data_dir) == recorded

    with server:
        assert is_raised(server)
        recording.assert_content(server, tmp_path)
        assert_releases_go_to_packs(server, [server], tmp_path)
        run("verify", "--deep", server=server)
        assert_stops_sound(server)
    assert server.log_text().count(f"from data format {recording.data_format} to 12") == needs_raise


def test_check_expires_no_key_of_a_recorded_directory(tmp_path):
    [flushed] = run_json("check", "--data-dir", RECORDINGS["7"].server(tmp_path).data_dir)["state"]["keyspaces"]
    assert flushed["entries"] == len(json.loads((tmp_path / "deadlines.json").read_text())["flushed"]) + 2


# After a late commit, the leader sends entries that are too small for a follower's pack.
@pytest.mark.alone
def test_a_recorded_group_is_raised_and_commits_the_newest_level_once(tmp_path):
    unpack(FIXTURES / "dbcb328/group.tar.xz", tmp_path)
    with recorded_ports():
        group = Group(tmp_path, ports=PORTS)
        members = group.replicas
        assert [(data_format(member), level_entries(member)) for member in members] == [(2, 0), (2, 0), (3, 0)]
        for member in members:
            recorded = read_entries(member.data_dir)
            run("check", "--data-dir", member.data_dir)
            assert read_entries(member.data_dir) == recorded
        with group:
            assert all(is_raised(member, "group") for member in members)
            wait_until(lambda: all(map(level_entries, members)), 60, "the entry of the level", pause=0.2)
            expected = json.loads((FIXTURES / "dbcb328/group-roots.json").read_text())
            wait_until(lambda: all(roots(observe(each)) == expected for each in members), 60, "the recorded roots")
            eventually("transfer-leader", group.followers()[0].number, server=group)
            assert_releases_go_to_packs(group, members, tmp_path)
            for member in members:
                assert level_entries(member) == 1 and observe(member)["counters"]["copies_taken"] == 0
            for member in members:
                assert_stops_sound(member)


def kill_before(call, name, server, work):
    """Starts the server, and kills it when it is about to make this call on a file whose path contains `name`."""
    calls, hold = work / "calls", work / "hold"
    calls.write_text("")
    hold.touch()
    fault = {"CALL": call, "PATH": name, "HOLD": 1, "WHILE": hold, "LOG": calls}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(shim(work)))
        for setting, value in fault.items():
            patch.setenv(f"BREAK_{setting}", str(value))
        with BackgroundCommand(work, "serve", "--data-dir", server.data_dir, "--listen=127.0.0.1:0") as start:
            start.wait_until(lambda: f"held {call}" in calls.read_text(), f"the {call} of {name}")
            start.process.kill()


@pytest.mark.main_rows("1")
@pytest.mark.parametrize("name", ["1", "6", "8", "9", "10", "11-without-packs"])
def test_a_kill_at_each_step_of_the_raise_loses_nothing(name, tmp_path):
    """Each start continues from the files that the kill before it has left."""
    recording = RECORDINGS[name]
    server = recording.server(tmp_path)
    recorded = layout_files(server)
    steps = {
        "mode": "mode" not in recorded,
        "history-layout": True,
        "format": True,
        "layout": "layout" not in recorded,
    }
    for file in filter(steps.get, steps):
        for call, path in (("write", f"data/{file}.new"), ("rename", f"data/{file}")):
            kill_before(call, path, server, tmp_path)
            assert layout_files(server).get(file) == recorded.get(file)
            run("check", "--data-dir", server.data_dir)
    # The state has its new format only in memory until its next flush.
    server.start().kill()
    assert is_raised(server)
    run("check", "--data-dir", server.data_dir)
    with server:
        recording.assert_content(server, tmp_path)
        # Otherwise the collector may remove the recording's garbage while the packs are measured.
        run("compact", server=server)
        assert_releases_go_to_packs(server, [server], tmp_path)
        assert level_entries(server) == 1
        assert_stops_sound(server)


def test_a_directory_on_a_full_disk_serves_reads_and_gets_the_level_once_there_is_room(small_disk, tmp_path):
    recording, disk = RECORDINGS["9"], small_disk(128)
    server = recording.server(tmp_path)
    server.data_dir = Path(shutil.move(server.data_dir, disk))
    # RocksDB needs 1 MiB to open a state.
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - (2 << 20)))
    with server:
        recording.assert_content(server, tmp_path)
        assert "read-only" in run("put", "key", "value", "--keyspace=other", server=server, codes=(5,)).stderr
        assert is_raised(server) and not level_entries(server)
        (disk / "ballast").unlink()
        wait_until(lambda: level_entries(server), 60, "the entry of the level", pause=0.2)
        assert_releases_go_to_packs(server, [server], tmp_path)
        assert_stops_sound(server)


@pytest.mark.main_rows("8-format")
@pytest.mark.parametrize(
    ("name", "file"), [("1", "mode"), ("8", "format"), ("8", "layout"), ("9", "history-layout"), ("10", "format")]
)
def test_a_raise_that_finds_no_space_is_completed_once_there_is_room(name, file, tmp_path):
    recording = RECORDINGS[name]
    server = recording.server(tmp_path)
    recorded = layout_files(server)
    full = break_calls(server, tmp_path, "write", f"data/{file}.new")
    server.environment["BREAK_ERRNO"] = str(errno.ENOSPC)
    full.touch()
    with server:
        recording.assert_content(server, tmp_path)
        assert server.log_text().count("to data format 12 yet") == 1
        assert layout_files(server).get(file) == recorded.get(file) and not level_entries(server)
        full.unlink()
        wait_until(lambda: is_raised(server) and level_entries(server), 60, "the raise and the level", pause=0.2)
        assert_releases_go_to_packs(server, [server], tmp_path)
        assert_stops_sound(server)


@pytest.mark.parametrize("obstacle", ["--listen", "--http", "state"])
def test_a_start_that_fails_keeps_the_format(obstacle, tmp_path):
    server = RECORDINGS["9"].server(tmp_path)
    recorded = layout_files(server)
    with socket.create_server(("127.0.0.1", 0)) as busy:
        flags = {"--listen": "127.0.0.1:0", obstacle: f"127.0.0.1:{busy.getsockname()[1]}"}
        if flags.pop("state", None):
            (server.data_dir / "state/CURRENT").unlink()
        code, cause = (3, "CURRENT") if obstacle == "state" else (1, "in use")
        arguments = (f"{flag}={value}" for flag, value in flags.items())
        failure = run("serve", "--data-dir", server.data_dir, *arguments, codes=(code,)).stderr
    assert cause in failure and "raised" not in failure
    assert layout_files(server) == recorded


@pytest.mark.parametrize("command", ["serve", "snapshot restore backup.sdx", "repo restore repo"])
def test_no_flag_chooses_a_format(command, tmp_path):
    for flag in ("--packs", "--no-packs", "--data-format"):
        refusal = run(*command.split(), "--data-dir", tmp_path / "data", flag, codes=(64,), timeout=60).stderr
        assert f"Unknown option '{flag}'" in refusal
    assert not any(tmp_path.iterdir())
