"""Releases in batches and health checks, beside the other features. BatchTests has the decisions."""

import json
import re
import shutil

import pytest

from batch_fleet import BatchFleet, batches, machine_report, output
from initialized_server import command
from local_files import write_tree
from streamdiff_tools import wait_until
from verb_fleet import ask, stable


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with BatchFleet(tmp_path) as running:
        assert "reports" not in running.publish("one", "--batch=1").stderr
        yield running


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("publish . site --batch 0", "a share from 1% to 100%"),
        ("promote site --max-failures 1", "needs --batch"),
        ("rollback site --batch 1 --timeout 1ms", "give each batch 1s to"),
    ],
)
def test_wrong_usage_gets_advice(words, advice):
    assert advice in command(*words.split(), code=64).stderr


def test_the_channel_moves_last_although_the_publisher_a_machine_and_the_server_restart(fleet, server, tmp_path):
    machines = fleet.add("a", "b", "c")
    fleet.held_release(2, "two").process.kill()
    command("version", "keep", 1, "--keyspace=site")
    command(
        "publish",
        write_tree(tmp_path / "other", {"file": b"other"}),
        "site:staging",
        "--delete-anyway",
        "--allow=no-index",
    )
    command("deploy", "site", tmp_path / "volume", "--once")
    assert (stable(), fleet.live("volume"), len(fleet.starts())) == (1, "one", 2)
    assert "stable: rolling out v2, batch 2 of 3" in command("status", "site").stdout
    first = fleet.starts()[0][0]
    machines[first].process.kill()
    fleet.machine(first)
    server.kill()
    server.start()
    attached = fleet.start("publish", fleet.site, "site", "--batch=1")
    attached.wait_until(lambda: "watching" in attached.stderr.read_text(), "the command to attach")
    progress = "rollout of v2 on stable: batch 2 of 3"
    attached.wait_until(lambda: progress in attached.stderr.read_text(), "the batch's line")
    fleet.resume()
    code, said = output(attached)
    assert said.count(progress) == 1
    assert code == 0 and "3 of 3 machines run v2. Undo" in said
    assert sorted(fleet.starts()) == [("a", 2), ("b", 2), ("c", 2)] and batches() is None


def test_a_failed_release_reaches_one_machine_and_counts_as_a_rollback(fleet):
    fleet.publish("two")
    fleet.add("a", "b", "c")
    said = fleet.publish("bad", "--batch=1", code=1).stdout
    name = fleet.starts()[0][0]
    reason = f"v3 failed on {name}: --exec failed (exit code 1)"
    state = f"Channel stable stays on v2: {name} is back on v2, and the other 2 machines never left it"
    assert said.splitlines() == [state, f"site {reason}"]
    assert reason in command("status", "site").stdout
    assert "already rolled back" in command("rollback", "site", code=5).stderr
    assert reason in command("rollout", "wait", "v3", "--all", "--keyspace=site", code=1).stderr
    repeated = fleet.publish("bad", "--batch=1", "--max-failures=1", "--json", code=1)
    assert "streamdiff: rollout of" not in repeated.stderr
    again = json.loads(repeated.stdout)
    assert (again["moved"], again["rollout"]["outcome"], again["batches"]["halt"]["failures"]) == (False, "failed", 2)
    assert [version for _, version in fleet.starts()] == [3, 2] * 3 and stable() == 2


def test_an_earlier_batch_that_becomes_unhealthy_takes_all_back_with_their_data(fleet, tmp_path):
    fleet.add("a", "b", flags=("--keep=1", "--exclude=.env", "--shared=uploads/", "--spread=1h"))
    for name in "ab":
        write_tree(tmp_path / name / "current", {".env": b"secret", "uploads/photo": b"photo"})
    # The way back deletes more than half of the files.
    write_tree(fleet.site, {f"new/{number}": b"%d" % number for number in range(200)})
    job = fleet.held_release(2, "two")
    (first, _), (second, _) = fleet.starts()
    (tmp_path / f"sick-{first}-v2").touch()
    job.wait_until(lambda: batches()["phase"] == "returning", "the drop")
    job.wait_until(lambda: machine_report(first)["turn"] == "ready", "the machine to wait for its turn")
    fleet.resume()
    code, said = output(job)
    assert code == 1 and re.search(rf"v2 failed on {first}: its health check failed after \d", said)
    assert fleet.starts()[2:] == [(first, 1), (second, 1)]
    assert all((tmp_path / name / "current" / path).exists() for name in "ab" for path in (".env", "uploads/photo"))


