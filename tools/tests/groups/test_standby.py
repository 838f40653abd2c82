"""A learner at a second site, and the way from a voter back to a learner."""

import json
import re

from background_command import BackgroundCommand
from initialized_server import command
from streamdiff_tools import wait_until
from two_sites import TwoSites


def test_a_standby_takes_over_in_a_planned_move(tmp_path):
    with TwoSites(tmp_path) as sites:
        (east,) = sites.east
        sites.operate("put", "key", "value")
        sites.token("shop", "--name=early")
        west = sites.add(sites.west, "--learner")
        assert sites.roles() == {1: "voter", 2: "learner"}
        sites.token("shop", "--name=late")
        sites.token("shop", "--name=narrow", "--server", east.public)

        renewal = ("invite", "--member", west.public, "--learner", "--setup", east.setup)
        wait_until(lambda: "renews its certificate" in command(*renewal).stderr, 60, "a renewal")
        plain = command(*(word for word in renewal if word != "--learner")).stderr
        assert "`streamdiff member promote 2`" in plain and sites.roles()[2] == "learner"
        assert "nobody would be left" in sites.operate("member", "demote", 1, code=5).stderr
        assert "no member" in sites.operate("member", "demote", 3, code=5).stderr
        sites.operate("member", "promote", 2)
        assert "`streamdiff member demote 2`" in command(*renewal).stderr

        def is_demoted():
            return sites.operate("member", "demote", 1, code=None).returncode == 0

        wait_until(is_demoted, 60, "the demotion")
        members = json.loads(sites.operate("member", "demote", 1, "--json").stdout)["members"]
        assert [(each["role"], each["state"] == "leader") for each in members] == [("learner", False), ("voter", True)]
        east.kill()
        sites.operate("put", "key", "needs only the west")

        warning = sites.operate("member", "remove", 1).stderr
        assert re.findall(r"token-(\w+)-", warning) == ["admin", "early", "narrow"]


def test_only_a_member_can_be_a_learner():
    assert "--learner needs --member" in command("invite", "shop", "--learner", code=64).stderr


def test_a_standby_that_was_down_for_its_renewal_stays_a_learner(tmp_path):
    with TwoSites(tmp_path) as sites:
        west = sites.add(sites.west, "--learner")
        west.stop()
        wait_until(lambda: "is unreachable" in sites.operate("health", code=None).stdout, 60, "the loss of contact")
        words = ("invite", "--member", west.public, "--json", "--setup", sites.east[0].setup)
        with BackgroundCommand(tmp_path, *words) as invite:
            invite.wait_until(invite.lines, "the member's line")
            command("init", "--join", "--setup", west.setup, stdin=invite.lines()[0]["token"])
            west.start()
            assert invite.process.wait(120) == 0
        assert sites.roles() == {1: "voter", 2: "learner"}
