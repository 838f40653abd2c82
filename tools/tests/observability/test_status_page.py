"""The status page in headless Chromium."""

import contextlib
import queue
import random
import re
import shutil
import subprocess

import pytest
from playwright.sync_api import expect, sync_playwright

from local_files import write_tree
from monitoring import HTTP_FLAGS, http_address, page_status
from replica_group import Group
from streamdiff_tools import BINARY, Server, keyspace, run
from sync_client import generate_stubs
from test_health import connect

MARKUP = "<img src=x onerror=alert(1)>"
expect.set_options(timeout=60_000)


@pytest.fixture(scope="module")
def browser():
    with sync_playwright() as playwright:
        # The browser resolves no names, so it can reach only the servers of these tests.
        flags = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"), args=flags)


@contextlib.contextmanager
def opened(browser, server):
    """Yields the page, and the list of its console messages, exceptions and requests to other origins."""
    origin = f"http://{http_address(server)}/"
    problems = []
    with browser.new_page() as page:
        page.on("console", lambda message: problems.append(message.text))
        page.on("pageerror", lambda error: problems.append(error))
        page.on("request", lambda request: request.url.startswith(origin) or problems.append(request.url))
        page.goto(origin)
        yield page, problems


@contextlib.contextmanager
def slow_push(group, source):
    source.mkdir()
    (source / "file").write_bytes(random.Random(1).randbytes(16 << 20))
    flags = ["--keyspace", "photos", "--rate-max", "100KiB", "--server", group.address]
    with subprocess.Popen([BINARY, "push", source, *flags]) as push:
        try:
            yield
        finally:
            push.kill()


def assert_fits_a_phone(page):
    """Nothing reaches beyond 390 px, not even inside a box that scrolls."""
    page.set_viewport_size({"width": 390, "height": 844})
    wider = "all => all.filter(each => each.getBoundingClientRect().right > 390).map(each => each.outerHTML)"
    assert page.eval_on_selector_all("body *", wider) == []
    assert page.evaluate("document.documentElement.scrollWidth") == 390


def test_group_with_a_member_down_and_a_transfer(browser, tmp_path):
    with Group(tmp_path, arguments=HTTP_FLAGS) as group:
        run("put", "k", "v", server=group)
        group.agreed()
        run("verify", "--group", server=group)
        leader = group.leader()
        dead, follower = group.followers()
        with opened(browser, leader) as (page, problems):
            expect(page.locator("h1.ok")).to_have_text("All 3 members are healthy.")
            expect(page.locator("#keyspaces")).to_contain_text("equal on 3 of 3 members")
            expect(page.locator("#keyspaces code")).to_have_text(keyspace(leader)["root"][:16])
            dead.kill()
            with slow_push(group, tmp_path / "source"):
                expect(page.locator("h1.warning")).to_contain_text(f"{dead.address} is unreachable")
                expect(page.locator("#alarms")).to_contain_text(f"streamdiff member remove {dead.number}")
                expect(page.locator("#members tr", has_text=dead.address)).to_have_text(re.compile("unreachable.*entr"))
                transfer = page.locator("article", has_text="Receiving photos")
                values = [r"[1-9].*B/s", r"\d [µm]?s", r"\d [KM]iB", "zstd|none"]
                expect(transfer.locator("figure b")).to_have_text([re.compile(each) for each in values])
                for line in transfer.locator("polyline").all():
                    expect(line).to_have_attribute("points", re.compile(r"^[\d.,]+( [\d.,]+)+$"))
                expect(transfer).to_contain_text("The rate-max setting limits the speed.")
                assert_fits_a_phone(page)
            assert problems == []
        with opened(browser, follower) as (page, problems):
            expect(page.locator("#members tr", has_text=leader.address).locator(".unknown").first).to_have_text(
                "leader"
            )
            assert problems == []
            follower.kill()
            expect(page.locator("h1.unknown")).to_contain_text("No status from this server since")
            expect(page.locator(".badge.ok").first).to_have_css("color", "rgb(115, 115, 115)")


def test_text_from_a_client_stays_text(browser, tmp_path):
    generate_stubs(str(tmp_path))
    from streamdiff.v1 import streamdiff_pb2 as sync

    requests = queue.Queue()
    hello = sync.Hello(role=sync.SENDER, version=1, keyspace="k", kind=1, session=bytes(range(16)))
    report = sync.AdaptationReport(chunk=4096, codec=sync.NONE, reason=MARKUP, congestion="<i>", rtt_us=2**62)
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, connect(server) as channel:
        with opened(browser, server) as (page, problems):
            call = channel.stream_stream("/streamdiff.v1.StreamDiff/Sync")(iter(requests.get, None))
            requests.put(sync.StreamDiffRequest(hello=hello).SerializeToString())
            next(call)
            requests.put(sync.StreamDiffRequest(report=report).SerializeToString())
            expect(page.locator("article")).to_contain_text(f"Controller: {MARKUP}")
            assert page.locator("img, i").count() == 0
            assert problems == []
        requests.put(None)


def test_the_rollout_panel_shows_a_name_with_html_as_text(browser, tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, opened(browser, server) as (page, problems):
        run("push", write_tree(tmp_path / "source", {"page": b"1"}), "--atomic", "--tag", "stable", server=server)
        run("pull", tmp_path / "good", "--atomic", "--at", "stable", server=server)
        pull = ("pull", tmp_path / "<i>", "--atomic", "--at", "stable", "--name", MARKUP)
        run(*pull, "--check", "false", server=server, codes=(1,))
        panel = page.locator("#rollout-default")
        expect(panel.locator("h2")).to_have_text("Rollout of default2 machines")
        expect(panel.locator(".badge")).to_have_text(["1 current", "1 failed", "failed"])
        expect(panel.locator("td b")).to_have_text(MARKUP)
        expect(panel.locator("td[data-label=Details]")).to_contain_text("<i>/current stays as it is")
        assert page.locator("img, i").count() == 0
        expect(page.locator("h1.warning")).to_contain_text("1 failed machine in default")
        assert_fits_a_phone(page)
        run(*pull, server=server)
        expect(page.locator("h1.ok")).to_be_visible()
        expect(panel.locator(".badge")).to_have_text(["2 current"])
        assert problems == []


def test_alarms_and_tables_of_features_stay_text(browser, tmp_path):
    with Server(tmp_path / MARKUP, *HTTP_FLAGS, "--disk-floor", "900000GiB") as server:
        status = page_status(server) | {"jobs": [{"source": MARKUP, "lag_seconds": 90, "health": "unknown"}]}
        with opened(browser, server) as (page, problems):
            expect(page.locator("h1.critical")).to_contain_text(MARKUP)
            page.route("**/api/status", lambda route: route.fulfill(json=status))
            expect(page.locator("#jobs td")).to_have_text([MARKUP, "1.5 min", "unknown"])
            assert page.locator("img").count() == 0
            assert_fits_a_phone(page)
            assert problems == []