def test_the_machines_of_a_dropped_fix_do_not_start_the_failed_version_again(fleet):
    fleet.add("web")
    fleet.publish("bad", code=1)
    job = fleet.held_release(3, "fix", "--bake=1h")
    fleet.resume()
    job.wait_until(lambda: machine_report("web")["turn"] == "baking", "the bake")
    command("rollback", "site", "--no-wait")
    assert output(job)[0] == 1
    assert [version for _, version in fleet.starts()] == [2, 1, 3, 1] and fleet.live("web") == "one"


@pytest.mark.parametrize(
    ("words", "content"),
    [
        ("rollback site --if-version v2", "one"),
        ("version tag v1 stable --move --keyspace site", "one"),
        ("push SITE site; version tag v3 stable --move --keyspace site", "fix"),
    ],
)
def test_another_command_ends_a_bake(fleet, words, content):
    fleet.add("a", "b")
    job = fleet.held_release(1, "two", "--bake=1h")
    fleet.resume()
    job.wait_until(lambda: "batch 1 of 2, baking for 1h" in batches()["summary"], "the bake")
    (fleet.site / "index.html").write_text("fix")
    for line in words.split(";"):
        command(*line.replace("SITE", str(fleet.site)).split())
    code, said = output(job)
    assert code == 1 and "site v2 was dropped" in said
    fleet.wait_for(content, "a", "b")
    assert [version for _, version in fleet.starts()].count(2) == 1


def test_a_rollback_ends_the_wait_for_a_candidate_that_never_becomes_healthy(fleet, tmp_path):
    machine = fleet.add("web")["web"]
    (tmp_path / "sick-web-v2").touch()
    fleet.held_release(1, "two")
    fleet.resume()
    assert "dropped v2; site v1 stays on stable. 1 of 1" in command("rollback", "site").stdout
    machine.wait_until(lambda: "not healthy yet" in machine.stderr.read_text(), "the machine's reason")


def test_a_failed_rollback_holds_the_machines_until_the_next_one(fleet, tmp_path):
    fleet.publish("two")
    fleet.add("a", "b")
    (tmp_path / "refuse-v1").touch()
    assert "halted with 0 of 2 machines on v1" in command("rollback", "site", "--batch=1", code=1).stdout
    wait_until(lambda: len(fleet.starts()) == 2, 90, "the machine's way back")
    assert (stable(), fleet.live("a"), fleet.live("b")) == (1, "two", "two")
    (tmp_path / "refuse-v1").unlink()
    for flags in ([], ["--to=v1"]):
        refusal = command("rollback", "site", *flags, code=5).stderr
        assert "has halted" in refusal and "--to v2 --batch 1" in refusal and "--to v1 --batch 1" in refusal
    assert len(fleet.starts()) == 2
    assert "2 of 2 machines run v1" in command("rollback", "site", "--batch=all").stdout
    command("rollback", "site", code=5)


def test_a_tolerated_loss_is_named_and_a_second_release_waits(fleet, tmp_path):
    machines = fleet.add("a", "b")
    first = fleet.held_release(1, "two", "--max-failures=1")
    (fleet.site / "index.html").write_text("three")
    second = fleet.start("publish", fleet.site, "site", "--batch=1")
    second.wait_until(lambda: "waiting for the rollout of v2" in second.stderr.read_text(), "the queue")
    (tmp_path / "hold-3").touch()
    stopped = fleet.starts()[0][0]
    machines.pop(stopped).process.terminate()
    (code, said), (other,) = output(first), machines
    assert code == 0 and re.search(rf"\b{stopped}\b", said), said
    fleet.resume()
    assert output(second)[0] == 0 and fleet.starts()[1:] == [(other, 2), (other, 3)]


