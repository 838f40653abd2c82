"""`publish` takes its guard, its counts and its base from the channel's version, whichever version is the newest."""

import json
import os
import random
import time

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import run, run_json, wait_until
from tcp_proxy import Proxy
from test_healing import content, history
from test_inherited_damage import HEALED, SpoiledRepair, deployed, find_rot


def noise(seed, size=600_000):
    return random.Random(seed).randbytes(size)


MODEL = noise(1)
PAGES = {f"pages/{number}": noise(number + 10, 1000) for number in range(300)}
LIVE = {"index": b"one", "models/live.bin": MODEL}


class Releases:
    def __init__(self, server, work):
        self.server = server
        self.work = work
        self.trees = []

    def tree(self, files):
        self.trees.append(write_tree(self.work / f"build-{len(self.trees)}", files))
        return self.trees[-1]

    def run(self, source, *flags, to="stable", code=0, via=None):
        path = self.tree(source) if isinstance(source, dict) else source
        return run("publish", path, f"default:{to}", "--no-wait", *flags, server=via or self.server, codes=(code,))

    def publish(self, source, *flags, **options):
        return json.loads(self.run(source, "--json", *flags, **options).stdout)

    def stage(self, source, *flags):
        return self.publish(source, "--delete-anyway", *flags, to="staging")

    def live(self):
        return deployed(self.server, self.work / "machine")


@pytest.fixture
def releases(server, tmp_path):
    return Releases(server, tmp_path)


# The channel's files, the staged ones, and those of the hotfix.
HOTFIXES = {
    "replaced": (LIVE, {"models/live.bin": noise(2)}, LIVE),
    "renamed": (LIVE, {"models/next.bin": MODEL}, LIVE),
    "succeeded": (LIVE, {"models/next.bin": noise(2)}, LIVE),
    "deleted": (LIVE, {}, LIVE),
    "small-files": (PAGES, dict.fromkeys(PAGES, b"staged"), PAGES),
    "fix-edits": (LIVE, {"models/live.bin": noise(2)}, {"models/live.bin": MODEL[:9000] + b"fix" + MODEL[9000:]}),
    "fix-renames": (LIVE, {}, {"moved/live.bin": MODEL}),
    "fix-renames-and-edits": (LIVE, {}, {"moved/next.bin": MODEL[:9000] + b"fix" + MODEL[9000:]}),
    "fix-shares": (LIVE, {"extra": noise(2), "old": noise(3)}, LIVE | {"extra": noise(2), "new": noise(3)}),
}


@pytest.mark.main_rows("replaced", "small-files", "fix-edits", "fix-renames", "fix-renames-and-edits", "fix-shares")
@pytest.mark.parametrize("case", HOTFIXES)
def test_a_hotfix_sends_only_what_no_version_has(releases, monkeypatch, case):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")
    live, staged, fixed = (files | {"index": bytes([step])} for step, files in enumerate(HOTFIXES[case]))
    releases.publish(live)
    releases.stage(staged)
    result = releases.publish(fixed)
    assert result["bytes_sent"] < 60_000
    assert result["entries_changed"] == sum(live.get(name) != fixed.get(name) for name in live | fixed)
    assert releases.live() == fixed


@pytest.mark.main_rows("kept")
@pytest.mark.parametrize("base", ["kept", "staged", "live", "missing"])
def test_a_local_base_still_patches_beside_the_restored_files(releases, tmp_path, base):
    library = bytearray(noise(3, 300_000))
    releases.publish(LIVE | {"library": bytes(library)})
    releases.stage(LIVE | {"library": bytes(library), "models/live.bin": noise(2)}, "--keep-base")
    library[::1000] = bytes(300)
    fixed = LIVE | {"library": bytes(library)}
    paths = {"live": releases.trees[0], "staged": releases.trees[1], "missing": tmp_path / "missing"}
    result = releases.publish(fixed, f"--base={paths[base]}" if base in paths else "--keep-base")
    assert result["patched"] == (base != "missing")
    assert result["bytes_sent"] < (30_000 if result["patched"] else 330_000)
    assert releases.live() == fixed


def test_the_content_of_the_channel_makes_no_version_and_heals_it(releases, server):
    live = {"library": content("a")}
    releases.publish(live)
    releases.stage({"library": content("b")})
    find_rot(server, content("a"), content("b"))
    fault = SpoiledRepair()
    with Proxy(server.address, fault) as proxy:
        assert '"library"' in releases.run(live, via=proxy, code=3).stderr and fault.count
    done = releases.run(live, "--keep-base")
    assert HEALED in done.stderr and "kept a base" in done.stderr and "nothing changed" in done.stdout
    assert len(history(server)) == 2 and releases.live() == live


def test_a_hotfix_sends_a_file_that_the_server_cannot_restore(releases, server):
    releases.publish({"library": content("a")})
    releases.stage({"library": content("b")})
    find_rot(server, content("a"))
    fixed = {"library": content("a"), "index": b"fix"}
    releases.publish(fixed)
    assert releases.live() == fixed


