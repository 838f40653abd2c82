"""`publish`, `promote`, `rollback`, `deploy` and `status NAME` with `--repo`, on a directory."""

import base64
import json
import random
import shlex
import shutil
import time

import pytest

from file_trees import read_tree
from local_files import write_tree
from mishaps import weights
from repository_fleet import REJECT_BAD, RepositoryFleet
from streamdiff_tools import ROOT, run, wait_until

MANY = {f"docs/{number}": f"chapter {number}".encode() for number in range(30)}


@pytest.fixture
def releases(tmp_path):
    return tmp_path / "releases"


@pytest.fixture
def fleet(tmp_path, releases):
    with RepositoryFleet(tmp_path, releases) as made:
        yield made


def test_a_version_goes_from_the_canaries_to_stable_and_back(fleet):
    write_tree(fleet.build, {".git/config": b"secret"})
    first = fleet.publish("one")
    assert f"created the repository {fleet.url}" in first.stderr and "send no reports" in first.stdout
    assert "nothing changed" in fleet.publish("one").stdout
    assert "no previous version" in fleet.verb("rollback", "app", code=5).stderr
    assert fleet.publish("two", to="app:canary").stderr == "streamdiff: created the channel canary\n"
    fleet.deploy_once("web")
    assert read_tree(fleet.work / "web/current") == {"page": b"one", "style.css": b"css"}

    fleet.verb("promote", "app", "--if-version=v1", code=5)
    undo = fleet.verb("promote", "app").stdout.split("Undo: streamdiff ")[1]
    fleet.deploy_once("web")
    assert fleet.live("web") == "two"
    run(*shlex.split(undo))
    fleet.deploy_once("web")
    assert fleet.live("web") == "one"

    assert "withdrawn" in fleet.verb("promote", "app", code=5).stderr
    listing = fleet.verb("rollback", "app", code=5).stderr.split("`")[1]
    assert "v2" in run(*shlex.split(listing)[1:]).stdout
    assert fleet.channels() == {"canary": 2, "stable": 1}
    fleet.publish("three")
    fleet.publish("four")
    fleet.verb("rollback", "app", "--to=v1")
    assert fleet.channels()["stable"] == 1


def test_a_refused_or_dry_first_publish_creates_nothing(fleet, releases):
    for flag in ("--via=canary", "--batch=1", "--bake=1s", "--expect=1"):
        assert "send no reports" in fleet.publish("one", flag, code=64).stderr
    assert "--sign-key" in run("publish", fleet.build, "app", "--repo", releases, codes=(64,)).stderr
    assert "--trust" in run("deploy", "app", fleet.work / "web", "--repo", releases, codes=(64,)).stderr
    assert f"inside {fleet.work}" in fleet.verb("publish", fleet.work, "app", code=64).stderr
    assert "--server" in fleet.publish("one", "--server=127.0.0.1:1", code=64).stderr
    fleet.publish("one", to="..", code=64)
    fleet.verb("publish", fleet.work / "typo", "app", code=1)
    assert "no repository" in fleet.verb("rollback", "app", code=1).stderr
    assert "style.css" in fleet.publish("one", "--dry-run").stdout
    assert not releases.exists()


def test_the_signing_key_is_never_published(fleet, releases, monkeypatch):
    secret = base64.b64encode(random.Random(4).randbytes(30)).decode()
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", secret)
    (fleet.build / "settings").write_text(f"KEY={secret}")
    assert "AWS_SECRET_ACCESS_KEY" in fleet.publish("one", code=5).stderr
    pem = fleet.key.read_bytes()
    der = base64.b64decode(pem.splitlines()[1])
    for copy in (pem, der, json.dumps({"key": pem.decode()}).encode(), b"data: " + base64.encodebytes(pem)):
        (fleet.build / "settings").write_bytes(b"\n" * 1000 + copy)
        assert "settings contains the signing key" in fleet.publish("one", code=5).stderr
    assert "signing key" in fleet.verb("publish", fleet.build / "settings", "app", code=5).stderr
    assert not releases.exists()
    shutil.copy(f"{fleet.key}.pub", fleet.build)
    fleet.publish("one", "--exclude=settings")


