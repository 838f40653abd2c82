"""Watches, followers and exports when a server comes back with another history."""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from snapshots import create, roots
from streamdiff_tools import Server, free_port, freeze, run, run_json, status


def put(server, key, value="v", *flags):
    return run_json("put", key, value, *flags, server=server)["index"]


def write_past(server, index):
    while put(server, "filler") <= index:
        pass


def position(server, *flags):
    """The flags that make a watch continue a scan."""
    scan = run_json("scan", *flags, server=server)
    assert scan["history"].startswith(scan["group_id"] + "-")
    return ("--after", scan["index"], "--history", scan["history"])


def refusal(server, *flags):
    done = run("watch", *flags, server=server, codes=(1,), timeout=90)
    assert done.stdout == ""
    return done.stderr


def resume(work, server, flags, key):
    """Checks that a watch reports `key`, and returns the flags that its next progress line gives."""

    def progress():
        lines = watch.lines()
        found = [number for number, line in enumerate(lines) if line.get("key") == key]
        return found and next((line for line in lines[found[0] :] if "progress" in line), None)

    with BackgroundCommand(work, "watch", "--progress", *flags, server=server) as watch:
        watch.wait_until(progress, key)
        return ("--after", progress()["index"], "--history", progress()["history"])


def save(*servers):
    for server in servers:
        server.kill()
    for server in servers:
        shutil.copytree(server.data_dir, f"{server.data_dir}.copy")
        server.start()


def roll_back(*servers):
    for server in servers:
        server.kill()
    for server in servers:
        shutil.rmtree(server.data_dir)
        Path(f"{server.data_dir}.copy").rename(server.data_dir)
        server.start()


def value_in(export, work, key):
    directory = work / f"read-{export.name}"
    run("snapshot", "restore", export, "--data-dir", directory)
    with Server(directory) as server:
        return run("get", key, server=server).stdout


@pytest.mark.main_rows("server")
@pytest.mark.parametrize("kind", ["server", "group"])
def test_a_watch_refuses_a_rolled_back_directory_whose_index_has_passed(kind, request, tmp_path):
    target = request.getfixturevalue(kind)
    members = getattr(target, "replicas", [target])
    put(target, "kept")
    early = position(target)
    save(*members)
    put(target, "lost")
    late = resume(tmp_path, target, early, "lost")
    roll_back(*members)
    write_past(target, late[1])
    assert "another history" in refusal(target, *late)
    assert position(target)[3].split("-")[0] == late[3].split("-")[0], "the group id alone does not tell"
    put(target, "new")
    resume(tmp_path, target, early, "new")


@pytest.mark.quick
def test_a_copy_of_a_running_server_is_another_history_from_its_index_on(server, tmp_path):
    index = put(server, "kept")
    position(server)  # the server draws its id, which the copy then shares
    freeze(server.process.pid)
    shutil.copytree(server.data_dir, f"{server.data_dir}.copy")
    server.process.send_signal(signal.SIGCONT)
    assert put(server, "lost") == index + 1
    late = position(server)
    roll_back(server)
    write_past(server, late[1])
    assert "another history" in refusal(server, *late)


def test_a_position_stays_valid_through_growth_elections_and_restarts(server, tmp_path):
    put(server, "first")
    alone = position(server)
    run("snapshot", "export", tmp_path / "backup", server=server)
    with Server(tmp_path / "second", "--node-id", "2", "--join") as second:
        run("member", "add", f"2={second.address}", "--promote", server=server)
        run("transfer-leader", 2, server=server)
        put(second, "grown")
        later = resume(tmp_path, second, alone, "grown")
        second.stop()
        second.start()
        put(second, "restarted")
        resume(tmp_path, server, later, "restarted")
        assert "kept" not in run_json("snapshot", "export", tmp_path / "backup", server=second)


def test_each_restore_refuses_the_bare_indexes_of_all_others(server, tmp_path):
    put(server, "k")
    run("snapshot", "export", tmp_path / "old", server=server)
    seen = [put(server, "lost")]
    group = run_json("scan", server=server)["group_id"]
    for name, export in [("first", "old"), ("repeated", "old"), ("chained", "first.sdx")]:
        exported = run_json("snapshot", "restore", tmp_path / export, "--data-dir", tmp_path / name)["index"]
        with Server(tmp_path / name) as restored:
            run("snapshot", "export", tmp_path / f"{name}.sdx", server=restored)
            own = [put(restored, name) for _ in range(3)]
            assert exported + 2**40 < own[0] < 2**53
            for index in seen:
                assert "scan" in refusal(restored, "--after", index)
            assert "another one" in refusal(restored, "--after", own[0], "--history", group)
            seen.append(own[0])


def test_a_forced_new_group_refuses_an_index_that_only_the_lost_members_had(group):
    leader = group.leader()
    survivor = next(replica for replica in group.replicas if replica is not leader)
    put(group, "kept", "value")
    group.agreed()
    lost_group = run_json("scan", server=group)["group_id"]
    survivor.kill()
    lost = [put(group, "lost") for _ in range(3)][-1]
    for replica in group.replicas:
        if replica is not survivor:
            replica.kill()
    survivor.arguments = (*survivor.arguments, "--force-new-group", lost_group)
    first = put(survivor.start(), "new")
    assert lost + 2**40 < first < 2**53
    assert "scan" in refusal(survivor, "--after", lost)
    survivor.stop()
    run("check", "--data-dir", survivor.data_dir)
    assert put(survivor.start(), "again") < first + 10, "the flag may stay in a unit file"
    assert "scan" in refusal(survivor, "--after", lost)
    assert run("get", "kept", server=survivor).stdout == "value"


