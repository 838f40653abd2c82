"""`publish`, `deploy` and `rollback` against a server without TLS."""

import json
import random
import re
import signal

import pytest

from background_command import held_command
from initialized_server import command
from local_files import write_tree
from streamdiff_tools import Server, wait_until
from verb_fleet import Fleet, ask, stable


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as running:
        yield running


@pytest.mark.parametrize("verb", ["publish", "deploy", "promote", "rollback"])
def test_the_help_has_at_most_15_flags(verb):
    flags = set(re.findall(r"--[a-z-]+", command(verb, "--help").stdout))
    assert "--json" in flags and len(flags) <= 15


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("publish site ./public", "not a path"),
        ("publish . site --via canary --no-wait", "leave out --no-wait"),
        ("publish . site --via stable", "another channel"),
        ("publish . site --expect 2 --no-wait", "leave out --no-wait"),
        ("promote site:stable", "name two channels"),
        ("publish - site", "a directory or a file"),
        ("deploy site web --once --service", "contradict"),
        ("deploy site web --keep 0", "at least 1"),
        ("deploy site web --reset", "needs --service"),
        ("deploy site web --remove --exclude .env", "the whole service"),
    ],
)
def test_wrong_usage_gets_advice(words, advice):
    said = command(*words.split(), code=64).stderr
    assert advice in said and f"Usage: streamdiff {words.split()[0]}" in said


def test_a_version_lacks_git_even_if_an_earlier_push_has_sent_it(fleet, tmp_path):
    write_tree(fleet.site, {".git/config": b"secret", "module/.git": b"link", ".gitignore": b"", "module/a": b"a"})
    command("push", fleet.site, "--keyspace=site", "--atomic", "--tag=stable")
    assert ".git/config" in fleet.publish("one", "--dry-run").stdout
    assert "2 files changed (2 deleted)" in fleet.publish("one").stdout
    command("deploy", "site", tmp_path / "web", "--once")
    assert [path.name for path in (tmp_path / "web/current").rglob(".git*")] == [".gitignore"]
    repeated = fleet.publish("one").stdout
    assert "already on stable" in repeated and "Undo" not in repeated


def test_an_empty_or_missing_source_leaves_the_channel_alone(fleet, tmp_path):
    fleet.publish("one")
    command("publish", write_tree(tmp_path / "empty", {".git/HEAD": b"main"}), "site", code=5)
    command("publish", tmp_path / "missing", "site", code=1)
    assert stable() == 1


@pytest.mark.parametrize("newest", ["preview", "withdrawn"])
def test_the_guard_judges_what_the_channel_would_lose(fleet, tmp_path, newest):
    fleet.publish("one")
    other = write_tree(tmp_path / "other", {"error.log": b"the build has failed"})
    command("publish", other, "site:preview" if newest == "preview" else "site", "--delete-anyway", "--allow=no-index")
    if newest == "withdrawn":
        command("rollback", "site")
    again = ("publish", other, "site", "--allow=withdrawn,no-index")
    assert "2 of the 2 files" in command(*again, code=5).stderr
    assert "style.css" in command(*again, "--dry-run", code=5).stdout
    assert stable() == 1
    assert "v3 to stable: 1 file changed," in fleet.publish("two").stdout
    command("verify", fleet.site, "--keyspace=site", "--at=stable")


def test_the_guard_holds_after_a_wait_for_another_push(fleet, server, tmp_path):
    fleet.publish("one")
    other = write_tree(tmp_path / "other", {"core": random.Random(1).randbytes(500_000)})
    preview = ["push", other, "--keyspace=site", "--delete-anyway"]
    with held_command(tmp_path, *preview, server=server, after=200_000) as (push, hold):
        publish = fleet.start("publish", other, "site", "--allow=no-index")
        publish.wait_until(lambda: "waiting" in publish.stderr.read_text(), "the wait for the other push")
        hold.resume()
        assert push.process.wait(90) == 0
    assert publish.process.wait(90) == 5 and stable() == 1


