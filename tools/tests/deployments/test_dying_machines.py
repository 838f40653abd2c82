"""Machines that die, hang or stop. DeathRecordTests and StandstillTests have the decisions."""

import contextlib
import json
import random

import pytest

from background_command import BackgroundCommand
from initialized_server import command
from proxy_faults import Hold
from streamdiff_tools import wait_until
from tcp_proxy import Proxy
from verb_fleet import Fleet, ask

FOLLOW = ("deploy", "site")
VERBS = {
    "deploy": FOLLOW,
    "once": (*FOLLOW, "--once"),
    "or-newest": (*FOLLOW, "--once", "--or-newest"),
}


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as fleet:
        fleet.publish("one")
        yield fleet


def publish_large(fleet):
    command(*FOLLOW, fleet.work / "web", "--name=web", "--once")
    (fleet.site / "model").write_bytes(random.Random(1).randbytes(12_000_000))
    fleet.publish("two", "--no-wait")


@contextlib.contextmanager
def attempt(fleet, server, verb=FOLLOW, after=100_000):
    """An update that receives so many bytes. The end of the block kills it."""
    hold = Hold(after, replies=True)
    with Proxy(server.address, hold) as proxy:
        with BackgroundCommand(fleet.work, *verb, fleet.work / "web", "--name=web", server=proxy) as machine:
            machine.wait_until(lambda: hold.is_holding, "the download")
            yield machine


def problems(*flags):
    return json.loads(command("health", "site", "--json", *flags, code=None).stdout)["problems"]


def failure():
    return ask("rollout", "status", "--all")["machines"][0]["failure"]


@pytest.mark.main_rows("deploy", "once")
@pytest.mark.parametrize("verb", VERBS)
def test_the_third_death_is_reported_before_the_fourth_and_rejects_nothing(fleet, server, verb):
    publish_large(fleet)
    for _ in range(3):
        with attempt(fleet, server, VERBS[verb]):
            assert failure() is None
    with attempt(fleet, server, VERBS[verb]) as machine:
        [problem] = problems()
        assert problem["problem"] == "failed" and problem["names"] == ["web"]
        assert "3 attempts in a row have died without progress, the last one at v2" in problem["detail"]
        assert problem["detail"] in machine.stderr.read_text()
    command(*FOLLOW, fleet.work / "web", "--name=web", "--once")
    assert fleet.live("web") == "two"
    wait_until(lambda: failure() is None, 90, "the last report", pause=0.2)
    assert not (fleet.work / "web/.streamdiff-atomic/deaths").is_symlink()


def test_neither_an_orderly_stop_nor_an_attempt_that_gets_further_counts(fleet, server):
    def saved_bytes():
        files = [*fleet.work.glob("web/trees/.next/*"), *fleet.work.glob("web/.streamdiff-atomic/*")]
        with contextlib.suppress(FileNotFoundError):
            return sum(min(each.lstat().st_size, each.lstat().st_blocks * 512) for each in files)
        return 0

    publish_large(fleet)
    for _ in range(2):
        with attempt(fleet, server):
            pass
    with attempt(fleet, server) as machine:
        machine.process.terminate()
        machine.process.wait(90)
    with attempt(fleet, server, after=8_000_000) as machine:
        machine.wait_until(lambda: saved_bytes() > 1_500_000, "a part of the model")
        assert failure() is None
    with attempt(fleet, server) as machine:
        assert failure() is None and "have died" not in machine.stderr.read_text()


def test_a_machine_that_hangs_is_stalled_and_one_that_stops_is_not_silent(fleet):
    machine = fleet.deploy("web")
    job = fleet.held_publish("two")
    [problem] = wait_until(lambda: problems("--max-stall=1s"), 90, "the standstill", pause=0.5)
    assert problem["problem"] == "stalled" and problem["detail"].startswith("no progress towards v2 for")
    assert problems() == [] and ask("rollout", "status")["machines"][0]["standstill_seconds"] >= 1
    (fleet.work / "hold").unlink()
    assert job.process.wait(90) == 0 and problems("--max-stall=1s") == []

    fleet.deploy("next")
    machine.process.terminate()
    wait_until(lambda: ask("rollout", "status")["ended"] == 1, 90, "the last report", pause=0.2)
    status = command("status", "site").stdout
    assert "2 machines (1 current, 1 stopped)" in status and "1 on v2, 1 stopped" in status
    assert "To forget stopped machines" in status and " silent" not in status
    assert "(1 current, 1 stopped)" in command("health", "site").stdout
    command("health", "--max-stall=1s", code=64)