def test_running_clients_stop_at_a_rollback_and_keep_their_data(server, tmp_path):
    copy = tmp_path / "copy.ndjson"
    put(server, "k", "old")
    position(server)  # the server draws its id, which the copy then shares
    save(server)
    with (
        BackgroundCommand(tmp_path, "watch", "--progress", server=server) as watch,
        BackgroundCommand(tmp_path, "pull", copy, "--follow", "--json", server=server) as pull,
    ):
        watch.wait_until(watch.lines, "the start")
        index = put(server, "k", "good")
        watch.wait_until(lambda: watch.lines()[-1]["index"] >= index, "the change")
        pull.wait_until(lambda: copy.exists() and "good" in copy.read_text(), "the change")
        # The clients cannot reach the server until its index has passed theirs.
        port, server.port = server.port, free_port()
        roll_back(server)
        write_past(server, index)
        server.stop()
        server.port = port
        server.start()
        assert (watch.process.wait(90), pull.process.wait(90)) == (1, 5)
    assert "another history" in watch.stderr.read_text()
    assert "filler" not in watch.stdout.read_text()
    assert "--accept-loss" in pull.stderr.read_text()
    for flags in ((), ("--follow",)):
        assert "--accept-loss" in run("pull", copy, *flags, server=server, codes=(5,)).stderr
    assert json.loads(copy.read_text()) == {"key": "k", "value": "good"}
    run("pull", copy, "--accept-loss", server=server)
    assert "old" in copy.read_text()


@pytest.mark.parametrize("flags", [("--history", "0" * 32), ("--after", 1, "--history", "1-2")])
def test_a_history_needs_an_index_and_its_format(flags):
    assert "--history" in run("watch", *flags, "--server", f"127.0.0.1:{free_port()}", codes=(64,)).stderr


def export(server, path, *flags):
    """Exports over `path`, and returns the file that was kept and the reason."""
    before = path.read_bytes()
    done = run("snapshot", "export", path, *flags, "--json", server=server)
    result = json.loads(done.stdout)
    assert run_json("snapshot", "verify", path)["index"] == result["index"]
    kept = Path(result["kept"]["path"])
    assert kept.read_bytes() == before
    assert str(kept) in done.stderr
    return kept, result["kept"]["reason"]


def test_an_export_keeps_the_newer_file_after_the_restore_of_an_older_one(server, tmp_path):
    older, newer = tmp_path / "monday", tmp_path / "latest"
    for path in (older, newer):
        put(server, "k", path.name)
        index = run_json("snapshot", "export", path, server=server)["index"]
    run("snapshot", "restore", older, "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        kept, reason = export(restored, newer)
        assert (kept.name, "another history" in reason) == (f"latest.kept-{index}", True)
        put(restored, "k", "tuesday")
        assert "kept" not in run_json("snapshot", "export", newer, server=restored)
        assert roots(run_json("snapshot", "verify", newer)) == roots(status(restored))
    assert list(tmp_path.glob("latest.*")) == [kept]
    assert value_in(kept, tmp_path, "k") == "latest"


def test_an_export_keeps_every_file_that_it_does_not_supersede(server, tmp_path):
    path = tmp_path / "backup"
    put(server, "k", "v", "--keyspace", "users")
    snapshot = create(server)
    put(server, "k")
    save(server)
    index = run_json("snapshot", "export", path, server=server)["index"]
    taken = tmp_path / f"backup.kept-{index}"
    taken.write_text("another file")
    assert "higher" in export(server, path, "--at", snapshot)[1]
    assert taken.read_text() == "another file"

    run("delete", "k", "--keyspace", "users", server=server)
    assert "users, which is now empty" in export(server, path)[1]
    run("drop", "users", "--yes", server=server)
    assert "users, which the new export lacks" in export(server, path)[1]

    index = run_json("snapshot", "verify", path)["index"]
    roll_back(server)
    write_past(server, index)
    assert "another history" in export(server, path)[1]

    path.write_bytes(path.read_bytes()[:-1])
    assert "cannot be read" in export(server, path)[1]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs the right to change a file's owner")
def test_an_export_keeps_the_owner_and_mode_of_the_one_it_replaces(server, tmp_path):
    path = tmp_path / "backup.sdx"
    path.touch(0o644)
    put(server, "a")
    run("snapshot", "export", path, server=server)
    assert path.stat().st_mode & 0o777 == 0o600
    os.chown(path, 1234, 2345)
    path.chmod(0o640)
    put(server, "b", "new")
    run("snapshot", "export", path, server=server)
    assert (path.stat().st_uid, path.stat().st_gid, path.stat().st_mode & 0o777) == (1234, 2345, 0o640)
    assert value_in(path, tmp_path, "b") == "new"
