"""What the verbs say and do in an incident. IncidentTests and BatchJobTests have the decisions."""

import re

import pytest

from batch_fleet import BatchFleet, batches, machine_report, output
from initialized_server import command
from streamdiff_tools import wait_until
from verb_fleet import ask, stable


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as running:
        running.publish("one")
        yield running


def test_a_return_halts_after_a_migration_and_a_fix_starts(fleet, tmp_path):
    fleet.add("a", "b", "c")
    job = fleet.held_release(3, "two")
    (tmp_path / "refuse-v1").touch()
    (tmp_path / "refuse-v2").touch()
    fleet.resume()
    code, said = output(job)
    assert code == 1 and "The return to v1 has halted, because v1 did not start on" in said, said
    assert "back on" not in said
    ways_out = r"1 machine still runs the dropped v2.*publish a fix.*`streamdiff rollback site:stable --to v1"
    assert re.search(ways_out, said) and re.search(ways_out, command("rollback", "site", code=5).stderr)
    status = command("status", "site").stdout
    assert "1 machine still runs the dropped v2" in status and "rollback site:stable --to v1" in status
    assert (batches()["phase"], batches()["halted"]) == ("returning", True)
    assert sorted(map(fleet.live, "abc")) == ["one", "one", "two"]

    fixed = fleet.publish("fix", "--batch=1")
    assert "the channel moves first" in fixed.stderr and "3 of 3 machines run v3" in fixed.stdout
    assert not ask("version", "moves", "stable")["moves"][0]["rollback"]


def test_a_return_without_a_machine_left_to_protect_names_those_that_are_down(fleet, tmp_path):
    fleet.add("web")
    job = fleet.held_release(1, "two", "--bake=1h")
    fleet.resume()
    job.wait_until(lambda: machine_report("web")["turn"] == "baking", "the bake")
    (tmp_path / "refuse-v1").touch()
    command("rollback", "site", code=1)
    code, said = output(job)
    assert code == 1 and "v1 has not started on web" in said and "publish a fix" in said, said


def test_a_rollback_in_batches_continues_a_halted_return(fleet, tmp_path):
    fleet.add("a", "b", "c")
    job = fleet.held_release(3, "two", "--bake=1h", "--batch=100%")
    fleet.resume()
    job.wait_until(lambda: batches()["machines"]["baking"] == 3, "the bake")
    (tmp_path / "refuse-v1").touch()
    for remaining in ("2 machines still run", "1 machine still runs"):
        assert remaining in command("rollback", "site", "--to=v1", "--batch=1", code=1).stderr
    (tmp_path / "refuse-v1").unlink()
    assert "3 of 3 machines run v1" in command("rollback", "site", "--to=v1").stdout


def test_a_version_that_never_starts_is_named_and_a_rollback_ends_the_wait(fleet, tmp_path):
    machine = fleet.add("web")["web"]
    (tmp_path / "sick-web-v2").touch()
    (fleet.site / "index.html").write_text("two")
    job = fleet.start("publish", fleet.site, "site")
    notice = r"its health check has failed for [\d.]+ s: web is \S*sick 0+"
    job.wait_until(lambda: re.search(f"web on v2: {notice}$", job.stderr.read_text(), re.M), "the notice")
    assert re.search(notice, command("status", "site").stdout) and "\x1b" not in job.stderr.read_text()
    report = machine_report("web")
    assert (report["state"], report["failure"]) == ("behind", None)
    assert report["failing_check"]["seconds"] >= 5 and len(report["failing_check"]["output"]) == 160

    assert "1 of 1 machine runs v1" in command("rollback", "site").stdout
    log = machine.stderr.read_text()
    assert "connecting" in log and "because the channel was rolled back" in log and "it is ended in" not in log
    assert machine_report("web")["failing_check"] is None


def test_a_sick_machine_is_named_and_does_not_stop_the_undo(fleet, tmp_path):
    machines = fleet.add("a", "b", "sick")
    undo = fleet.publish("two", "--batch=1").stdout.split("Undo: streamdiff ")[1].split()
    assert undo[:4] == ["rollback", "site", "--batch", "1"]
    (tmp_path / "sick-sick").touch()
    machines["sick"].wait_until(lambda: machine_report("sick")["healthy"] is False, "two failed checks")
    rollback = fleet.start(*undo)
    rollback.wait_until(lambda: stable() == 1 and batches() is None, "the end of the rollback")
    assert [fleet.live(name) for name in "ab"] == ["one", "one"] and machine_report("sick")["state"] != "current"


def test_a_rollback_skips_a_version_that_was_unhealthy(fleet, tmp_path):
    machine = fleet.add("web")["web"]
    fleet.publish("two")
    (tmp_path / "sick-web-v2").touch()
    machine.wait_until(lambda: machine_report("web")["healthy"] is False, "two failed checks")
    assert re.search("already unhealthy: web.*--max-failures 1", fleet.publish("three", "--batch=1").stderr)
    said = command("rollback", "site").stderr
    assert stable() == 1 and "skipped v2" in said and "rollback site --to v2" in said


def test_an_operators_drop_refuses_the_queued_job(fleet):
    fleet.add("web")
    fleet.publish("two", "--bake=1h", "--no-wait")
    (fleet.site / "index.html").write_text("three")
    queued = fleet.start("publish", fleet.site, "site", "--batch=1")
    queued.wait_until(lambda: "waiting for the rollout of v2" in queued.stderr.read_text(), "the queue")
    queued.wait_until(lambda: machine_report("web")["turn"] == "baking", "the bake")
    status = command("status", "site").stdout
    assert "1 on v2" in status and not re.search(r"^web ", status, re.M), status
    command("rollback", "site", "--message=Checkout fails")
    code, said = output(queued)
    assert code == 5 and "was rolled back to v1" in said and "Checkout fails" in said, said
    assert (stable(), fleet.live("web"), batches()["phase"]) == (1, "one", "dropped")


def test_a_release_in_batches_checks_its_fleet_first(fleet):
    machine = fleet.deploy("web", "stable", "--interval=1s")
    assert "expected 2 machines" in fleet.publish("two", "--batch=1", "--expect=2", code=1).stderr
    assert (stable(), fleet.live("web")) == (1, "one")
    assert "no machine has --health" in fleet.publish("two", "--bake=1ms").stderr
    released = stable()
    machine.process.kill()
    wait_until(lambda: fleet.states() == {"web": "silent"}, 90, "the silence", pause=0.2)
    said = fleet.publish("three", "--batch=1", "--timeout=1s", code=1).stderr
    assert "all of its machines are silent (web)" in said and "rollout forget" in said and stable() == released
    (fleet.site / "index.html").write_text("four")
    job = fleet.start("publish", fleet.site, "site", "--batch=1")
    job.wait_until(lambda: "are silent: waiting" in job.stderr.read_text(), "the wait")
    fleet.start("deploy", "site", fleet.work / "web", "--name=web")
    assert output(job)[0] == 0 and fleet.live("web") == "four"
