"""Downloads from a repository continue after cuts, outages and kills, and never use wrong bytes."""

import random
import threading

import pytest

from background_command import BackgroundCommand
from faulty_proxy import FaultyProxy, Reply
from file_trees import read_tree
from object_stores import Nginx
from proxy_faults import Hold
from published_repository import PublishedRepository
from streamdiff_tools import run, run_json
from tcp_proxy import Fault, Proxy

SIZE = 1_200_000
NOISE = {"program": random.Random(1).randbytes(SIZE)}
# The index of these files is larger than their content.
TINY = {random.Random(number).randbytes(100).hex(): b"%d" % number for number in range(1500)}


def program(version):
    """Versions differ in a quarter of every piece, so their patch has about `SIZE` bytes."""
    same, changed = random.Random(0), random.Random(version)
    return {"program": b"".join(same.randbytes(3000) + changed.randbytes(1000) for _ in range(SIZE // 1000))}


class PeriodicCuts(Fault):
    """Cuts each connection when it has returned `size` bytes."""

    def __init__(self, size):
        self.size = size
        self.count = 0

    def filter(self, stream, data):
        if not stream.is_reply or stream.offset + len(data) < self.size:
            return data
        stream.send(data[: self.size - stream.offset])
        self.count += 1
        stream.connection.cut()
        return b""


class Device:
    """Follows a repository through the proxy `link`."""

    def __init__(self, repo, link, url):
        self.repo = repo
        self.link = link
        self.dest = repo.work / "dest"
        self.copying = ["pull", self.dest, "--repo", url, *repo.reading[2:]]
        self.deploying = ["deploy", "default", self.dest, "--from", url, *repo.reading[2:]]

    def publish(self, files):
        version = self.repo.push(files)["version"]
        run("repo", "tag", self.repo.url, f"v{version}", "stable", "--move", *self.repo.writing)

    def prepare(self, subject):
        """Publishes a version of which the device mainly has to fetch `subject`, and returns its files."""
        if subject == "patch":
            self.publish(program(1))
            run(*self.deploying, "--once")
        files = {"patch": program(2), "blocks": NOISE, "index": TINY}[subject]
        self.publish(files)
        self.link.carried = 0
        return files

    def pull(self):
        return run_json(*self.copying)

    def start(self, in_place=False):
        words = self.copying if in_place else [*self.deploying, "--interval=1s", "--json"]
        return BackgroundCommand(self.repo.work, *words)

    def saved(self):
        folders = self.dest / ".streamdiff-atomic", self.repo.work / "cache/indexes"
        return [path for folder in folders for path in folder.glob("*.download")]

    def saved_bytes(self):
        return sum(path.stat().st_size for path in self.saved())

    def kill_after(self, size, in_place=False):
        hold = Hold(size, replies=True)
        self.link.faults = [hold]
        with self.start(in_place) as command:
            command.wait_until(lambda: hold.is_holding and self.saved_bytes() > 0.8 * size, "saved bytes")
        hold.cut()

    def expect(self, files, follower):
        follower.wait_until(follower.lines, "a complete round")
        assert read_tree(self.dest / "current") == files
        assert not self.saved()
        return follower.lines()[0]


@pytest.fixture
def device(request, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", "")
    storage = getattr(request, "param", "web")
    if storage == "s3":
        bucket = request.getfixturevalue("s3")
        with Proxy(bucket.server.port) as link:
            monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{link.address}")
            yield Device(PublishedRepository(tmp_path, bucket.url, is_encrypted=True), link, bucket.url)
        return
    repo = PublishedRepository(tmp_path)
    directives = "max_ranges 0;" if storage == "rangeless" else ""
    with Nginx(tmp_path / "nginx", repo.directory, directives=directives) as web, Proxy(web.port) as link:
        yield Device(repo, link, f"http://{link.address}")


@pytest.mark.main_rows("s3-blocks", "web-index")
@pytest.mark.parametrize("subject", ["patch", "blocks", "index"])
@pytest.mark.parametrize("device", ["web", "s3"], indirect=True)
def test_a_link_that_keeps_breaking_carries_each_byte_once(device, subject):
    files = device.prepare(subject)
    cuts = PeriodicCuts(20_000 if subject == "index" else 100_000)
    device.link.faults = [cuts]
    with device.start() as follower:
        result = device.expect(files, follower)
        assert "trying again" not in follower.stderr.read_text()
    assert cuts.count >= 10 and result["patches"] == (subject == "patch")
    assert result["bytes_received"] < device.link.carried < 1.1 * SIZE


@pytest.mark.main_rows("s3-patch", "web-blocks", "web-index")
@pytest.mark.parametrize("subject", ["patch", "blocks", "index"])
@pytest.mark.parametrize("device", ["web", "s3"], indirect=True)
def test_a_killed_follower_continues(device, subject):
    files = device.prepare(subject)
    device.kill_after(150_000 if subject == "index" else SIZE * 3 // 4)
    with FaultyProxy(device.link.target) as log:
        device.link.target = log.url.removeprefix("http://")
        kept = max(device.saved(), key=lambda path: path.stat().st_size)
        end = int(kept.stem.split("-")[-1]) + kept.stat().st_size
        with device.start() as follower:
            device.expect(files, follower)
    assert f"bytes={end}" in [each.headers.get("Range", "").split("-")[0] for each in log.requests]
    assert device.link.carried < 1.3 * SIZE


def test_a_pull_in_place_continues_from_the_cache(device, tmp_path, monkeypatch):
    files = device.prepare("blocks")
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    device.kill_after(SIZE * 3 // 4, in_place=True)
    assert device.pull()["bytes_received"] < SIZE / 2
    assert read_tree(device.dest) == files and not device.saved()


@pytest.mark.main_rows("patch-refusal")
@pytest.mark.parametrize("outage", [Reply(401), "lose request"], ids=["refusal", "silence"])
@pytest.mark.parametrize("subject", ["patch", "blocks"])
def test_a_later_round_continues_after_an_outage(device, subject, outage):
    files = device.prepare(subject)
    hold = Hold(SIZE * 3 // 4, replies=True)
    is_down = threading.Event()
    with FaultyProxy(device.link.target) as gateway:
        gateway.arm(lambda _: outage if is_down.is_set() else None)
        device.link.target = gateway.url.removeprefix("http://")
        device.link.faults = [hold]
        with device.start() as follower:
            hold.wait()
            is_down.set()
            hold.cut()
            follower.wait_until(lambda: "trying again" in follower.stderr.read_text(), "a failed round")
            is_down.clear()
            device.expect(files, follower)
    assert device.link.carried < 1.3 * SIZE


@pytest.mark.exhaustive
def test_a_stalled_response_continues_on_another_connection(device):
    files = device.prepare("patch")
    hold = Hold(SIZE * 3 // 4, replies=True)
    device.link.faults = [hold]
    with device.start() as follower:
        hold.wait()
        device.link.faults = []
        device.expect(files, follower)
    hold.cut()
    assert device.link.carried < 1.1 * SIZE


@pytest.mark.main_rows("blocks")
@pytest.mark.parametrize("subject", ["patch", "blocks"])
def test_wrong_saved_bytes_are_fetched_again(device, subject):
    files = device.prepare(subject)
    device.kill_after(SIZE // 2)
    for path in device.saved():
        path.write_bytes(path.read_bytes()[::-1])
    with device.start() as follower:
        assert device.expect(files, follower)["patches"] == (subject == "patch")
        assert "SHA-256" not in follower.stderr.read_text()


@pytest.mark.exhaustive
@pytest.mark.parametrize("device", ["rangeless"], indirect=True)
def test_a_server_that_ignores_range_completes_a_download(device):
    files = device.prepare("patch")
    device.kill_after(SIZE // 2)
    with device.start() as follower:
        assert device.expect(files, follower)["patches"] == 1
    assert SIZE * 1.5 < device.link.carried < SIZE * 1.6


@pytest.mark.parametrize("device", ["rangeless"], indirect=True)
def test_such_a_server_sends_most_objects_once(device):
    files = {"large": random.Random(3).randbytes(32 << 20)}
    device.publish(files)
    assert device.pull()["bytes_received"] < 1.5 * len(files["large"])
    assert read_tree(device.dest) == files