def test_a_canary_that_crashes_in_its_bake_is_not_promoted(fleet, tmp_path):
    fleet.publish("one", to="site:canary")
    fleet.add("canary", channel="canary")
    fleet.add("web")
    job = fleet.held_release(1, "two", "--via=canary", "--bake=1h")
    fleet.resume()
    job.wait_until(lambda: machine_report("canary")["turn"] == "baking", "the bake")
    (tmp_path / "sick-canary-v2").touch()
    code, said = output(job)
    assert code == 1 and "canary is back on v1" in said and "not promoted" in said
    assert "when v2 was dropped" in command("rollback", "site", code=5).stderr
    fleet.publish("three", to="site:canary")
    assert "promoted site v3 to stable" in command("promote", "site", "--batch=50%").stdout
    assert fleet.starts() == [("canary", 2), ("canary", 1), ("canary", 3), ("web", 3)]


def restore_from_export(server, export):
    command("snapshot", "export", export)
    server.stop()
    shutil.rmtree(server.data_dir)
    command("snapshot", "restore", export, "--versions", "--data-dir", server.data_dir)
    server.start()


def test_a_machine_that_meets_a_restored_server_during_a_rollout_takes_its_turn(fleet, server, tmp_path):
    fleet.add("early", "late")["late"].process.kill()
    restore_from_export(server, tmp_path / "backup.sdx")
    wait_until(lambda: fleet.states() == {"early": "current"}, 90, "the first machine")
    release = fleet.held_release(1, "two")
    late = fleet.machine("late")
    wait_until(lambda: "late" in fleet.states(), 90, "the second machine")
    fleet.resume()
    code, said = output(release)
    assert code == 0 and "2 of 2 machines run" in said, said
    assert "restored" not in late.stderr.read_text()
    assert [name for name, _ in fleet.starts()] == ["early", "late"]


def test_a_restored_server_has_no_rollout(fleet, server, tmp_path):
    fleet.add("web")
    assert "rolling out" in fleet.publish("two", "--bake=1h", "--no-wait").stdout
    fleet.wait_for("two", "web")
    restore_from_export(server, tmp_path / "backup.sdx")
    assert (batches(), stable()) == (None, 1)
    wait_until(lambda: fleet.states() == {"web": "failed"}, 90, "the hold")
    assert "1 of 1 machine runs" in fleet.publish("three", "--batch=1").stdout
    assert fleet.live("web") == "three" and ("web", 1) not in fleet.starts()


def test_a_health_check_fails_a_start_but_only_marks_a_good_version(fleet, tmp_path):
    machine = fleet.add("web", flags=("--exec-timeout=3s",))["web"]
    (tmp_path / "sick-web-v2").touch()
    assert "did not become healthy within 3s" in fleet.publish("two", code=1).stderr
    fleet.publish("three")
    (tmp_path / "sick-web-v3").touch()
    machine.wait_until(lambda: "v3 is unhealthy" in machine.stderr.read_text(), "two failed checks")
    machine.wait_until(lambda: ask("rollout", "status")["unhealthy"] == 1, "the report")
    report = machine_report("web")
    assert (report["state"], report["healthy"], report["failure"]["stage"]) == ("failed", False, "health")
    (tmp_path / "sick-web-v3").unlink()
    machine.wait_until(lambda: fleet.states() == {"web": "current"}, "the recovery", pause=0.5)
    assert [version for _, version in fleet.starts()] == [2, 1, 3] and "answer" not in machine.stderr.read_text()


def test_a_machine_without_exec_leaves_a_dropped_candidate_although_the_channel_fails_its_check(fleet, tmp_path):
    words = ["deploy", "site", tmp_path / "a", "--keep=1", "--check", '! grep -q bad "$STREAMDIFF_TREE/index.html"']
    machine = fleet.start(*words)
    command("rollout", "wait", "v1", "--count=1", "--keyspace=site")
    fleet.publish("bad", code=1)
    fleet.publish("three", "--batch=1", "--bake=10m", "--no-wait")
    wait_until(lambda: '"baking"' in json.dumps(ask("rollout", "status")["machines"]), 90, "the bake", pause=0.2)
    assert fleet.live("a") == "three"
    machine.process.terminate()
    machine.process.wait()
    fleet.start(*words)
    command("rollback", "site", code=None)
    fleet.wait_for("one", "a")
    fleet.publish("four", "--batch=1")
    assert fleet.live("a") == "four"
