"""Channels for pull requests, near the limits on tags. PreviewTests has the decisions."""

import re
import shlex

import pytest

from initialized_server import command
from verb_fleet import Fleet, ask, stable


@pytest.fixture
def fleet(server, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    with Fleet(tmp_path) as running:
        running.publish("one")
        yield running


def removal(text):
    return shlex.split(re.search(r"^To remove the longest-idle channels: streamdiff (.*)$", text, re.M)[1])


def test_unchanged_previews_warn_and_do_not_stop_a_rollback(fleet):
    fleet.deploy("web")
    said = [fleet.publish("one", to=f"site:pr-{number}").stderr for number in range(1, 16)]
    assert "limit" not in said[10] and "v1 has 13 of at most 16 tags" in said[11]
    refused = fleet.publish("one", to="site:pr-16", code=5).stderr
    assert "v1 would have more than 16 tags" in refused and removal(refused)[3:5] == ["pr-1", "pr-2"]
    fleet.publish("bad", code=1)
    fleet.publish("bad again", code=1)
    assert "stable+before-v3" in ask("version", "log")["versions"][-1]["tags"]
    assert "the message is cut" in command("rollback", "site", "--message", "é" * 600).stderr
    assert stable() == 1 and ask("version", "moves", "stable")["moves"][0]["message"] == "é" * 512


def test_a_release_that_cannot_fit_is_refused_before_its_upload(fleet):
    for number in range(1, 50):
        fleet.publish(f"draft {number}", "--no-wait", to=f"site:pr-{number}")
        said = fleet.publish(f"final {number}", "--no-wait", to=f"site:pr-{number}").stderr
        assert ("near a limit" in said) == (number >= 40), said
    head = ask("version", "log")["head"]
    refused = fleet.publish("two", code=5).stderr
    assert "nothing was published" in refused and "99 of at most 99" in refused
    assert (ask("version", "log")["head"], ask("version", "log")["draft"]) == (head, None)
    assert "nothing was removed" in command(*removal(refused), "pr-0", code=1).stderr
    assert "removed the tags pr-1, pr-2," in command(*removal(refused)).stdout
    assert "84 of at most 99" in fleet.publish("two").stderr and stable() == head + 1