def test_the_next_checkpoint_passes_the_guard_after_a_rollback(fleet, tmp_path):
    for step in [100, 200, 300]:
        files = {f"checkpoint-{step}/weights": random.Random(step).randbytes(50_000)}
        command("publish", write_tree(tmp_path / str(step), files), "site")
        if step == 200:
            command("rollback", "site")
    assert stable() == 3


@pytest.mark.main_rows("model")
@pytest.mark.parametrize("source", ["model", "model/weights"])
def test_a_kept_base_gives_a_patch(fleet, tmp_path, source):
    weights = bytearray(random.Random(1).randbytes(2 << 20))
    for version in range(2):
        weights[::4096] = bytes([version]) * 512
        write_tree(tmp_path / "model", {"weights": bytes(weights), ".git/HEAD": bytes([version])})
        result = json.loads(command("publish", tmp_path / source, "model", "--keep-base", "--json").stdout)
    assert result["patched"] and result["bytes_sent"] < 50_000 and result["previous_version"] == 1
    command("deploy", "model", tmp_path / "web", "--once")
    assert (tmp_path / "web/current/weights").read_bytes() == weights


def test_a_single_deploy_does_not_go_back_to_a_restored_backup(fleet, tmp_path):
    def deploy(name, *flags, code=0):
        done = command("deploy", "site", tmp_path / name, "--once", *flags, code=code)
        assert ("--accept-loss" in done.stderr) == (code == 5)
        return (tmp_path / name / "current/index.html").read_text()

    fleet.publish("one")
    assert deploy("holding") == "one"
    command("snapshot", "export", tmp_path / "backup.sdx")
    fleet.publish("two")
    assert deploy("holding") == deploy("accepting") == "two"
    command("snapshot", "restore", tmp_path / "backup.sdx", "--versions", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        address = f"--server={restored.address}"
        assert deploy("holding", address, code=5) == deploy("accepting", address, code=5) == "two"
        assert deploy("accepting", address, "--accept-loss") == deploy("accepting", address) == "one"
        fleet.publish("three", address)
        assert deploy("holding", address) == "three"


def test_deploy_creates_the_parents_of_its_destination(fleet, tmp_path):
    fleet.publish("one")
    command("deploy", "site", tmp_path / "srv/www/site", "--once")
    assert (tmp_path / "srv/www/site/current/index.html").read_text() == "one"
    assert "cannot create" in command("deploy", "site", fleet.site / "index.html/a/b", code=5).stderr


def test_publish_waits_for_a_machine_on_which_a_single_deploy_has_just_run(fleet, tmp_path):
    fleet.publish("one")
    fleet.deploy("web")
    command("deploy", "site", tmp_path / "web", "--name=web", "--once", "--accept-loss")
    assert "failed on 1 machine" in fleet.publish("bad", code=1).stderr


@pytest.mark.parametrize("source", ["site", "site/model.bin"])
def test_publish_refuses_a_file_that_is_still_being_written(fleet, tmp_path, source):
    for published in (0, 1):
        with open(fleet.site / "model.bin", "wb", buffering=0) as download:
            download.write(random.Random(published).randbytes(100_000))
            assert "still writing model.bin" in command("publish", tmp_path / source, "site", code=5).stderr
            download.write(b"the rest")
        assert f"published site v{published + 1} " in command("publish", tmp_path / source, "site").stdout


def test_single_deploys_share_a_destination_and_follow_a_rollback(fleet, server, tmp_path):
    def deploy_together():
        workers = [fleet.start("deploy", "site", tmp_path / "web", "--once") for _ in range(4)]
        assert [worker.process.wait(90) for worker in workers] == [0] * 4, [each.stderr.read_text() for each in workers]
        return (tmp_path / "web/current/index.html").read_text()

    assert "no keyspace" in command("deploy", "site", tmp_path / "web", "--once", code=1).stderr
    for content in ["one", "two"]:
        fleet.publish(content)
        assert deploy_together() == content
    server.stop()
    server.start()
    command("rollback", "site")
    assert deploy_together() == "one"
    fleet.publish("three")
    command("deploy", "site", tmp_path / "web", "--once", "--check=false", code=1)
    assert deploy_together() == "three"


def test_a_failed_version_fails_again_until_it_is_rolled_back(fleet, server, tmp_path):
    fleet.publish("one")
    fleet.deploy("web")
    failed = fleet.publish("bad", "--server", server.address, code=1)
    assert f"0 of 1 machine runs v2. Undo: streamdiff rollback site --server {server.address}\n" in failed.stdout
    assert "rollout retry" in fleet.publish("bad", code=1).stderr
    result = json.loads(command("rollback", "site", "--json").stdout)
    assert (result["previous_version"], result["version"], result["rollout"]["running"]) == (2, 1, 1)
    assert (tmp_path / "web/current/index.html").read_text() == "one"
    command("rollback", "site", code=5)


def test_the_undo_command_skips_a_version_that_the_machines_have_rejected(fleet):
    fleet.publish("one")
    fleet.deploy("web")
    fleet.publish("bad", code=1)
    wait_until(lambda: ask("rollout", "status")["machines"][0]["version"] == 1, 90, "the machine to go back")
    undo = fleet.publish("three").stdout.split("Undo: streamdiff ")[1].split()
    assert "from v3 to v1 on stable. 1 of 1 machine runs v1" in command(*undo).stdout
    assert "already rolled back" in command("rollback", "site", code=5).stderr
    assert "no channel stabel" in command("rollback", "site:stabel", "--to=v1", code=1).stderr
    assert "version log site`" in command("rollback", "site:stabel", code=1).stderr
    assert "the machines of site follow stable" in fleet.publish("four", to="site:stabel").stderr


def test_a_machine_that_falls_silent_fails_one_publish_and_is_named_by_the_next(fleet):
    fleet.publish("one")
    machine = fleet.deploy("web", "stable", "--interval=2s")
    publish = fleet.held_publish("two")
    machine.process.kill()
    assert publish.process.wait(90) == 1 and "1 machine fell silent" in publish.stderr.read_text()
    assert "already silent on stable: web" in fleet.publish("three").stderr
    assert "a canary is already silent" in fleet.publish("four", "--via=stable", to="site:wide", code=1).stderr


def test_a_wait_that_ends_early_still_reports_the_version(fleet):
    fleet.publish("one")
    fleet.deploy("web")
    overtaken = fleet.held_publish("two")
    late = fleet.publish("three", "--timeout=1ms", code=1)
    assert "published site v3" in late.stdout and "timed out" in late.stderr
    assert overtaken.process.wait(90) == 1 and "has moved to v3" in overtaken.stderr.read_text()
    # That hint would withdraw the other publisher's version.
    assert "Undo" not in overtaken.stdout.read_text()
    assert json.loads(fleet.publish("four", "--no-wait", "--json").stdout)["rollout"] is None


def test_via_needs_a_canary(fleet):
    assert "not promoted" in fleet.publish("one", "--via=canary", code=1).stderr
    fleet.publish("one")
    assert "nothing was published" in fleet.publish("two", "--via=canary", code=1).stderr
    assert len(ask("version", "log")["versions"]) == 1


@pytest.mark.main_rows("newer version", "moved back", "interrupt")
@pytest.mark.parametrize("meanwhile", ["newer version", "moved", "moved back", "interrupt"])
def test_via_promotes_only_its_own_version_to_an_unmoved_channel(fleet, meanwhile):
    fleet.publish("one")
    fleet.publish("one", to="site:canary")
    fleet.deploy("canary", "canary")
    publish = fleet.held_publish("two", "--via=canary", "--json")
    fleet.publish("three", to="site" if meanwhile.startswith("moved") else "site:other")
    if meanwhile == "moved back":
        command("rollback", "site")
    if meanwhile == "interrupt":
        publish.process.terminate()
        wait_until(lambda: publish.process.poll() is not None, 90, "the publish to end")
    (fleet.work / "hold").unlink()
    expected = {"newer version": (0, 2), "moved": (5, 3), "moved back": (5, 1), "interrupt": (-signal.SIGTERM, 1)}
    assert (publish.process.wait(90), stable()) == expected[meanwhile]
    assert publish.lines()[0]["promoted"] == (meanwhile == "newer version")