def test_the_guard_judges_by_the_version_of_the_channel(fleet):
    write_tree(fleet.build, MANY)
    fleet.publish("full")
    shutil.rmtree(fleet.build / "docs")
    assert "--delete-anyway" in fleet.publish("small", code=5).stderr
    fleet.publish("small", "--delete-anyway", to="app:canary")
    assert "--delete-anyway" in fleet.publish("smaller", code=5).stderr
    assert "--delete-anyway" in fleet.verb("promote", "app", code=5).stderr
    fleet.deploy_once("web")
    fleet.verb("promote", "app", "--delete-anyway")
    fleet.deploy_once("web")
    assert fleet.live("web") == "small"

    write_tree(fleet.build, MANY)
    fleet.publish("full again", to="app:canary")
    shutil.rmtree(fleet.build / "docs")
    hotfix = json.loads(fleet.publish("hotfix", "--json").stdout)
    assert (hotfix["entries_changed"], hotfix["entries_deleted"], hotfix["undo_version"]) == (1, 0, 2)


def test_a_machine_does_not_download_a_withdrawn_version_on_its_way(fleet):
    noise = random.Random(1).randbytes
    write_tree(fleet.build, {"program": noise(600_000)})
    fleet.publish("one")
    fleet.deploy_once("web")
    write_tree(fleet.build, {"dump": noise(200_000)})
    fleet.publish("two")
    fleet.verb("rollback", "app")
    (fleet.build / "dump").unlink()
    fleet.publish("three")
    assert json.loads(fleet.deploy_once("web", "--json").stdout)["bytes_received"] < 10_000
    assert fleet.live("web") == "three"
    run("repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--grace=0s")
    run("repo", "verify", fleet.url)


def test_a_new_channel_passes_against_stable(fleet):
    fleet.publish("main")
    write_tree(fleet.build, MANY)
    fleet.publish("with docs", to="app:docs")
    shutil.rmtree(fleet.build / "docs")
    assert json.loads(fleet.publish("typo", "--json", to="app:typo").stdout)["entries_changed"] == 1
    fleet.verb("publish", write_tree(fleet.work / "other", {"notes": b"unrelated"}), "app:other", code=5)
    assert fleet.channels() == {"stable": 1, "docs": 2, "typo": 3}


MODELS = {
    "unrelated": [random.Random(seed).randbytes(600_000) for seed in (1, 2)],
    "trained": [weights(1, 600_000, step) for step in (0, 1)],
}


def withdraw_a_model(fleet, models):
    """Publishes two models beside a large file, and rolls the second back."""
    for model in models:
        write_tree(fleet.build, {"model": model, "assets": random.Random(3).randbytes(1_500_000)})
        fleet.publish("page")
    fleet.verb("rollback", "app")
    return models


@pytest.mark.parametrize(("kind", "closer"), [("unrelated", 0), ("trained", 1)], ids=["channel", "withdrawn"])
def test_a_hotfix_uploads_only_what_the_closer_version_lacks(fleet, kind, closer):
    write_tree(fleet.build, {"model": withdraw_a_model(fleet, MODELS[kind])[closer]})
    assert json.loads(fleet.publish("hotfix", "--json").stdout)["bytes_sent"] < 60_000
    fleet.publish("next")
    run("repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--grace=0s")
    run("repo", "verify", fleet.url)
    fleet.deploy_once("web")
    assert read_tree(fleet.work / "web/current") == read_tree(fleet.build)


def test_a_video_on_another_channel_costs_the_later_releases_nothing(fleet):
    noise = random.Random(1).randbytes
    write_tree(fleet.build, {"program": noise(400_000)})
    fleet.publish("one")
    write_tree(fleet.build, {"video": noise(1_500_000)})
    fleet.publish("video", to="app:video")
    (fleet.build / "video").unlink()
    for page, channel in enumerate(("typo", "stable", "stable", "other")):
        assert json.loads(fleet.publish(str(page), "--json", to=f"app:{channel}").stdout)["bytes_sent"] < 20_000


