"""The status page in headless Chromium."""

import contextlib
import json
import queue
import random
import re
import shutil
import socket
import subprocess

import pytest
from playwright.sync_api import expect, sync_playwright

from background_command import BackgroundCommand
from certificates import Authority
from deployed_machine import Machine
from local_files import write_tree
from monitoring import HTTP_FLAGS, fetch, http_address, page_status
from replica_group import Group
from single_batch import start_rollout
from streamdiff_tools import BINARY, Server, keyspace, run
from sync_client import generate_stubs
from tcp_proxy import Proxy
from test_health import connect
from test_rollout import Site, reporter

MARKUP = "<img src=x onerror=alert(1)>"
expect.set_options(timeout=60_000)


@pytest.fixture(scope="module")
def browser():
    if not shutil.which("chromium"):
        pytest.skip("needs Chromium, which `tools/setup full` installs")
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


def unfold_tables(page):
    expect(page.locator("#keyspaces")).to_have_count(0)
    page.get_by_text("Show the server's tables").click()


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
            unfold_tables(page)
            expect(page.locator("#keyspaces")).to_contain_text("equal on 3 of 3 members")
            expect(page.locator("#keyspaces code")).to_have_text(keyspace(leader)["root"][:16])
            dead.kill()
            with slow_push(group, tmp_path / "source"):
                expect(page.locator("h1.warning")).to_contain_text(f"{dead.address} is unreachable")
                expect(page.locator("#alarms")).to_contain_text(f"streamdiff member remove {dead.number}")
                expect(page.locator("#members tr", has_text=dead.address)).to_have_text(re.compile("unreachable.*entr"))
                transfer = page.locator("article", has_text="Uploading photos")
                expect(transfer.locator(".name")).to_contain_text(socket.gethostname())
                expect(page.locator("article", has_text=f"Member {follower.number}")).to_contain_text("Replication")
                values = [r"[1-9].*B/s", r"\d [µm]?s", r"\d [KM]iB", "zstd|none"]
                expect(transfer.locator("figure b")).to_have_text([re.compile(each) for each in values])
                for line in transfer.locator("polyline").all():
                    expect(line).to_have_attribute("points", re.compile(r"^[\d.,]+( [\d.,]+)+$"))
                expect(transfer).to_contain_text("The rate-max setting limits the speed.")
                assert_fits_a_phone(page)
            assert problems == []
        with opened(browser, follower) as (page, problems):
            unfold_tables(page)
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


def test_empty_states_name_the_next_commands(browser, tmp_path):
    steps = ["streamdiff publish ./public site", "streamdiff invite site", "streamdiff deploy site /srv/site"]
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, opened(browser, server) as (page, problems):
        commands = page.locator("#start code")
        expect(commands).to_have_text(steps)
        assert_fits_a_phone(page)
        run("put", "k", "v", server=server)
        expect(commands).to_have_text(steps[:1])
        site = Site(tmp_path, server)
        site.publish("--keyspace", "site", "--tag", "stable")
        expect(commands).to_have_text(steps[1:])
        site.publish("--keyspace", "site")
        expect(page.locator(".version .line")).to_have_text(["v2on no channel", "v1stable"])
        assert problems == []
        page.route("**/api/rollout", lambda route: route.fulfill(status=404))
        expect(page.locator("#rollout")).to_contain_text("unknown")
        unfold_tables(page)
        expect(page.locator("#versions")).to_contain_text("site")


