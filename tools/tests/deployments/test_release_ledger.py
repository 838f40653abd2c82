"""What a keyspace remembers of its releases, and the commands that take releases away from machines."""

import json
import re
import shlex

import pytest

from initialized_server import InitializedServer, command
from local_files import write_tree
from streamdiff_tools import Server, wait_until
from verb_fleet import Fleet, ask, stable


@pytest.fixture
def hook(tmp_path):
    return tmp_path / "events"


@pytest.fixture
def host(tmp_path, hook):
    with Server(tmp_path / "data", "--hook-event", f"cat >> {hook}") as running:
        yield running


@pytest.fixture
def fleet(host, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_SERVER", host.address)
    with Fleet(tmp_path) as running:
        yield running


def retained():
    return [each["version"] for each in ask("version", "log")["versions"]]


def await_event(hook, kind, text):
    def is_delivered():
        lines = hook.read_text().splitlines(keepends=True) if hook.exists() else []
        events = [json.loads(line) for line in lines if line.endswith("\n")]
        return any(each["event"] == kind and text in each["text"] for each in events)

    wait_until(is_delivered, 60, f"the event {kind}")


def test_withdrawn_content_stays_refused_until_somebody_allows_it(fleet, host):
    fleet.publish("good")
    fleet.publish("harmful")
    command("rollback", "site", "--message=Checkout fails")
    ask("version", "keep", "1")
    for page in ("fix", "next"):
        fleet.publish(page)
    host.kill()
    host.start()
    assert retained() == [4, 3]

    for flags in ([], ["--dry-run"], ["--delete-anyway"], ["--batch=1"]):
        said = fleet.publish("harmful", *flags, code=5).stderr
        assert "withdrawn from stable by" in said and "Checkout fails" in said
    assert retained() == [4, 3], "a refused release adds no version"
    fleet.publish("harmful", to="site:canary")
    assert "withdrawn" in command("promote", "site", code=5).stderr

    fleet.publish("harmful", *shlex.split(re.search(r"--allow \w+", said)[0]))
    fleet.publish("later")
    fleet.publish("harmful")
    assert stable() == 7


def test_previews_give_way_before_releases(fleet):
    for number in range(3):
        fleet.publish(f"release {number}")
    ask("version", "keep", "5")
    for number in range(5):
        fleet.publish(f"preview {number}", to="site:pr-1")
    assert retained() == [8, 7, 3, 2, 1]
    assert "from v3 to v1" in command("rollback", "site", "--to=v1").stdout


def test_a_closed_pull_request_blocks_no_later_preview(fleet, tmp_path):
    fleet.publish("one", to="site:pr-1")
    command("version", "untag", "site", "pr-1")
    other = write_tree(tmp_path / "other", {"readme.txt": b"unrelated"})
    command("publish", other, "site:pr-2", "--dry-run")
    command("publish", other, "site:pr-2")
    # A channel that exists has files to lose, and so have the readers that a new stable takes over.
    for name in ("site:pr-2", "site"):
        assert "--delete-anyway" in fleet.publish("two", to=name, code=5).stderr


def test_removing_stable_or_the_keyspace_needs_consent_and_raises_an_alarm(fleet, hook):
    fleet.publish("one")
    fleet.publish("one", to="site:pr-1")
    fleet.deploy("web-1")
    fleet.deploy("scout", "pr-1")
    said = command("version", "untag", "site", "pr-1", "stable", code=5).stderr
    assert "1 machine follows site:stable" in said and "web-1" in said and "scout" not in said and "--yes" in said
    assert set(ask("version", "log")["versions"][0]["tags"]) == {"pr-1", "stable"}

    assert "web-1" in command("version", "untag", "site", "stable", "--yes").stderr
    said = command("health", "site", code=1).stdout
    assert "stable: the channel was removed" in said and said.count("streamdiff publish SOURCE site:stable") == 1
    command("health", "site:pr-1")
    await_event(hook, "removal", "site:stable was removed by ")
    fleet.publish("one")
    command("health", "site")

    said = command("drop", "site", code=5).stderr
    assert "2 machines follow site" in said and "web-1" in said and "scout" in said and "--yes" in said
    command("drop", "site", "--yes")
    command("health", "site", code=1)
    await_event(hook, "removal", "keyspace site was dropped by ")


def test_a_pipeline_removes_previews_but_not_the_way_back(tmp_path, monkeypatch):
    with InitializedServer(tmp_path) as server, Fleet(tmp_path) as fleet:
        monkeypatch.setenv("STREAMDIFF_TOKEN", server.invite("site", "--publish")["token"])
        for page in ("one", "two", "three"):
            fleet.publish(page)
        command("version", "tag", "v1", "launch", "--in=site")
        server.operate("version", "keep", "site", "2")
        fleet.publish("preview", to="site:pr-1")
        for words in (["untag", "site", "pr-1", "stable", "--yes"], ["untag", "site", "launch"], ["keep", "site", "1"]):
            assert "invite --operator" in command("version", *words, code=5).stderr
        command("drop", "site", "--yes", code=5)
        assert (retained(), stable()) == ([4, 3, 2, 1], 3)
        command("version", "untag", "site", "pr-1")
        command("version", "keep", "site", "20")
        server.operate("version", "untag", "site", "stable", "launch", "--yes")
