"""What the status remembers and shows of a fleet, and the gate that waits for all of it."""

import contextlib
import json
import os
import random
import shutil
import signal
import time

import pytest

from background_command import SMALL_MESSAGES, BackgroundCommand
from certificates import Authority
from deploy_commands import deploying
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import ROOT, Server, run, run_json, wait_until
from tcp_proxy import Proxy
from test_rollout import Site, brief


@pytest.fixture
def site(tmp_path, server):
    return Site(tmp_path, server)


def deploy(site, name, *flags, **options):
    return site.deploy(name, "--name", name, *flags, **options)


def await_states(site, **expected):
    def states():
        return {name: each["state"] for name, each in site.machines().items()}

    wait_until(lambda: states() == expected, 90, f"the states {expected}", 0.3)


def wait_for_all(site, *flags, code, timeout="0s"):
    return run("rollout", "wait", "v1", "--all", "--timeout", timeout, *flags, server=site.server, codes=(code,))


def test_a_dead_machine_outlasts_the_members_and_blocks_the_gate_until_it_is_forgotten(group, tmp_path):
    site, (first, second, third) = Site(tmp_path, group), group.replicas
    site.publish()
    with deploy(site, "live", server=first):
        with deploy(site, "dead", server=second), deploy(site, "retired", server=second) as retired:
            assert site.outcome("v1", 3) == "done"
            retired.process.terminate()
            assert retired.process.wait(60) in (-signal.SIGTERM, 128 + signal.SIGTERM)
        for member in group.replicas:
            member.stop()
        second.start()
        refusal = run("rollout", "forget", "dead", server=second, codes=(4,)).stderr
        assert "nothing was forgotten" in refusal and first.address in refusal
        group.rejoin(first)
        group.rejoin(third)
        await_states(site, live="current", dead="silent", retired="silent")
        blocked = json.loads(wait_for_all(site, "--json", code=1).stdout)
        assert [[each["name"] for each in blocked[kind]] for kind in ("pending", "ended")] == [["dead"], ["retired"]]
        assert "dead" in wait_for_all(site, code=1).stderr

        forgotten = run_json("rollout", "forget", "dead", "live", "--silent", server=first, codes=(1,))
        assert (forgotten["forgotten"], forgotten["unknown"]) == (1, ["live"])
        second.kill()
        assert f"({second.address}) did not answer" in wait_for_all(site, code=0, timeout="90s").stderr
        assert "did not answer" in run("rollout", "wait", "v1", "--count=1", server=first).stderr
        group.rejoin(second)
        assert "not counted: retired" in wait_for_all(site, code=0, timeout="90s").stderr


def test_reports_outlast_a_kill_and_a_damaged_file_costs_a_warning(site):
    site.publish()
    site.deploy_once("once")
    file = site.server.data_dir / "rollout-reports"
    wait_until(file.exists, 60, "the saved reports")
    site.server.kill()
    site.server.start()
    assert brief(site.machines()["once"]) == ("current", 1, None)
    assert "needs at least one" in wait_for_all(site, code=1).stderr
    site.server.kill()
    file.write_bytes(file.read_bytes()[:-1])
    site.server.start()
    assert site.machines() == {} and "the saved rollout reports are lost" in site.server.log_text()


def test_the_recorded_reports_open(site):
    """The file's date is in the far future, so its reports never expire."""
    site.publish()
    site.server.kill()
    shutil.copy(ROOT / "Tests/Fixtures/reports-1/rollout-reports", site.server.data_dir)
    site.server.start()
    found = {name: (brief(each), each["ended"], each["interval_seconds"]) for name, each in site.machines().items()}
    assert found == {
        "dead": (("silent", 1, ("exec", 1)), False, 300),
        "once": (("current", 1, None), False, None),
        "retired": (("silent", 1, None), True, 10),
    }


def test_a_failure_stands_while_its_follower_restarts_and_its_output_stands_apart(site):
    site.publish()
    site.deploy_once("healthy")
    with deploy(site, "web", "--check=true", "--exec", "echo hunter$((1 + 1)) >&2; false") as follower:
        await_states(site, healthy="current", web="failed")
        web = site.machines()["web"]
        assert (web["check"], web["exec"], brief(web)) == ("passed", "failed", ("failed", 1, ("exec", 1)))
        assert "hunter2" in follower.stderr.read_text() and "hunter" not in json.dumps(site.machines())
        assert [each["output"] for each in site.status()["failed_commands"]] == ["hunter2"]
    release = site.work / "release"
    with deploy(site, "web", "--interval=7s", "--exec", f"until test -e {release}; do sleep 0.1; done") as follower:
        try:
            follower.wait_until(lambda: site.machines()["web"]["interval_seconds"] == 7, "the new process's report")
            assert site.outcome("v1", 1, timeout="0s") == "failed"
        finally:
            release.touch()
        await_states(site, healthy="current", web="current")


