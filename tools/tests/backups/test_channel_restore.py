"""`restore` and `--backup`: the channels of a snapshot, an export and a repository."""

import json
import random
import shlex
import shutil

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from initialized_server import InitializedServer, command
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import run, run_json
from tcp_proxy import Proxy

KINDS = ["snapshot", "export", "repository"]


def files(name):
    own = random.Random(name).randbytes(300_000)
    shared = {f"shared/{number}": random.Random(number).randbytes(2000) for number in range(8)}
    return shared | {"page": name.encode(), "data": own, f"only/{name}": b""}


def publish(server, work, content, target="app"):
    shutil.rmtree(work / "source", ignore_errors=True)
    run("publish", write_tree(work / "source", content), target, "--no-wait", "--delete-anyway", server=server)


def back_up(server, work, kind):
    """Returns what `restore` takes."""
    if kind == "snapshot":
        return str(run_json("snapshot", "create", server=server)["index"])
    if kind == "export":
        run("snapshot", "export", work / "backup.sdx", server=server)
        return work / "backup.sdx"
    run("repo", "init", work / "backups")
    run("repo", "backup", work / "backups", "--all", server=server)
    return work / "backups"


def after_a_rollback(server, work, kind):
    """stable names v1, canary v2, and the newest version is a withdrawn one."""
    publish(server, work, files("good"))
    publish(server, work, files("next"), "app:canary")
    publish(server, work, files("bad"))
    run("rollback", "app", "--no-wait", server=server)
    return back_up(server, work, kind)


def channels(server, name="app"):
    versions = run_json("version", "log", name, server=server)["versions"]
    return {tag: each["version"] for each in versions for tag in each["tags"]}


def page(server, target="app"):
    return run("get", "page", "--in", target, server=server).stdout


@pytest.mark.parametrize("kind", KINDS)
def test_a_dropped_keyspace_returns_with_its_channels(server, tmp_path, kind):
    backup = after_a_rollback(server, tmp_path, kind)
    publish(server, tmp_path, files("other"), "other")
    for name in ("later", "latest"):
        publish(server, tmp_path, files(name))
    run("deploy", "app", tmp_path / "machine", "--once", server=server)
    run("drop", "app", "--yes", server=server)
    assert "only/good" in run("restore", backup, "app", "--dry-run", server=server).stdout
    run("version", "log", "app", server=server, codes=(1,))
    for moved in (True, False):
        lines = map(json.loads, run("restore", backup, "app", "--json", "--no-wait", server=server).stdout.splitlines())
        assert [(each["channel"], each["moved"]) for each in lines] == [("stable", moved), ("canary", moved)]
    assert (channels(server), channels(server, "other")) == ({"stable": 1, "canary": 2}, {"stable": 1})
    run("deploy", "app", tmp_path / "machine", "--once", server=server)
    assert read_tree(tmp_path / "machine/current") == files("good") and page(server, "app:canary") == "next"
    # v1 after v5 is a release, not a rollback.
    assert (tmp_path / "machine/.streamdiff-previous/page").read_text() == "latest"
    run("restore", backup, "copy:canary", "--from-keyspace=app", server=server)
    assert (channels(server, "copy"), page(server, "copy:canary")) == ({"canary": 1}, "next")


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_withdrawn_content_returns_only_if_allowed_and_a_rollback_undoes_that(server, tmp_path, is_forgotten):
    for name in ("good", "bad"):
        publish(server, tmp_path, files(name))
    backup = back_up(server, tmp_path, "export")
    run("rollback", "app", server=server)
    publish(server, tmp_path, files("fixed"))
    if is_forgotten:
        run("version", "keep", 1, "--keyspace=app", server=server)
        run("get", "page", "--in=app", "--at=v2", server=server, codes=(1,))
    assert "--allow withdrawn" in run("restore", backup, "app", server=server, codes=(5,)).stderr
    for flag in ("--if-version=v2", "--allow=empty"):
        run("restore", backup, "app", flag, server=server, codes=(64,))
    assert page(server) == "fixed"
    assert "Undo: streamdiff rollback app" in run("restore", backup, "app", "--allow=withdrawn", server=server).stdout
    assert (page(server), channels(server)["stable"]) == ("bad", 4)
    run("rollback", "app", server=server)
    assert page(server) == "fixed"


def test_a_withdrawn_secret_does_not_return(server, tmp_path):
    publish(server, tmp_path, files("secret"))
    backup = back_up(server, tmp_path, "snapshot")
    publish(server, tmp_path, files("clean"))
    for words in (("untag", "stable", "--yes"), ("tag", "v2", "stable", "--move"), ("keep", 1)):
        run("version", *words, "--keyspace=app", server=server)
    assert "was withdrawn from stable" in run("restore", backup, "app", server=server, codes=(5,)).stderr


def test_the_guard_of_any_channel_stops_the_whole_restore(server, tmp_path):
    backup = after_a_rollback(server, tmp_path, "snapshot")
    publish(server, tmp_path, files("later"))
    publish(server, tmp_path, files("grown") | {f"new/{n}": b"%d" % n for n in range(100)}, "app:canary")
    before = channels(server)
    assert "channel canary" in run("restore", backup, "app", server=server, codes=(5,)).stderr
    assert channels(server) == before
    run("restore", backup, "app", "--delete-anyway", server=server)
    assert (page(server), page(server, "app:canary")) == ("good", "next")


