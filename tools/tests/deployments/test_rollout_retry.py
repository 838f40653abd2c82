"""`rollout retry`, and the end of a delay in the status."""

import json
import re

import pytest

from deployed_machine import Machine
from streamdiff_tools import run, run_json, wait_until
from test_rollout import Site


@pytest.fixture
def machine(tmp_path, server):
    """A follower with a long interval that has gone back from v2."""
    with Machine(tmp_path, server) as machine:
        machine.flags += ["--name=web", "--interval=1h"]
        machine.deploy(1)
        machine.mark("fail-exec-2")
        assert machine.deploy(2)["rolled_back"]
        machine.reports("failed", "exec")
        yield machine


def test_each_command_causes_one_attempt(machine):
    site = Site(machine.work, machine.server)
    assert "asked 1 machine of default to try again: web" in run("rollout", "retry", server=site.server).stdout
    assert site.outcome("v2", 1) == "failed"
    assert machine.ran("exec") == [1, 2, 1, 2, 1]
    machine.restart()
    machine.says("switched back to v1")

    (machine.work / "fail-exec-2").unlink()
    waiting = machine.mark("wait-check-2")
    run("rollout", "retry", "web", "--channel=stable", server=site.server)
    assert site.outcome("v2", 1, timeout="0s") == "timeout"
    assert "asked to try again" in run("rollout", "status", server=site.server).stdout
    waiting.unlink()
    assert site.outcome("v2", 1) == "done"
    assert machine.ran("exec") == [1, 2, 1, 2, 1, 2]
    assert "no machine of default has failed" in run("rollout", "retry", server=site.server).stdout


def test_a_follower_that_is_offline_retries_when_it_returns(machine):
    site = Site(machine.work, machine.server)
    machine.pull.process.terminate()
    machine.pull.process.wait(60)
    (machine.work / "fail-exec-2").unlink()
    assert run_json("rollout", "retry", server=site.server)["offline"] == 1
    site.server.kill()
    site.server.start()
    assert site.outcome("v2", 1, timeout="0s") == "timeout"
    machine.sync()
    assert site.outcome("v2", 1) == "done"


def test_machines_that_cannot_retry_are_named(tmp_path, server):
    site = Site(tmp_path, server)
    site.publish()
    site.deploy_once("once", "--check", "false", code=1)
    site.deploy_once("healthy")
    done = run("rollout", "retry", "once", "healthy", "--json", server=server, codes=(1,))
    result = json.loads(done.stdout)
    assert (result["asked"]["count"], result["single_pulls"]["names"], result["unknown"]) == (0, ["once"], ["healthy"])
    assert "run it again on once" in done.stderr and "no failed machine 'healthy'" in done.stderr
    run("rollout", "retry", "--channel=other", server=server)
    assert "no keyspace" in run("rollout", "retry", "--keyspace=missing", server=server, codes=(1,)).stderr


def test_the_status_counts_a_delay_down_without_further_reports(tmp_path, server):
    site = Site(tmp_path, server)
    with Machine(tmp_path, server) as machine:
        machine.flags += ["--name=web", "--spread=1h", "--interval=1h"]
        machine.deploy(1)
        machine.publish(2)
        first = wait_until(lambda: site.machines()["web"]["remaining_delay_seconds"], 60, "the delay", 0.2)
        wait_until(lambda: site.machines()["web"]["age_seconds"] > 2.5, 60, "an old report", 0.5)
        assert 0 < site.machines()["web"]["remaining_delay_seconds"] < first <= 3600
        assert re.search(r"waits until \d{4}-\S+Z \(--spread\)", run("rollout", "status", server=server).stdout)
        machine.move(1)
        machine.reports("current")
        assert site.machines()["web"]["remaining_delay_seconds"] is None