def test_stable_gets_a_patch_to_a_canary_that_builds_on_its_own_version(fleet):
    def publish(step, page, channel):
        write_tree(fleet.build, {"model": weights(1, 600_000, step), "assets": random.Random(3).randbytes(1_500_000)})
        return json.loads(fleet.publish(page, "--json", to=f"app:{channel}").stdout)

    publish(0, "one", "stable")
    publish(1, "trained", "canary")
    publish(0, "hotfix", "stable")
    fleet.deploy_once("web")
    assert publish(1, "trained and fixed", "canary")["bytes_sent"] < 60_000
    fleet.verb("promote", "app")
    assert json.loads(fleet.deploy_once("web", "--json").stdout)["bytes_received"] < 60_000
    assert read_tree(fleet.work / "web/current") == read_tree(fleet.build)


def test_a_hotfix_does_not_build_on_a_version_that_has_lost_an_object(fleet, releases):
    write_tree(fleet.build, {"model": withdraw_a_model(fleet, MODELS["unrelated"])[0]})
    large = [path for path in releases.rglob("*") if path.is_file() and path.stat().st_size > 500_000]
    [pack] = [path for path in large if (fleet.build / "model").read_bytes()[:1000] in path.read_bytes()]
    pack.unlink()
    assert json.loads(fleet.publish("hotfix", "--json", "--delete-anyway").stdout)["bytes_sent"] > 600_000
    fleet.deploy_once("web")
    assert read_tree(fleet.work / "web/current") == read_tree(fleet.build)


def test_a_repository_is_not_created_again_or_within_itself(fleet, releases):
    fleet.publish("one")
    nested = run("publish", fleet.build, "app", "--repo", fleet.url, "--sign-key", fleet.key, codes=(5,))
    assert "give the address above it" in nested.stderr
    shutil.rmtree(releases)
    assert "has seen one there" in fleet.publish("two", code=5).stderr
    run("repo", "init", fleet.url, "--sign-key", fleet.key)
    fleet.publish("two")


def test_a_machine_refuses_another_name_and_recovers_by_itself(fleet, releases):
    fleet.publish("other", to="other")
    (releases / "other").rename(releases / "app")
    machine = fleet.follow("web")
    machine.wait_until(lambda: "holds the keyspace other, not app" in machine.stderr.read_text(), "the refusal")
    assert fleet.live("web") is None
    shutil.rmtree(releases)
    fleet.publish("one")
    machine.wait_until(lambda: fleet.live("web") == "one", "the right repository")


def test_a_second_keyspace_is_refused_until_it_is_emptied(fleet):
    fleet.publish("one")
    push = ("push", "--repo", fleet.url, "--sign-key", fleet.key)
    stray = write_tree(fleet.work / "stray", {"lib/.git/HEAD": b"ref"})
    assert "--exclude .git" in run(*push, stray, codes=(5,)).stderr
    run(*push, stray, "--allow=git")
    for words in (("publish", fleet.build, "app"), ("rollback", "app"), ("promote", "app"), ("status", "app")):
        assert "also holds the keyspace default" in fleet.verb(*words, code=5).stderr
    shutil.rmtree(stray / "lib")
    assert ".git" not in run(*push, stray, "--delete-anyway").stderr
    fleet.publish("two")
    run("pull", fleet.work / "copy", "--repo", fleet.url)
    assert (fleet.work / "copy/page").read_text() == "two"


def test_lost_objects_reach_no_channel_and_can_be_replaced(fleet, releases):
    fleet.publish("one")
    write_tree(fleet.build, {"program": random.Random(2).randbytes(100_000)})
    fleet.publish("two", to="app:canary")
    lost = [path for path in releases.rglob("*") if path.stat().st_size > 100_000]
    assert lost
    for path in lost:
        path.unlink()
    fleet.verb("promote", "app", code=3)
    assert "--delete-anyway" in fleet.publish("two", to="app:canary", code=3).stderr
    fleet.publish("two", "--delete-anyway", to="app:canary")
    fleet.verb("promote", "app")
    fleet.deploy_once("web")
    assert read_tree(fleet.work / "web/current") == read_tree(fleet.build)


def test_a_channel_can_leave_a_version_that_is_lost_entirely(fleet, releases):
    fleet.publish("one")
    before = set(releases.rglob("*"))
    fleet.publish("two")
    for path in set(releases.rglob("*")) - before:
        if path.is_file():
            path.unlink()
    assert "cannot deploy v2" in fleet.verb("status", "app").stdout
    fleet.verb("rollback", "app")
    fleet.deploy_once("web")
    assert fleet.live("web") == "one"


