"""Releases beside failed versions, rollbacks, other channels and a fleet that changes."""

import json
import random
import shutil

import pytest

from initialized_server import command
from local_files import write_tree
from lock_step import LockStep, run_in_lock_step
from proxy_faults import Hold
from streamdiff_tools import wait_until
from tcp_proxy import Proxy
from verb_fleet import Fleet, ask, stable


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as running:
        running.publish("one")
        yield running


def retained():
    return [each["version"] for each in ask("version", "log")["versions"]]


def test_a_rollback_skips_failed_versions_that_would_have_displaced_the_good_one(fleet):
    fleet.deploy("web")
    ask("version", "keep", "1")
    fleet.publish("bad 2", "--no-wait")
    assert "--to v1" in fleet.publish("bad 3", code=1).stdout
    assert json.loads(fleet.publish("harmful", "--json").stdout)["undo_version"] == 1
    assert retained() == [4, 3, 1]
    done = command("rollback", "site")
    assert "from v4 to v1" in done.stdout and "skipped v3, v2 (failed" in done.stderr
    assert fleet.live("web") == "one"
    assert ask("version", "moves", "stable")["moves"][0]["rollback"]
    assert "already rolled back" in command("rollback", "site", code=5).stderr
    ask("version", "untag", "stable", "--yes")
    assert retained() == [4]


def test_a_new_machine_takes_the_last_good_version_once_the_others_have_failed(fleet):
    fleet.publish("bad")
    alone = fleet.deploy("first", state="failed")
    alone.wait_until(lambda: alone.stderr.read_text().count("--exec failed") >= 2, "a second attempt")
    assert fleet.live("first") == "bad"
    second = fleet.deploy(
        "second", "stable", f'--check=cat "$STREAMDIFF_TREE/index.html" >> {fleet.work}/checked', state="failed"
    )
    second.wait_until(lambda: fleet.live("second") == "one", "the last good version")
    assert (fleet.work / "checked").read_text() == "badone"
    assert "2 of 2 machines run v3" in fleet.publish("three").stdout


def test_a_rollback_wins_over_a_job_that_is_uploading(fleet, server):
    fleet.publish("two")
    (fleet.site / "video").write_bytes(random.Random(1).randbytes(500_000))
    hold = Hold(200_000)
    with Proxy(server.address, hold) as proxy:
        job = fleet.start("publish", fleet.site, "site", "--json", "--server", proxy.address)
        job.wait_until(lambda: hold.is_holding, "the upload")
        command("rollback", "site", "--message=Checkout fails")
        hold.resume()
        assert job.process.wait(90) == 5
    assert "Checkout fails" in job.stderr.read_text()
    assert [(each["version"], each["moved"]) for each in job.lines()] == [(3, False)]
    assert (stable(), retained()) == (1, [3, 2, 1])
    (fleet.site / "video").unlink()
    refusal = fleet.publish("two", code=5).stderr
    assert "was withdrawn from stable by" in refusal and "Checkout fails" in refusal
    assert "going from v2 back to v1" in refusal
    assert "withdrawn" not in fleet.publish("two", "--allow=withdrawn").stderr and stable() == 4


@pytest.mark.parametrize(("is_withdrawn", "expected"), [(False, (0, 3)), (True, (5, 1))])
def test_a_move_is_conditional_on_the_read_before_it(fleet, server, is_withdrawn, expected):
    (fleet.site / "index.html").write_text("two")
    with LockStep("publish", fleet.site, "site", "--no-wait", server=server) as job:
        job.run(until=lambda: 2 in retained())
        # One more flight answers the read. The relay then holds the move.
        flights = []
        job.run(until=lambda: flights, alter=lambda flight: flights.extend(flight))
        assert stable() == 1
        fleet.publish("three")
        if is_withdrawn:
            command("rollback", "site")
        job.run()
        assert (job.command.returncode, stable()) == expected, job.output
        assert "Undo" not in job.output[0]


def test_the_move_takes_two_round_trips_and_so_does_a_rollback(fleet, server):
    (fleet.site / "index.html").write_text("two")
    with LockStep("publish", fleet.site, "site", "--no-wait", server=server) as job:
        job.run(until=lambda: 2 in retained())
        assert job.run() == 2 and stable() == 2
    single_call = run_in_lock_step("version", "moves", "stable", "--keyspace=site", server=server).round_trips
    assert run_in_lock_step("rollback", "site", "--no-wait", server=server).round_trips == single_call + 1


def test_promote_takes_only_a_proven_version_that_was_not_withdrawn(fleet):
    assert "no channel canary" in command("promote", "site", code=1).stderr
    fleet.publish("two", to="site:canary")
    assert "not promoted" in command("promote", "site", code=1).stderr
    fleet.deploy("canary", "canary")
    command("promote", "site", "--if-version=v1", code=5)
    assert "promoted site v2 to stable" in command("promote", "site").stdout
    assert "nothing changed" in command("promote", "site").stdout
    assert "streamdiff rollback site:canary --to v1" in command("rollback", "site").stderr
    assert "--allow withdrawn" in command("promote", "site", code=5).stderr
    assert json.loads(command("promote", "site", "--allow=withdrawn", "--json").stdout)["promoted"]
    fleet.publish("hotfix")
    assert "older than v3" in command("promote", "site", code=5).stderr
    fleet.publish("bad", to="site:canary", code=1)
    assert "failed on 1 machine" in command("promote", "site", code=1).stderr
    assert stable() == 3


def test_promote_judges_what_the_target_would_lose(fleet, tmp_path):
    def stage(name, files):
        command("publish", write_tree(tmp_path / name, files), "site:canary", "--delete-anyway", "--allow=no-index")

    stage("partial", {"index.html": b"closed", "app-1.0.jar": random.Random(1).randbytes(50_000)})
    fleet.deploy("canary", "canary")
    command("promote", "site")
    stage("renamed", {"home.html": b"closed", "app-1.1.jar": random.Random(2).randbytes(50_000)})
    command("promote", "site")
    stage("failed", {"error.log": b"the build has failed"})
    assert "2 of the 2 files" in command("promote", "site", code=5).stderr and stable() == 3
    command("promote", "site", "--delete-anyway")
    assert stable() == 4


def test_a_machine_that_stops_cleanly_fails_only_a_job_that_expects_it(fleet):
    machine = fleet.deploy("web", "stable", "--interval=2s")
    job = fleet.held_publish("two")
    machine.process.terminate()
    assert job.process.wait(90) == 0 and "stopped, and not counted: web" in job.stderr.read_text()
    assert "expected 1 machine, but stabel has 0" in fleet.publish("two", "--expect=1", to="site:stabel", code=1).stderr


@pytest.mark.parametrize("backup", ["export", "copy"])
def test_the_restored_content_releases_the_holds_without_a_new_version(fleet, server, tmp_path, backup):
    saved = tmp_path / "saved"
    if backup == "export":
        command("snapshot", "export", tmp_path / "backup.sdx")
        command("snapshot", "restore", tmp_path / "backup.sdx", "--versions", "--data-dir", saved)
    else:
        server.stop()
        shutil.copytree(server.data_dir, saved)
        server.start()
    fleet.publish("two")
    fleet.deploy("web")
    server.stop()
    shutil.rmtree(server.data_dir)
    shutil.move(saved, server.data_dir)
    server.start()
    wait_until(lambda: fleet.states() == {"web": "failed"}, 90, "the hold")
    before = retained()
    assert "1 of 1 machine runs v1" in fleet.publish("one").stdout
    assert (fleet.live("web"), retained()) == ("one", before)
