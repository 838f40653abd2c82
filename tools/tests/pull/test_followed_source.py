"""A pull follows no restored server, and `stable` once it exists. `CopyMachineTests` has the verdicts."""

import hashlib
import shutil

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying, deploying_once
from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import run, run_json


def release(number):
    return {"a": b"same", "b": b"same", "number": b"%d" % number}


def push(server, work, number, *flags):
    run("push", write_tree(work / f"source-{number}", release(number)), *flags, server=server)


def publish(server, work, number):
    run("publish", write_tree(work / f"source-{number}", release(number)), "default", server=server)


def lose_the_latest_push(server, work, send, *command):
    """The command's DEST has release 2, and its server is back at release 1."""
    send(server, work, 1)
    run("snapshot", "export", work / "export", server=server)
    send(server, work, 2)
    run(*command, server=server)
    server.kill()
    server.data_dir = work / "restored"
    run("snapshot", "restore", work / "export", "--data-dir", server.data_dir)
    server.start()


@pytest.mark.main_rows("plain", "tag", "deploy", "deploy-stable")
@pytest.mark.parametrize(
    ("send", "words"),
    [
        pytest.param(push, "pull", id="plain"),
        pytest.param(publish, "pull", id="stable"),
        pytest.param(publish, "pull --at=stable", id="tag"),
        pytest.param(push, "deploy default --once --or-newest", id="deploy"),
        pytest.param(publish, "deploy default --once --or-newest", id="deploy-stable"),
    ],
)
def test_a_single_pull_refuses_a_restored_server(server, tmp_path, send, words):
    dest, deploys = tmp_path / "dest", words.startswith("deploy")
    command, files = (*words.split(), dest), dest / "current" if deploys else dest
    lose_the_latest_push(server, tmp_path, send, *command)
    # A following `deploy` holds, which test_unattended.py shows.
    for more in [(), ("--dry-run",), *([] if deploys else [("--follow",)])]:
        assert "--accept-loss" in run(*command, *more, server=server, codes=(5,)).stderr
    assert read_tree(files) == release(2)
    run(*command, "--accept-loss", server=server)
    assert read_tree(files) == release(1)
    send(server, tmp_path, 3)
    run(*command, server=server)
    assert read_tree(files) == release(3)


@pytest.mark.parametrize("remedy", ["push it back", "move it away"])
def test_a_pull_passes_once_dest_has_nothing_to_lose(server, tmp_path, remedy):
    dest = tmp_path / "dest"
    lose_the_latest_push(server, tmp_path, push, "pull", dest)
    if remedy == "push it back":
        run("push", dest, server=server)
    else:
        shutil.move(dest, tmp_path / "saved")
        dest.mkdir()
    run("pull", dest, server=server)
    assert read_tree(dest) == release(2 if remedy == "push it back" else 1)


def test_the_guard_moves_with_the_directory(server, tmp_path):
    lose_the_latest_push(server, tmp_path, push, "pull", tmp_path / "dest")
    moved = (tmp_path / "dest").rename(tmp_path / "moved")
    for _ in range(2):
        assert "--accept-loss" in run("pull", moved, server=server, codes=(5,)).stderr
    assert read_tree(moved) == release(2)


@pytest.mark.parametrize("flags", [[], ["--file"]], ids=["keys", "file"])
def test_a_destination_that_is_a_file_has_the_guard_too(server, tmp_path, flags):
    def send(server, work, number):
        source = write_tree(work, {"source.ndjson": b'{"key":"k","value":"%d"}\n' % number})
        run("push", source / "source.ndjson", *flags, server=server)

    command = ("pull", tmp_path / "copy.ndjson", *flags)
    lose_the_latest_push(server, tmp_path, send, *command)
    assert "--accept-loss" in run(*command, server=server, codes=(5,)).stderr
    assert '"2"' in (tmp_path / "copy.ndjson").read_text()


def test_a_copy_of_a_server_that_nobody_has_pulled_from_counts_as_restored(server, tmp_path):
    dest = tmp_path / "dest"
    assert server.stop() == 0 and (server.data_dir / "identity").exists()
    server.start()
    push(server, tmp_path, 1)
    assert server.stop() == 0
    copy = shutil.copytree(server.data_dir, tmp_path / "copy")
    server.start()
    push(server, tmp_path, 2)
    run("pull", dest, server=server)
    server.kill()
    server.data_dir = copy
    server.start()
    assert "--accept-loss" in run("pull", dest, server=server, codes=(5,)).stderr
    assert read_tree(dest) == release(2)


@pytest.mark.parametrize("is_moved", [False, True])
def test_a_record_of_format_1_takes_over_its_origin(server, tmp_path, monkeypatch, is_moved):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    records, dest = tmp_path / "state/streamdiff/pulls", tmp_path / "dest"
    push(server, tmp_path, 1)
    run("pull", dest, server=server)
    [record] = records.iterdir()
    present = record.read_bytes()
    record.write_bytes(b"\x01" + present[1:37] + present[37 + 320 :])
    scan = run_json("scan", server=server)
    # The server has never had this epoch.
    origin = records / f"{hashlib.sha256(bytes(dest.resolve())).hexdigest()}.origin"
    origin.write_text(f"default {scan['group_id']}-{'1' * 32} {scan['index']} 0 {'2' * 64}")
    if is_moved:
        dest = dest.rename(tmp_path / "moved")
    push(server, tmp_path, 2)
    for _ in range(2):
        assert "--accept-loss" in run("pull", dest, server=server, codes=(5,)).stderr
    root = run_json("pull", dest, "--accept-loss", server=server)["root"]
    [record] = records.glob("*.files")
    assert f"default {scan['history']} ".encode() in record.read_bytes() and root.encode() in record.read_bytes()
    assert read_tree(dest) == release(2) and (is_moved or not origin.exists())


@pytest.mark.parametrize("deploys", [False, True])
def test_a_follower_changes_to_stable_and_waits_without_it(server, tmp_path, deploys):
    dest = tmp_path / "dest"

    def following(path):
        return deploying(path, "--json") if deploys else ["pull", path, "--follow", "--json"]

    def has_pulled(follower, version):
        return [line.get("version") for line in follower.lines()[-1:]] == [version]

    for number in (1, 2):
        push(server, tmp_path, number, "--atomic")
    with BackgroundCommand(tmp_path, *following(dest), server=server) as follower:
        follower.wait_until(lambda: has_pulled(follower, 2), "the newest version")
        run("version", "tag", "v1", "stable", server=server)
        follower.wait_until(lambda: has_pulled(follower, 1), "the version of stable")
        push(server, tmp_path, 3, "--atomic")
        run("version", "untag", "stable", "--yes", server=server)
        follower.wait_until(lambda: "waiting for channel stable" in follower.stderr.read_text(), "the wait")
    once = deploying_once(dest) if deploys else ["pull", dest]
    assert "was removed" in run(*once, server=server, codes=(5,)).stderr
    with BackgroundCommand(tmp_path, *following(tmp_path / "new"), server=server) as follower:
        follower.wait_until(lambda: "waiting for channel stable" in follower.stderr.read_text(), "the wait")
        run("version", "tag", "v2", "stable", server=server)
        follower.wait_until(lambda: has_pulled(follower, 2), "the new version of stable")
        assert len(follower.lines()) == 1
    assert read_tree(dest / "current" if deploys else dest) == release(1)