@pytest.mark.main_rows("newest")
@pytest.mark.parametrize("channel", ["newest", "older"])
def test_one_file_replaces_only_its_predecessor(releases, channel):
    jar = bytearray(noise(2, 100_000))
    files = {"app-1.0.jar": noise(1, 100_000), "app-1.1.jar": bytes(jar), "notes.txt": noise(3, 100_000)}
    jar[::1000] = bytes(100)
    jars = releases.tree(files | {"app-1.2.jar": bytes(jar)})

    def publish(name, *flags, code=0):
        if channel == "older":
            releases.stage({"other": name.encode()})
        return releases.run(jars / name, *flags, code=code)

    releases.publish(jars / "app-1.0.jar")
    said = publish("notes.txt", code=5).stderr
    assert "--delete-anyway" in said and "--file" not in said and "--no-delete" not in said
    assert publish("app-1.1.jar").stderr == ""
    run("push", jars / "app-1.2.jar", "--file", server=releases.server, codes=(5,))
    assert json.loads(publish("app-1.2.jar", "--base", jars / "app-1.1.jar", "--json").stdout)["bytes_sent"] < 20_000
    releases.publish({"app-1.2.jar": bytes(jar), "config": b"1"})
    publish("app-1.2.jar", code=5)


@pytest.mark.parametrize("guard", ["passes", "refuses"])
def test_the_draft_of_a_killed_job_changes_neither_verdict_nor_counts(releases, server, tmp_path, guard):
    large = {f"part-{letter}": noise(letter, 1_000_000) for letter in "abcdef"}
    if guard == "refuses":
        releases.stage({"index": b"staged"})
    releases.publish(LIVE)
    source = releases.tree(large | (LIVE if guard == "passes" else {"index": b"staged"}))
    hold = Hold(5_000_000)
    with Proxy(server.address, hold) as proxy:
        with BackgroundCommand(tmp_path, "publish", source, "default:staging", server=proxy) as job:
            job.wait_until(lambda: hold.is_holding, "the proxy to hold the upload")
            job.wait_until(lambda: run_json("version", "log", server=server)["draft"]["retained_bytes"], "a draft")
    if guard == "refuses":
        releases.run(source, code=5)
        assert releases.live() == LIVE
    else:
        result = releases.publish(source)
        assert result["entries_changed"] == 6 and result["bytes_sent"] < 6_000_000
        assert releases.live() == read_tree(source)


@pytest.mark.main_rows("older")
@pytest.mark.parametrize("channel", ["newest", "older"])
def test_a_successor_that_is_truncated_after_its_scan_is_judged_again(releases, server, tmp_path, channel):
    releases.publish({"model-1": MODEL})
    if channel == "older":
        releases.stage({"index": b"staged"})
    source = releases.tree({"model-2": noise(2)})
    # `publish` looks at a new file again after 250 ms, and would take the truncation for a running writer.
    wait_until(lambda: time.time() > (source / "model-2").stat().st_ctime + 0.3, 60, "a quiet source")
    hold = Hold(200_000)
    with Proxy(server.address, hold) as proxy:
        with BackgroundCommand(tmp_path, "publish", source, "default", server=proxy) as job:
            job.wait_until(lambda: hold.is_holding, "the proxy to hold the upload")
            os.truncate(source / "model-2", 100)
            # The next connection reads the model again.
            hold.cut()
            assert job.process.wait(90) == 5, job.stderr.read_text()
    assert "model-1 has no successor" in job.stderr.read_text()
    assert releases.live() == {"model-1": MODEL}


VIDEO = {"intro.mp4": noise(4, 2_000_000)}


@pytest.mark.parametrize("cache", ["off", "kept"])
def test_a_new_channel_passes_against_stable_and_reuses_its_files(releases, server, tmp_path, monkeypatch, cache):
    if cache == "off":
        monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")
    releases.publish(LIVE)
    releases.stage({"index": b"video"} | VIDEO)
    typo = LIVE | {"index": b"typo"}
    assert releases.publish(typo, "--dry-run", to="preview")["entries_changed"] == 1
    result = releases.publish(typo, to="preview")
    assert (result["entries_changed"], result["entries_deleted"]) == (1, 0)
    assert result["bytes_sent"] < 60_000
    run("deploy", "default:preview", tmp_path / "preview", "--once", server=server)
    assert read_tree(tmp_path / "preview/current") == typo and releases.live() == LIVE


def test_a_new_channel_also_passes_against_the_newest_version_but_not_with_a_wrong_source(releases, server):
    releases.publish(PAGES)
    releases.stage(LIVE)
    for wrong in ({"notes": b"unrelated"}, releases.work / "empty"):
        (releases.work / "empty").mkdir(exist_ok=True)
        for flags in ((), ("--dry-run",)):
            assert "stable or the newest version" in releases.run(wrong, *flags, to="preview", code=5).stderr
    assert len(history(server)) == 2
    assert releases.publish(LIVE | {"index": b"next"}, to="preview")["entries_changed"] == 1
