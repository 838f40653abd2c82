"""A group of three gates, forgets and retries with two members."""

import json
import shutil
import signal

import grpc

from retries import eventually
from streamdiff_tools import ROOT, run, run_json, wait_until
from test_fleet_status import await_states, deploy, wait_for_all
from test_rollout import EXEC, Site, brief, reporter


def test_two_members_gate_retry_and_forget(group, tmp_path):
    first, second, third = group.replicas
    site = Site(tmp_path, first)
    site.publish()
    outage = tmp_path / "outage"
    command = f"test $STREAMDIFF_VERSION = 1 || test ! -e {outage}"
    with deploy(site, "web", "--exec", command, "--interval=5m", server=group):
        with deploy(site, "retired", "--interval=1s", server=third):
            assert site.outcome("v1", 2) == "done"
        wait_until(lambda: site.status()["complete"], 90, "the end of the members' start", 1)
        Site(tmp_path, third).deploy_once("once", "--check", "false", code=1)
        third.kill()

        failed = json.loads(wait_for_all(site, "--json", code=1).stdout)
        assert (failed["complete"], [each["name"] for each in failed["failures"]]) == (True, ["once"])
        group.leader()
        assert run_json("rollout", "forget", "once", "retired", server=second)["forgotten"] == 2
        said = wait_for_all(site, code=0, timeout="60s").stderr
        assert f"({third.address}) did not answer" in said and "incomplete" not in said

        outage.touch()
        site.publish()
        assert site.outcome("v2", 1) == "failed"
        outage.unlink()
        assert run_json("rollout", "retry", server=second)["asked"] == {"count": 1, "names": ["web"]}
        run("rollout", "wait", "v2", "--all", "--timeout=60s", server=first)

        first.kill()
        second.kill()
        # Alone, the returning member shows that its file still has a forgotten machine.
        third.start()
        assert "retired" in Site(tmp_path, third).machines()
        second.start()
        assert set(Site(tmp_path, third).machines()) <= {"web"}
        group.rejoin(first)
        await_states(site, web="current")


def test_a_report_waits_for_no_stopped_member_and_a_minority_keeps_it(group, tmp_path, all_stubs):
    first, second, third = group.replicas
    site = Site(tmp_path, first)
    site.publish()
    group.agreed()
    with grpc.insecure_channel(first.address) as channel:
        send = reporter(channel)
        wait_until(lambda: send("early").code() == grpc.StatusCode.OK, 60, "a majority", 0.2)
        third.process.send_signal(signal.SIGSTOP)
        assert send("beside").code() == grpc.StatusCode.OK
        third.kill()
        second.kill()
        assert send("alone").code() == grpc.StatusCode.UNAVAILABLE
    status = site.status()
    assert ([each["name"] for each in status["machines"]], status["complete"]) == (["alone", "beside", "early"], False)
    assert "nothing was forgotten" in run("rollout", "forget", "early", server=first, codes=(4,)).stderr


def test_a_follower_resends_a_failure_that_no_majority_has(group, tmp_path):
    first, second, third = group.replicas
    site, release = Site(tmp_path, first), tmp_path / "release"
    site.publish(extra=["bad-exec"])
    slow = ("--exec", f"until test -e {release}; do sleep 0.1; done; {EXEC[1]}", "--exec-grace=5m")
    with deploy(site, "web", *slow, "--interval=5m") as follower:
        follower.wait_until(lambda: site.machines().get("web", {}).get("changing"), "the running command")
        second.kill()
        third.kill()
        release.touch()
        await_states(site, web="failed")
        received = group.observe(first)["counters"]["rollout_reports_received"]
        wait_until(lambda: group.observe(first)["counters"]["rollout_reports_received"] > received, 60, "a resend", 0.5)
        group.rejoin(second)
        copies = second.data_dir / "rollout-copies"
        wait_until(lambda: copies.exists() and b"--exec failed" in copies.read_bytes(), 60, "the copy", 0.2)
        first.kill()
        assert brief(Site(tmp_path, second).machines()["web"])[2] == ("exec", 1)


def test_the_others_take_over_the_reports_of_a_removed_member(group, tmp_path):
    first, _, third = group.replicas
    site = Site(tmp_path, first)
    site.publish()
    group.agreed()
    Site(tmp_path, third).deploy_once("once")
    wait_until((first.data_dir / "rollout-copies").exists, 60, "the copy")
    third.kill()
    eventually("member", "remove", third.number, server=group)
    wait_until(lambda: site.status()["members"][0]["reports"] == 1, 60, "the takeover", 0.3)
    assert brief(site.machines()["once"]) == ("current", 1, None)


def test_the_recorded_copies_and_orders_open(tmp_path, server):
    """The files' date is in the far future, so their content never expires.

    The reports are from a member that was down when its only machine was forgotten.
    """
    site = Site(tmp_path, server)
    site.publish()
    server.kill()
    shutil.copytree(ROOT / "Tests/Fixtures/reports-2", server.data_dir, dirs_exist_ok=True)
    assert b"forgotten" in (server.data_dir / "rollout-reports").read_bytes()
    server.start()
    found = {name: (brief(each), each["retrying"]) for name, each in site.machines().items()}
    assert found == {"copied": (("silent", None, ("check", 1)), True)}