def test_a_restored_repository_is_held_until_its_head_is_rebuilt(fleet, releases):
    fleet.publish("one")
    shutil.copytree(releases, fleet.work / "backup")
    fleet.publish("two")
    for name in ("web", "lab"):
        fleet.deploy_once(name)
    shutil.rmtree(releases)
    (fleet.work / "backup").rename(releases)
    assert "--accept-loss" in fleet.deploy_once("web", code=5).stderr
    fleet.deploy_once("lab", "--accept-loss")
    assert (fleet.live("web"), fleet.live("lab")) == ("two", "one")

    assert "repo rebuild" in fleet.publish("three", code=3).stderr
    (releases / "app/head").unlink()
    assert "left out v2" in run("repo", "rebuild", fleet.url, "--sign-key", fleet.key, codes=(2,)).stderr
    fleet.publish("three")
    fleet.deploy_once("web")
    assert fleet.live("web") == "three"


def test_after_a_restore_a_new_version_reaches_its_channel_and_no_other(fleet, releases, monkeypatch):
    head = releases / "app/head"
    fleet.publish("one")
    restored = head.read_bytes()
    fleet.publish("two")
    lost = head.read_bytes()
    second = int(time.time())
    fleet.deploy_once("web")
    head.write_bytes(restored)
    machine = fleet.follow("web")
    machine.wait_until(lambda: "publish new content" in machine.stderr.read_text(), "the hold")

    monkeypatch.setenv("XDG_STATE_HOME", str(fleet.work / "fresh runner"))
    wait_until(lambda: time.time() > second + 1.1, 10, "a later date")
    fleet.publish("trial", to="app:canary")
    fleet.deploy_once("web", code=5)
    assert fleet.live("web") == "two"
    fleet.verb("promote", "app")
    machine.wait_until(lambda: fleet.live("web") == "trial", "the new version")
    head.write_bytes(lost)
    fleet.deploy_once("web", code=5)
    assert fleet.live("web") == "trial"


def test_the_stored_record_of_a_head_keeps_its_meaning(tmp_path):
    """The record has seen a v2 that a restore has lost. The canary's v2 was published after that restore."""
    fixture = ROOT / "Tests/Fixtures/followed-head-1"
    flags = (tmp_path / "web", "--once", "--repo", fixture, "--trust", fixture / "sign.key.pub")
    run("deploy", "app", *flags)
    shutil.copyfile(fixture / "record", tmp_path / "web/.streamdiff-atomic/record")
    assert "does not descend" in run("deploy", "app", *flags, codes=(5,)).stderr
    run("deploy", "app:canary", *flags)
    assert (tmp_path / "web/current/page").read_text() == "later"


def test_a_remote_names_the_repository_and_its_keys(fleet, monkeypatch):
    run("repo", "keygen", fleet.work / "data.key", "--encryption")
    shared = "repo = ../releases\nencrypt-key = ../data.key\n"
    config = f"[ci]\n{shared}sign-key = ../sign.key\n[edge]\n{shared}trust = ../sign.key.pub\n"
    write_tree(fleet.work / "streamdiff", {"config": config.encode()})
    monkeypatch.setenv("XDG_CONFIG_HOME", str(fleet.work))
    monkeypatch.setenv("STREAMDIFF_REMOTE", "ci")
    run("publish", fleet.build, "app")
    run("deploy", "app", fleet.work / "web", "--once", "--remote=edge")
    assert fleet.live("web") == "none"
    assert "stable" in run("status", "app").stdout
    assert "names repositories" in run("get", "key", codes=(64,)).stderr


def test_a_machine_that_has_missed_a_rollback_ends_on_the_last_good_version(fleet):
    fleet.publish("one")
    fleet.publish("two")
    fleet.deploy_once("web", "--exec", REJECT_BAD)
    fleet.verb("rollback", "app")
    fleet.publish("bad")
    machine = fleet.follow("web")
    machine.wait_until(lambda: fleet.live("web") == "one", "the last good version")
    assert "the live version is withdrawn, and v3 has failed, so this machine takes v1" in machine.stderr.read_text()
