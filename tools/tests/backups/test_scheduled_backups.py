"""Backups without an operator: the manual's schedule, its alarms, pipes and new volumes."""

import json
import os
import random
import re
import shlex
import shutil
import subprocess
import time
from types import SimpleNamespace

import pytest

from certificates import Authority
from local_files import run_unprivileged
from monitoring import metrics, page_status
from proxy_faults import Hold
from replica_group import Group
from snapshots import create, kept, roots, write_tree
from streamdiff_tools import BINARY, ROOT, Server, free_port, run, run_json, status, wait_until
from tcp_proxy import Proxy

HTTP = ("--http", "127.0.0.1:0")
PAGE = 4096


def recipe(heading):
    page = (ROOT / "Sources/Documentation/Backups.md").read_text()
    return re.search(rf"## {heading}\n.*?```sh\n(.*?)```", page, re.S)[1]


def backup_alarms(server):
    return [alarm["problem"] for alarm in status(server)["alarms"] if "backup" in alarm["problem"]]


def new_volume(path):
    (path / "lost+found").mkdir(parents=True, mode=0o700)
    return path


@pytest.fixture
def shell(tmp_path, monkeypatch):
    """Makes the commands of the manual run in `tmp_path`."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/streamdiff").symlink_to(BINARY)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)


@pytest.mark.main_rows("localhost", "127.0.0.2")
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "127.0.0.2"])
def test_the_scheduled_recipe_backs_up_a_quiet_server(host, shell, tmp_path):
    authority = Authority(tmp_path / "certs")
    node = authority.node(host=host)
    operator = authority.client("backup")
    backups = tmp_path / "backups"
    backups.mkdir()
    text = recipe("Schedule exports").replace("/backup/", f"{backups}/").replace("/etc/streamdiff/", f"{tmp_path}/")
    # The token names another member, which is down. The hook must export from its own server.
    other = f"127.0.0.1:{free_port()}"
    invited = run("invite", "--operator", "--setup", tmp_path / "certs", "--server", other, codes=(4,))
    (tmp_path / "backup.token").touch(mode=0o600)
    (tmp_path / "backup.token").write_text(invited.stdout)
    directory = "data"
    match shlex.split(text.replace("\\\n  --", " --")):
        case ["streamdiff", "serve", *flags]:
            flags += ["--listen", "0.0.0.0:0", *node.flags]
        case words:
            pytest.fail(f"the recipe is not one serve command: {words}")

    def back_up(value):
        with Server(tmp_path / directory, *flags) as server:
            client = SimpleNamespace(address=f"{host}:{server.port}", client_flags=operator.flags)
            run("put", "k", value, server=client)
            record = tmp_path / directory / "last-backup"
            wait_until(lambda: record.exists() or backup_alarms(client), 90, "the first backup", pause=0.3)
            assert backup_alarms(client) == [], server.messages()

    outdated = backups / "20000101-000000.sdx"
    outdated.touch()
    os.utime(outdated, (0, 0))
    back_up("first")
    (backup,) = backups.iterdir()
    assert backup != outdated
    if host == "127.0.0.1":
        shutil.rmtree(tmp_path / directory)
        wait_until(lambda: time.time() > backup.stat().st_mtime + 1, 30, "the next file name")
        back_up("after the loss of the volume")
        assert len(list(backups.iterdir())) == 2
    run("snapshot", "restore", backup, "--data-dir", new_volume(tmp_path / "restored"))
    with Server(tmp_path / "restored") as restored:
        assert run("get", "k", server=restored).stdout == "first"


def test_a_failing_hook_raises_an_alarm_until_a_scheduled_run_succeeds(tmp_path):
    backup = tmp_path / "disk/latest.sdx"
    hook = f"{BINARY} snapshot export {backup} --at $STREAMDIFF_SNAPSHOT_INDEX"
    with Server(tmp_path / "data", *HTTP, "--snapshot-interval", "1s", "--hook-snapshot", hook) as server:
        run("put", "k", "v", server=server)
        wait_until(lambda: any("exit code 1" in each for each in backup_alarms(server)), 60, "the alarm", pause=0.2)
        wait_until(lambda: page_status(server)["health"]["level"] == "warning", 60, "the warning on the page")
        wait_until(lambda: metrics(server)["backup_failing"] == 1, 60, "the failure in the metrics")
        backup.parent.mkdir()
        wait_until(lambda: not backup_alarms(server), 60, "the end of the alarm", pause=0.1)
        wait_until(lambda: metrics(server)["backup_failing"] == 0, 60, "the recovery in the metrics")
        assert metrics(server)["backup_interval_seconds"] == 1
    assert run_json("snapshot", "verify", backup)["keyspaces"][0]["entries"] == 1


def test_a_restart_keeps_the_age_and_the_schedule(tmp_path):
    release = tmp_path / "release"
    os.mkfifo(release)
    record = tmp_path / "data/last-backup"
    server = Server(tmp_path / "data", *HTTP)
    with server:
        run("put", "k", "v", server=server)
        assert "backup_age_seconds" not in metrics(server)
        run("snapshot", "export", tmp_path / "file", server=server)
        assert metrics(server)["backup_age_seconds"] < 3600
        assert server.stop() == 0
    record.write_text(f"{int(record.read_text()) - 86_400}\n")
    server.arguments += ("--snapshot-interval", "1h", "--hook-timeout", "10m", "--hook-snapshot", f"cat {release}")
    with server:
        assert metrics(server)["backup_age_seconds"] >= 86_400
        assert "overdue" in backup_alarms(server)[0]
        wait_until(lambda: kept(server, "automatic"), 90, "the late snapshot", pause=0.1)
        release.write_text("")
        wait_until(lambda: not backup_alarms(server), 60, "the late backup", pause=0.1)
        assert metrics(server)["backup_age_seconds"] < 3600
        assert len(kept(server, "automatic")) == 1


def test_every_member_backs_up_and_the_schedule_outlasts_a_leader(tmp_path):
    hook = f"{BINARY} snapshot export $STREAMDIFF_DATA_DIR.sdx --at $STREAMDIFF_SNAPSHOT_INDEX"
    with Group(tmp_path, arguments=("--snapshot-interval", "1s", "--hook-snapshot", hook)) as group:
        first = group.leader()
        first.kill()
        index = run_json("put", "k", "v", server=group)["index"]
        for member in set(group.replicas) - {first}:
            backup = member.data_dir.with_suffix(".sdx")

            def is_current(backup=backup):
                return backup.exists() and run_json("snapshot", "verify", backup)["index"] > index

            wait_until(is_current, 90, f"a backup of node {member.number}", pause=0.2)


def test_a_joining_member_runs_the_hook_only_for_the_newest_old_snapshot(server, tmp_path):
    runs = tmp_path / "runs"
    runs.touch()
    for value in "abc":
        run("put", "k", value, server=server)
        newest = create(server)
    run("put", "k", "later", server=server)
    release = tmp_path / "release"
    os.mkfifo(release)
    hook = f"echo $STREAMDIFF_SNAPSHOT_INDEX >> {runs}; cat {release}"
    flags = ("--node-id", "2", "--join", "--hook-timeout", "10m", "--hook-snapshot", hook)
    with Server(tmp_path / "joiner", *flags) as joiner:
        run("member", "add", f"2={joiner.address}", server=server)
        wait_until(runs.read_text, 60, "the hook for the replayed snapshot", pause=0.1)
        assert runs.read_text().split() == [str(newest)]
        live = [create(server), create(server)]
        release.write_text("")
        wait_until(lambda: len(runs.read_text().split()) == 2, 60, "the second hook", pause=0.1)
        record = tmp_path / "joiner/last-backup"
        assert not record.exists()
        release.write_text("")
        wait_until(lambda: len(runs.read_text().split()) == 3, 60, "the third hook", pause=0.1)
        assert runs.read_text().split() == [str(index) for index in (newest, *live)]
        assert record.exists()
        assert backup_alarms(joiner) == []
        joiner.stop()  # Unlike a kill, this ends the third hook.


def test_a_snapshot_that_is_deleted_before_its_hook_is_no_failed_backup(tmp_path):
    release = tmp_path / "release"
    os.mkfifo(release)
    export = f"{BINARY} snapshot export {tmp_path}/backup --at $STREAMDIFF_SNAPSHOT_INDEX"
    hook = f"[ -e {tmp_path}/backup ] || cat {release}; {export}"
    with Server(tmp_path / "data", "--hook-timeout", "10m", "--hook-snapshot", hook) as server:
        create(server)
        deleted = create(server)
        run("snapshot", "delete", deleted, server=server)
        release.write_text("")
        wait_until(lambda: f"snapshot {deleted} was deleted before" in server.messages(), 60, "the hook", pause=0.1)
        assert f"there is no snapshot {deleted}" in server.messages()
        assert backup_alarms(server) == []


def test_errors_about_pipes_name_the_remedy(server, tmp_path, monkeypatch):
    os.mkfifo(tmp_path / "pipe")
    for path in (tmp_path / "pipe", "/dev/stdout"):
        assert "or - for standard output" in run("snapshot", "export", path, server=server, codes=(1, 5)).stderr
    assert "or - for standard input" in run("snapshot", "verify", tmp_path / "pipe", codes=(1,)).stderr
    monkeypatch.setenv("TMPDIR", str(tmp_path / "missing"))
    assert "set TMPDIR" in run("snapshot", "verify", "-", stdin="", codes=(1,)).stderr


def test_the_recipe_for_pipes(server, shell, tmp_path, monkeypatch):
    run("push", write_tree(tmp_path / "site", 6, 300_000), "--keyspace", "site", server=server)
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    script = recipe("Use a pipe") + "gzip -dc backup.sdx.gz | streamdiff snapshot restore - --data-dir restored"
    done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    with Server(tmp_path / "restored") as restored:
        assert roots(status(restored)) == roots(status(server))
    index = create(server)
    run("snapshot", "export", "file", "--at", index)
    piped = run("snapshot", "export", "-", "--at", index, "--json", text=False)
    assert piped.stdout == (tmp_path / "file").read_bytes()
    assert json.loads(piped.stderr)["file_bytes"] == len(piped.stdout)


def test_an_incomplete_stream_never_passes(server, tmp_path):
    run("put", "k", "v", server=server)
    stream = run("snapshot", "export", "-", server=server, text=False).stdout
    run("snapshot", "verify", "-", stdin=stream, text=False)
    volume = new_volume(tmp_path / "volume")
    cuts = [*range(0, len(stream), PAGE), 1, len(stream) - 1]
    for broken in [stream[:cut] for cut in cuts] + [stream + stream]:
        run("snapshot", "verify", "-", stdin=broken, text=False, codes=(3,))
        run("snapshot", "restore", "-", "--data-dir", volume, stdin=broken, text=False, codes=(3,))
        assert os.listdir(volume) == ["lost+found"]


def test_an_export_to_a_pipe_fails_when_its_server_dies(server, tmp_path):
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree/noise").write_bytes(random.Random(1).randbytes(4 << 20))
    run("push", tmp_path / "tree", server=server)
    hold = Hold(3 << 20, replies=True)
    with Proxy(server.address, hold) as proxy:
        command = [BINARY, "snapshot", "export", "-", "--server", proxy.address]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0) as export:
            start = export.stdout.read(1)
            server.kill()
            server.start()
            hold.cut()
            rest, said = export.communicate(timeout=120)
    assert start and export.returncode != 0 and b"the output is incomplete" in said
    run("snapshot", "verify", "-", stdin=start + rest, text=False, codes=(3,))


def test_a_volume_with_only_lost_and_found_is_empty(tmp_path):
    source = write_tree(tmp_path / "site", 2, 100)
    volume = new_volume(tmp_path / "data")
    run("serve", "--data-dir", volume, "--probe")
    assert "is empty" in run("check", "--data-dir", volume, codes=None).stderr
    with Server(volume) as server:
        pushed = run_json("push", source, server=server)
        run("push", new_volume(tmp_path / "blank"), server=server, codes=(5,))
        assert run_json("pull", new_volume(tmp_path / "copy"), server=server)["root"] == pushed["root"]
        assert (tmp_path / "copy/lost+found").is_dir()
        run("push", new_volume(source), server=server)
        run("pull", new_volume(tmp_path / "second"), server=server)
        run("verify", tmp_path / "second", server=server)
        assert server.stop() == 0
    run("check", "--data-dir", volume)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can set owners")
def test_a_later_pull_leaves_lost_and_found_alone(server, tmp_path):
    source = write_tree(tmp_path / "site", 2, 100)
    volume = new_volume(tmp_path / "volume")
    os.chown(volume / "lost+found", 65534, 65534)
    run("push", source, server=server)
    run_unprivileged("pull", volume, server=server)
    run_unprivileged("pull", volume, server=server)
    run("verify", volume, server=server)
    assert (volume / "lost+found").is_dir()

    recovered = volume / "lost+found/#12"
    recovered.write_text("recovered")
    os.chown(recovered.parent, 65534, 65534)
    assert run_unprivileged("pull", volume, server=server).stderr == ""
    assert run_json("pull", volume, server=server)["mode"] == "equal"
    assert recovered.read_text() == "recovered"