def test_a_channel_through_a_failure_and_a_rollback_with_html_as_text(browser, tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, opened(browser, server) as (page, problems):
        for content, message in ((b"1", "First"), (b"2", MARKUP + "W" * 900)):
            source = write_tree(tmp_path / "source", {"page": content})
            run("publish", source, "default", "--message", message, server=server)
        run("deploy", "default", tmp_path / "good", "--once", "--name=good", server=server)
        deploy = ("deploy", "default", tmp_path / "<i>", "--once", "--name", MARKUP + "W" * 100)
        run(*deploy, "--check", "false", server=server, codes=(1,))
        channel = page.locator(".channel")
        expect(page.locator("h2")).to_have_text(["Rollout", "Versions", "Server"])
        expect(channel).to_contain_text(f"defaultstablev2{MARKUP}")
        expect(channel.locator("bdi")).to_have_text([re.compile(f"@{re.escape(socket.gethostname())}$")])
        expect(channel.locator(".ways code")).to_have_text(["streamdiff rollback default:stable"])
        expect(channel.locator(".legend > *")).to_have_text(["1 of 2 up to date", "1 failed"])
        expect(page.locator(".machine .name")).to_contain_text(MARKUP)
        expect(page.locator(".reason")).to_contain_text("<i>/current stays as it is")
        assert page.locator("img, i").count() == 0
        expect(page.locator("h1.warning")).to_have_text("1 machine has failed on default:stable.")
        assert_fits_a_phone(page)
        run(*deploy, server=server)
        expect(page.locator("h1.ok")).to_contain_text("2 machines are up to date")
        expect(page.locator("#attention")).to_have_count(0)
        run("rollback", "default", "--no-wait", server=server)
        expect(channel).to_have_text(re.compile("v1First.*Rolled back from v2.*2 behind"))
        expect(page.locator(".reason").first).to_contain_text("does not follow")
        assert problems == []


def test_a_rollout_shows_its_batch_its_bake_and_why_it_has_halted(browser, tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, Machine(tmp_path, server) as machine:
        machine.flags += ["--name", MARKUP + "W" * 100, f"--health=test ! -e {tmp_path}/sick-$STREAMDIFF_VERSION"]
        machine.deploy(1)
        start_rollout(machine, 2, "--bake=1h")
        with opened(browser, server) as (page, problems):
            batches = page.locator(".channel .batches")
            expect(batches).to_contain_text("rolling out v2, batch 1 of 1, baking for 1h")
            expect(page.locator("h1.active")).to_have_text("1 channel is switching in batches.")
            expect(page.locator(".legend > *")).to_have_text(["0 of 1 done", "1 baking"])
            expect(page.locator(".reason p")).to_have_text(["Baking", "Its health check passes"])
            expect(page.locator("#attention")).to_have_count(0)
            expect(page.locator(".version .line")).to_have_text(["v2candidate", "v1stable"])
            machine.mark("sick-2")
            expect(batches).to_contain_text(f"v2 failed on {MARKUP}")
            expect(batches).to_have_text(re.compile("health check.*the channel has not moved"))
            expect(batches.locator(".badge")).to_have_text("dropped")
            expect(page.locator("h1.ok")).to_contain_text("1 machine is up to date")
            assert page.locator("img").count() == 0
            assert_fits_a_phone(page)
            machine.deploy(3)
            expect(batches).to_have_count(0)
            machine.mark("sick-3")
            expect(page.locator(".reason")).to_contain_text("Unhealthy (v3)")
            assert problems == []


def test_a_held_machine_and_its_warning_appear_under_their_keyspace(browser, tmp_path, all_stubs):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, connect(server) as channel:
        for name in ("blog", "shop"):
            run("publish", write_tree(tmp_path / name, {"page": b"1"}), name, server=server)
        send = reporter(channel)
        hold = {"stage": "HELD", "message": "a database", "content": {"version": 1}}
        send("web", "blog", channel="stable", failure=hold, warnings=[{"paths": ["notes.txt"]}]).result()
        send("till", "shop", channel="stable").result()
        for words in (["status", "blog"], ["rollout", "status", "--in=blog"]):
            text = run(*words, server=server).stdout
            assert "1 machine (1 held)" in text and re.search(r"^web +held ", text, re.M) and "failed" not in text
        listed = json.loads(run("rollout", "status", "--in=blog", "--json", server=server).stdout)
        assert (listed["held"], listed["counts"]["failed"], listed["machines"][0]["state"]) == (1, 1, "failed")
        with opened(browser, server) as (page, problems):
            expect(page.locator("#attention .badge")).to_have_text(["held"])
            expect(page.locator(".channel").first.locator(".legend > *")).to_have_text(["0 of 1 up to date", "1 held"])
            rows = [re.compile(each) for each in ("^blogstable", "^blog: .* on web: notes.txt", "^shopstable")]
            expect(page.locator("#channels > .row")).to_contain_text(rows)
            assert problems == []


def test_a_large_fleet_is_folded_and_hides_no_state(browser, tmp_path, all_stubs):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, connect(server) as channel:
        Site(tmp_path, server).publish("--tag", "stable")
        send = reporter(channel)
        send("quiet", channel="stable", follows=True, interval_ms=1000).result()
        send("broken", channel="zone-z", failure={"message": "disk full"}).result()
        for number in range(498):
            send(f"web-{number}", channel=f"zone-{number % 10}").result()
        with opened(browser, server) as (page, problems):
            expect(page.locator(".machine .badge")).to_have_text(["failed", "silent", *["behind"] * 4])
            expect(page.locator(".reason")).to_contain_text(["disk full", "No report for", "has no version"])
            expect(page.locator(".channel")).to_have_count(8)
            expect(page.locator(".channel .tag").first).to_have_text("zone-z")
            expect(page.locator("#attention .machine")).to_have_count(2)
            page.get_by_text("Show 44 more machines").click()
            expect(page.locator(".machine")).to_have_count(50)
            expect(page.locator("#others")).to_contain_text("450 more in streamdiff rollout status")
            assert_fits_a_phone(page)
            assert problems == []


def publish_large(server, work):
    source = write_tree(work / "large", {"file": random.Random(1).randbytes(16 << 20)})
    run("push", source, "--atomic", server=server)


def test_a_download_over_a_slow_link_has_a_name_and_a_steady_rate(browser, tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, Proxy(server.port, rate=100_000) as link:
        publish_large(server, tmp_path)
        deploy = ("deploy", "default", tmp_path / "copy", "--or-newest", "--name", MARKUP)
        with opened(browser, server) as (page, problems), BackgroundCommand(tmp_path, *deploy, server=link):
            expect(page.locator("article .name")).to_have_text(MARKUP)
            throughput = page.locator("article figure b").first
            expect(throughput).to_contain_text("kB/s")
            # At this rate, the server queues a burst every five seconds.
            for _ in range(6):
                page.wait_for_event("response", lambda response: response.url.endswith("/api/rollout"))
                assert re.fullmatch(r"[1-9].* [kM]B/s", throughput.inner_text())
            assert problems == []


def test_a_caller_sees_versions_and_connections_only_of_its_keyspaces(tmp_path):
    authority = Authority(tmp_path / "certs")
    authority.node()
    for name in ("admin", "alice"):
        authority.client(name)
    authority.roles.write_text("reader site = alice\n")
    with Server(tmp_path / "data", *authority["node"].flags, *HTTP_FLAGS) as server:

        def seen_by(name):
            answer = json.loads(fetch(server, "/api/rollout", tls=authority[name].context()).text)
            keyspaces = {each["keyspace"] for each in answer["histories"] or []}
            return keyspaces, [each["machine"] for each in answer["connections"] if each["delivered_bytes"]]

        server.client_flags = authority["admin"].flags
        publish_large(server, tmp_path)
        Site(tmp_path, server).publish("--keyspace", "site")
        pull = ("pull", tmp_path / "copy", "--follow", "--name", "web", "--rate-max", "100KiB", *server.client_flags)
        with BackgroundCommand(tmp_path, *pull, server=server) as follower:
            follower.wait_until(lambda: seen_by("admin") == ({"default", "site"}, ["web"]), "the download")
            assert seen_by("alice") == ({"site"}, [])


def test_alarms_and_tables_of_features_stay_text(browser, tmp_path):
    with Server(tmp_path / MARKUP, *HTTP_FLAGS, "--disk-floor", "900000GiB") as server:
        status = page_status(server) | {"jobs": [{"source": MARKUP, "lag_seconds": 90, "health": "unknown"}]}
        with opened(browser, server) as (page, problems):
            expect(page.locator("h1.critical")).to_contain_text(MARKUP)
            page.route("**/api/status", lambda route: route.fulfill(json=status))
            unfold_tables(page)
            expect(page.locator("#jobs td")).to_have_text([MARKUP, "1.5 min", "unknown"])
            assert page.locator("img").count() == 0
            assert_fits_a_phone(page)
            assert problems == []