def test_neither_a_rollback_nor_a_single_deploy_opens_the_gate(site):
    for _ in range(2):
        site.release("canary")
    with deploy(site, "web", "--interval=5m", channel="canary"):
        assert site.outcome("canary", 1) == "done"
    run("rollback", "default:canary", "--to=v1", "--no-wait", server=site.server)
    result = site.wait("v2", 1, "--channel=canary", timeout="0s")
    assert (result["outcome"], result["running"], result["tag_moved"]) == ("timeout", 1, True)
    run("deploy", "default:canary", site.work / "web", "--once", "--name=web", server=site.server)
    assert [each["name"] for each in json.loads(wait_for_all(site, "--json", code=1).stdout)["pending"]] == ["web"]


def test_a_machine_that_has_lost_its_content_is_not_current(site):
    site.publish()
    work, broken = site.work, ("unlinked", "treeless", "edited", "thinned")
    with contextlib.ExitStack() as stack:
        for name in ("touched", *broken):
            stack.enter_context(deploy(site, name, "--interval=5m"))
        stack.enter_context(site.follow("plain", "--name=plain"))
        assert site.outcome("v1", 6) == "done"
        os.utime(work / "touched/current/page", (1, 1))
        (work / "touched/current/cache").touch()
        (work / "unlinked/current").unlink()
        shutil.rmtree((work / "treeless/current").resolve())
        (work / "edited/current/page").write_text("x")
        (work / "thinned/current/page").unlink()
        (work / "plain").rename(work / "moved")
        await_states(site, touched="current", plain="failed", **dict.fromkeys(broken, "failed"))
        assert site.wait("v1", 2)["running"] == 1
        (work / "edited/current/page").write_text("1")
        wait_until(lambda: site.machines()["edited"]["state"] == "current", 60, "the undone edit", 0.5)
        assert site.machines()["touched"]["state"] == "current"
        (work / "moved").rename(work / "plain")
        site.publish()
        assert site.outcome("v2", 6) == "done"


def test_the_status_and_the_gate_warn_of_clones(site):
    site.publish()
    with contextlib.ExitStack() as stack:
        for number in range(5):
            stack.enter_context(site.follow(f"clone-{number}", "--name=web", "--interval=2s"))
        wait_until(lambda: site.machines().get("web", {}).get("name_shared"), 60, "the shared name", 0.3)
        assert "share this name" in run("rollout", "status", server=site.server).stdout
        assert "count as one machine" in run("rollout", "wait", "v1", "--count=1", server=site.server).stderr


def test_a_report_shows_the_download_and_the_certificate(tmp_path):
    authority, hold = Authority(tmp_path / "certs"), Hold(300_000, replies=True)
    with Server(tmp_path / "data", *authority.node().flags) as server, Proxy(server.address, hold) as proxy:
        server.client_flags = authority.client("fleet", valid_for="2d").flags
        site, source = (
            Site(tmp_path, server),
            write_tree(tmp_path / "model", {"w": random.Random(1).randbytes(1 << 20)}),
        )
        run("push", source, "--atomic", server=server)
        with deploy(site, "web", *SMALL_MESSAGES, *server.client_flags, server=proxy):
            hold.wait()
            download = wait_until(lambda: site.machines().get("web", {}).get("download"), 60, "the progress", 0.3)
            assert download["version"] == 1 and 0 < download["received_bytes"] <= 300_000 < download["content_bytes"]
            hold.resume()
            assert site.outcome("v1", 1) == "done"
            web = site.machines()["web"]
    assert web["download"] is None and abs(web["certificate_expiry"] - time.time() - 2 * 86_400) < 3600


def test_the_interval_sets_the_traffic_and_the_silence_but_delays_no_change(site, outside):
    site.publish()
    follow = deploying(site.work / "quiet", "--name=quiet", "--interval=5m")
    with outside.route_to(site.server.address) as door, outside(BackgroundCommand, site.work, *follow, server=door):
        with deploy(site, "quick", "--interval=1s"):
            assert site.outcome("v1", 2) == "done"
        await_states(site, quiet="current", quick="silent")
        assert site.machines()["quick"]["age_seconds"] < 30
        before = outside.carried
        # That is longer than the usual silence, and than the interval of a server's PINGs.
        wait_until(lambda: site.machines()["quiet"]["age_seconds"] > 33, 90, "an old report", 3)
        assert (outside.carried, site.machines()["quiet"]["state"]) == (before, "current")
        site.publish()
        assert site.outcome("v2", 1) == "done"
