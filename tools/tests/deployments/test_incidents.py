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


def offered(text):
    """The arguments of the commands that an output offers, in order."""
    return re.findall(r"^To [^:]*: streamdiff (.*)$", text, re.M)


def test_a_return_halts_after_a_migration_and_a_fix_starts(fleet, tmp_path):
    fleet.add("a", "b", "c")
    job = fleet.held_release(3, "two")
    (tmp_path / "refuse-v1").touch()
    (tmp_path / "refuse-v2").touch()
    fleet.resume()
    code, said = output(job)
    assert code == 1 and "The rollback to v1 has halted, and 1 machine still runs the dropped v2\n" in said, said
    assert re.search(r"^v1 has not started on \w, \w; the rollback resumes", said, re.M) and "back on" not in said
    assert max(map(len, job.stdout.read_text().splitlines())) < 120
    ways = [
        "publish SOURCE site:stable --batch 1",
        "rollback site:stable --to v1 --batch 1",
        "rollback site:stable --to v2 --batch 1",
    ]
    status = command("status", "site").stdout
    assert offered(command("rollback", "site", code=5).stderr) == offered(status) == ways
    ways[0] = ways[0].replace("SOURCE", str(fleet.site))
    assert offered(said) == ways
    assert "1 machine still runs the dropped v2" in status
    assert re.search(r"^v2 .* dropped from stable ", command("version", "log", "site").stdout, re.M)
    repeated = fleet.publish("two", "--batch=1", "--timeout=1s", code=5).stderr
    assert "has halted" in repeated and offered(repeated) == ways and stable() == 1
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
    assert code == 1 and "v1 has not started on web" in said and offered(said)[0].startswith("publish"), said


def test_a_rollback_in_batches_continues_a_halted_return(fleet, tmp_path):
    fleet.add("a", "b", "c")
    job = fleet.held_release(3, "two", "--bake=1h", "--batch=100%")
    fleet.resume()
    job.wait_until(lambda: batches()["machines"]["baking"] == 3, "the bake")
    (tmp_path / "refuse-v1").touch()
    for remaining in ("2 machines still run", "1 machine still runs"):
        assert remaining in command("rollback", "site", "--to=v1", "--batch=1", code=1).stdout
    (tmp_path / "refuse-v1").unlink()
    assert "3 of 3 machines run v1" in command("rollback", "site", "--to=v1").stdout


def test_a_halted_return_resumes_and_the_repeated_job_keeps_its_bake(fleet, tmp_path):
    fleet.add("a", "b")
    job = fleet.held_release(2, "two", "--bake=1h", "--batch=100%")
    fleet.resume()
    job.wait_until(lambda: batches()["machines"]["baking"] == 2, "the bake")
    (tmp_path / "refuse-v1").touch()
    assert "halted" in command("rollback", "site", "--to=v1", "--batch=1", code=1).stdout
    job = fleet.start("publish", fleet.site, "site", "--batch=1", "--bake=1h", "--allow=withdrawn")
    job.wait_until(lambda: "for it to resume" in job.stderr.read_text(), "the wait")
    (tmp_path / "refuse-v1").unlink()
    job.wait_until(lambda: batches()["phase"] == "advancing" and batches()["machines"]["baking"] == 1, "the bake")
    assert stable() == 1 and sorted(map(fleet.live, "ab")) == ["one", "two"]


def test_the_leader_halts_a_fix_that_dies_in_its_bake(fleet, tmp_path):
    fleet.add("a", "b", "c")
    job = fleet.held_release(3, "two", "--bake=1h", "--batch=100%")
    fleet.resume()
    job.wait_until(lambda: batches()["machines"]["baking"] == 3, "the bake")
    (tmp_path / "refuse-v1").touch()
    command("rollback", "site", "--to=v1", "--batch=1", code=1)
    (fleet.site / "index.html").write_text("fix")
    fix = fleet.start("publish", fleet.site, "site", "--batch=1", "--bake=1h")
    fix.wait_until(lambda: stable() == 3 and "current" in fleet.states().values(), "the first batch")
    for name in "abc":
        (tmp_path / f"sick-{name}-v3").touch()
    code, said = output(fix)
    assert code == 1 and "The move has halted" in said and "site v3 failed on" in said and "no bake" not in said, said
    assert "two" in map(fleet.live, "abc")
    assert offered(said)[0] == f"publish {fleet.site} site:stable --batch 1 --bake 1h"


def test_the_first_way_out_of_a_halted_rollback_restarts_nothing(fleet, tmp_path):
    fleet.add("a", "b")
    fleet.publish("two")
    (tmp_path / "refuse-v1").touch()
    halted = command("rollback", "site", "--batch=1", code=1)
    assert "halted" in halted.stdout and "failed on" in halted.stdout
    assert offered(halted.stderr)[0] == "rollback site:stable --to v2 --batch 1"
    assert re.search(r"^v2 .* withdrawn from stable ", command("version", "log", "site").stdout, re.M)
    starts = fleet.starts()
    assert "2 of 2 machines run v2" in command(*offered(halted.stderr)[0].split()).stdout
    assert fleet.starts() == starts and offered(command("status", "site").stdout) == []


def test_a_machine_that_was_unhealthy_stays_on_the_chosen_version_even_after_a_restart(fleet, tmp_path):
    machine = fleet.add("web")["web"]
    fleet.publish("two")
    (tmp_path / "sick-web").touch()
    record = tmp_path / "web/.streamdiff-atomic/failures"
    machine.wait_until(lambda: record.exists() and record.stat().st_size > 0, "the record of the outage")
    machine.process.terminate()
    machine.process.wait()
    command("rollback", "site", "--no-wait")
    machine = fleet.machine("web", "--exec-timeout=1s")
    machine.wait_until(lambda: fleet.starts().count(("web", 1)) >= 2, "the second attempt")
    assert fleet.starts()[:3] == [("web", 2), ("web", 1), ("web", 1)]
    assert "the withdrawn v2 was unhealthy too" in machine_report("web")["failure"]["message"]
    assert "1 of 1 machine is on v1, but 1 is not healthy" in command("rollback", "site", "--to=v1", code=1).stdout
    (tmp_path / "sick-web").unlink()
    machine.wait_until(lambda: fleet.states() == {"web": "current"}, "the recovery")


def test_a_machine_that_has_missed_a_rollback_ends_on_the_last_good_version(fleet):
    machine = fleet.add("web")["web"]
    fleet.publish("two")
    machine.process.terminate()
    machine.process.wait()
    command("rollback", "site", "--no-wait")
    fleet.publish("bad", "--no-wait")
    machine = fleet.machine("web")
    machine.wait_until(lambda: len(fleet.starts()) == 4 and machine_report("web")["exec"], "the last good version")
    assert [version for _, version in fleet.starts()] == [2, 3, 2, 1]
    assert fleet.live("web") == "one" and machine_report("web")["failure"]["version"] == 3


def test_canaries_that_keep_a_dropped_version_are_named(fleet, tmp_path):
    fleet.publish("one", to="site:canary")
    fleet.add("bird", channel="canary")
    fleet.add("web", flags=("--exec-timeout=1s",))
    (tmp_path / "sick-web-v2").touch()
    said = fleet.publish("two", "--via=canary", "--batch=1", code=1).stderr
    assert "canary still names v2, and each canary that has started it goes on serving it" in said
    assert offered(said) == ["rollback site:canary --to v1 --batch 1"]
    assert offered(command("status", "site").stdout) == [
        "rollback site:canary --to v1",
        "publish SOURCE site:stable --batch 1",
    ]
    command(*offered(said)[0].split())
    assert fleet.live("bird") == "one"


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