def test_a_killed_restore_is_repeated_although_the_channels_do_not_resemble_each_other(server, tmp_path):
    publish(server, tmp_path, files("good"))
    publish(server, tmp_path, {"page": b"rewrite", "large": random.Random(2).randbytes(3 << 20)}, "app:canary")
    backup = back_up(server, tmp_path, "export")
    run("drop", "app", "--yes", server=server)
    hold = Hold(1_500_000)
    with Proxy(server.address, hold) as proxy, BackgroundCommand(tmp_path, "restore", backup, "app", server=proxy):
        hold.wait()
        assert channels(server) == {"stable": 1}
    run("restore", backup, "app", server=server)
    assert (channels(server), page(server, "app:canary")) == ({"stable": 1, "canary": 2}, "rewrite")


@pytest.mark.parametrize("kind", KINDS)
def test_four_commands_read_a_channel(server, tmp_path, kind):
    backup = after_a_rollback(server, tmp_path, kind)
    run("drop", "app", "--yes", server=server)
    for channel, name in (("stable", "good"), ("canary", "next")):
        source = [f"--at={backup}:{channel}"] if kind == "snapshot" else ["--backup", backup, f"--at={channel}"]
        at = (*source, "--keyspace=app")
        assert run("get", "data", *at, server=server, text=False).stdout == files(name)["data"]
        assert [each["path"] for each in run_json("ls", "only", *at, server=server)["files"]] == [f"only/{name}"]
        assert run("pull", tmp_path / name, *at, server=server).stderr == ""
        assert read_tree(tmp_path / name) == files(name)
        run("verify", tmp_path / name, *at, server=server)
    assert "differs  page" in run("verify", tmp_path / "good", *at, server=server, codes=(3,)).stdout
    run("get", "only/good", *at, server=server, codes=(1,))
    named = [f"--at={backup}"] if kind == "snapshot" else ["--backup", backup]
    assert run("get", "page", "--in=app:canary", *named, server=server).stdout == "next"
    assert "canary (v2)" in run("ls", "--in=app:beta", *named, server=server, codes=(1,)).stderr


def test_a_push_of_an_export_takes_stable(server, tmp_path):
    backup = after_a_rollback(server, tmp_path, "export")
    run("verify", backup, "--keyspace=app", server=server)
    run("push", backup, "--keyspace=copy", "--from-keyspace=app", "--exclude=/shared", server=server)
    run("pull", tmp_path / "copy", "--keyspace=copy", server=server)
    assert read_tree(tmp_path / "copy") == {path: data for path, data in files("good").items() if "shared" not in path}


def test_a_snapshot_rollback_moves_the_channels_as_a_whole(server, tmp_path):
    backup = after_a_rollback(server, tmp_path, "snapshot")
    for target in ("app", "app:canary"):
        publish(server, tmp_path, files("later"), target)
    rollback = ("snapshot", "rollback", backup, "--keyspace=app")
    before = channels(server)
    assert f"streamdiff restore {backup} app" in run(*rollback, "--no-delete", server=server, codes=(5,)).stderr
    assert "only/good" in run(*rollback, "--dry-run", server=server).stdout
    assert channels(server) == before
    assert run_json(*rollback, server=server)["version"] == channels(server)["stable"]
    assert (page(server), page(server, "app:canary")) == ("good", "next")


def test_a_backup_without_channels_or_with_damage_changes_nothing(server, tmp_path):
    run("put", "key", "value", "--keyspace=users", server=server)
    backup = after_a_rollback(server, tmp_path, "export")
    run("drop", "app", "--yes", server=server)
    run("put", "key", "live", "--keyspace=users", server=server)
    advice = run("restore", backup, "copy", "--from-keyspace=users", server=server, codes=(5,)).stderr.split("`")[1]
    run(*shlex.split(advice)[1:], server=server)
    values = [run("get", "key", "--keyspace", name, server=server).stdout for name in ("users", "copy")]
    assert values == ["live", "value"]
    assert "app, users" in run("restore", backup, "ap", server=server, codes=(1,)).stderr
    run("restore", tmp_path / "missing", "app", server=server, codes=(1,))
    damaged = bytearray(backup.read_bytes())
    damaged[len(damaged) * 2 // 3] ^= 1
    backup.write_bytes(damaged)
    run("restore", backup, "app", server=server, codes=(3,))
    run("version", "log", "app", server=server, codes=(1,))


def test_a_token_that_may_publish_restores_from_an_encrypted_repository(tmp_path):
    with InitializedServer(tmp_path) as server:
        keys = ("--encrypt-key", tmp_path / "key")
        command("repo", "keygen", tmp_path / "key", "--encryption")
        command("repo", "init", tmp_path / "backups", *keys)
        for name in ("one", "two"):
            server.operate("publish", write_tree(tmp_path / "source", {"page": name.encode()}), "app")
            server.operate("repo", "backup", tmp_path / "backups", "--all", *keys)
        words = ("restore", tmp_path / "backups", "app", "--at=v1", *keys)
        command(*words, code=5, STREAMDIFF_TOKEN=server.invite("app")["token"])
        command(*words, STREAMDIFF_TOKEN=server.invite("app", "--publish")["token"])
        assert server.operate("get", "page", "--in=app").stdout == "one"
        assert (
            command("get", "page", "--in=app", "--backup", tmp_path / "backups", "--at=v2:stable", *keys).stdout
            == "two"
        )
