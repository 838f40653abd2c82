"""`health NAME`, the leader's log and `--hook-event`. FleetVerdictTests has the decisions."""

import json
import re
import shlex

import pytest
from playwright.sync_api import expect

from batch_fleet import BatchFleet, batches, output
from initialized_server import InitializedServer, command
from local_files import write_tree
from mirrors import FollowingMirror
from monitoring import HTTP_FLAGS, metrics
from prometheus import dashboard_panels, prometheus
from replica_group import Group
from streamdiff_tools import Server, run, wait_until
from test_expiry_faults import give_clocks, move
from test_health import connect
from test_rollout import reporter
from test_status_page import browser, opened  # noqa: F401

SHELL_TEXT = "$(touch owned) `touch owned`; '\"\n\x1b[2J"


def recording(path):
    return ["--hook-event", f"cat >> {path}"]


def events(path):
    lines = path.read_text().splitlines(keepends=True) if path.exists() else []
    return [json.loads(line) for line in lines if line.endswith("\n")]


def kinds(verdict):
    return [each["problem"] for each in verdict["problems"]]


class Views:
    """All that tells about the keyspace `site` of a group."""

    def __init__(self, group, hook, page, viewed):
        self.group, self.hook, self.page, self.viewed = group, hook, page, viewed
        self.start = 0

    def step(self):
        """Only the events from now on count."""
        self.start = len(events(self.hook))

    def news(self):
        return events(self.hook)[self.start :]

    def verdicts(self):
        return [each for each in self.news() if each["event"] in ("attention", "healthy")]

    def agree(self, problem, summary, is_announced=True):
        expected = [problem] if problem else []
        if is_announced:
            wait_until(
                lambda: [kinds(each) for each in self.verdicts()[-1:]] == [expected], 120, f"the event {expected}"
            )
            text = self.verdicts()[-1]["text"]
            assert (summary if problem else "site is healthy again") in text and text in self.group.leader().log_text()
        health = command("health", "site", code=1 if problem else 0).stdout
        assert (summary if problem else "site is healthy") in health
        assert kinds(json.loads(command("health", "site:stable", "--json", code=None).stdout)) == expected
        status = command("status", "site").stdout
        assert ("Needs attention:" in status) == bool(problem) and (not problem or summary in status)
        expect(self.page.locator("#attention")).to_have_count(len(expected))
        # A lost member takes the headline, and the machines go below it.
        expect(self.page.locator("body")).to_contain_text(summary, ignore_case=True)

        def is_exported():
            samples = metrics(self.viewed)
            problems = re.findall(r'rollout_problems\S*problem="(\w+)"', " ".join(samples))
            return problems == expected and samples['rollout_needs_attention{keyspace="site"}'] == len(expected)

        wait_until(is_exported, 60, "the metrics", pause=0.5)
        return health


def assert_panels_have_data(values, pattern):
    for panel in dashboard_panels():
        for target in panel.get("targets", []):
            if re.search(pattern, target["expr"]):
                wait_until(lambda query=target["expr"]: values(query), 60, panel["title"], pause=0.5)


def test_every_view_agrees_from_a_good_rollout_to_a_dead_mirror(browser, server, tmp_path, monkeypatch):  # noqa: F811
    hook = tmp_path / "events"
    group = Group(tmp_path, arguments=[*HTTP_FLAGS, *recording(hook)])
    give_clocks(tmp_path, *group.replicas)
    monkeypatch.setenv("STREAMDIFF_SERVER", group.address)
    with group, BatchFleet(tmp_path) as fleet, prometheus(tmp_path, group.replicas) as values:
        first, viewed = group.leader(), group.followers()[0]
        with opened(browser, viewed) as (page, problems):
            views = Views(group, hook, page, viewed)
            fleet.publish("one")
            machines = fleet.add("a", "b")

            job = fleet.held_release(1, "two", "--message", SHELL_TEXT)
            views.agree(None, "switching in batches", is_announced=False)
            assert_panels_have_data(values, "_rollout_(?!problems)|_controller_")
            fleet.resume()
            assert output(job)[0] == 0
            wait_until(lambda: len(views.news()) == 3, 60, "the events of two releases")
            seen = [(each["event"], each["version"], each["message"]) for each in views.news()]
            assert seen == [("release", 1, None), ("rollout", 2, SHELL_TEXT), ("release", 2, SHELL_TEXT)]
            assert all(each["text"].isprintable() and each["text"] in first.log_text() for each in views.news())

            (tmp_path / "sick-a").touch()
            assert "(a)" in views.agree("unhealthy", "1 machine is unhealthy")
            assert_panels_have_data(values, "_rollout_problems")
            (tmp_path / "sick-a").unlink()
            views.agree(None, "machines are up to date")

            views.step()
            fleet.publish("bad", "--batch=1", code=1)
            wait_until(lambda: len(views.news()) >= 2, 60, "the events of the drop")
            assert [each["event"] for each in views.news()][:2] == ["rollout", "drop"] and batches()["halt"]
            views.agree(None, "machines are up to date", is_announced=False)

            (tmp_path / "sick-a").touch()
            wait_until(
                lambda: "the rollout of v3 has failed" in command("health", "site", code=None).stdout, 60, "the cause"
            )
            fleet.publish("two", "--no-wait")
            views.agree("unhealthy", "1 machine is unhealthy")
            views.step()
            first.kill()
            views.agree("unhealthy", "1 machine is unhealthy")
            (tmp_path / "sick-a").unlink()
            alarms = next(each for each in dashboard_panels() if each["title"] == "Alarms")["targets"][0]["expr"]
            wait_until(lambda: values("sum(streamdiff_alarms)") == [2] and values(alarms) == [1], 60, "one alarm")
            fleet.publish("three", "--batch=1")
            views.agree(None, "machines are up to date")

            for machine in machines.values():
                machine.process.terminate()
                machine.process.wait(60)
            command("drop", "site", "--yes")
            run("publish", fleet.site, "site", "--no-wait", server=server)
            views.step()
            with FollowingMirror(tmp_path, server, group, "site"):
                assert re.search(
                    r"^Mirror: .* behind its source\n\nLast moves:", command("status", "site").stdout, re.M
                )
                expect(page.locator("#lags")).to_contain_text("current")
            for member in group.replicas:
                move(member, 2 * 86_400 + 600)
            assert "To catch up" in views.agree("mirror_lag", "the mirror is 2 d behind its source")
            command("health", "site", "--max-lag=49h")
            assert problems == []
        for panel in dashboard_panels():
            if not all(values(each["expr"]) for each in panel.get("targets", [])):
                assert panel["fieldConfig"]["defaults"].get("noValue"), panel["title"]
    assert not list(tmp_path.rglob("owned"))


def test_no_panel_takes_missing_data_for_good_news():
    for panel in dashboard_panels():
        defaults = panel.get("fieldConfig", {}).get("defaults", {})
        if "noValue" in defaults:
            assert defaults["noValue"].endswith(", or nothing is scraped"), panel["title"]
        # Grafana shows a missing value in the colour of the lowest step.
        if "thresholds" in defaults:
            assert defaults["thresholds"]["steps"][0]["color"] != "green", panel["title"]


@pytest.mark.quick
def test_health_names_a_remedy_that_works_and_the_other_codes_stay(tmp_path, monkeypatch):
    hook = tmp_path / "events"
    with Server(tmp_path / "data", *recording(hook)) as server, BatchFleet(tmp_path) as fleet:
        monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
        fleet.publish("one")
        assert command("health", "site").stdout.startswith("site is healthy: no machine has reported\n")
        fleet.publish("one", to="site:canary")
        fleet.add("web")
        fleet.publish("bad", code=1)
        said = command("health", "site", code=1).stdout
        assert said.startswith("site needs attention\nstable: 1 machine has failed (web")
        for words in (["health", "site:canary"], ["health"], ["status", "site"]):
            command(*words)
        for remedy in re.findall(r"^To (?:go back|list).*: streamdiff (.*)", said, re.M):
            command(*shlex.split(remedy))
        command("health", "site")
        wait_until(lambda: "rollback" in [each["event"] for each in events(hook)], 60, "the rollback's event")
        assert "site:stable was rolled back from v2 to v1 by " in server.log_text()


@pytest.mark.parametrize("flags", [[], ["--batch=1", "--bake=1s"], ["--via=canary", "--batch=1"]])
def test_a_dropped_candidate_needs_nobody_and_the_good_content_clears_its_record(tmp_path, monkeypatch, flags):
    with Server(tmp_path / "data") as server, BatchFleet(tmp_path) as fleet:
        monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
        fleet.publish("one")
        fleet.publish("one", to="site:canary")
        fleet.add("scout", channel="canary")
        machines = fleet.add("web-1", "web-2")
        fleet.publish("bad", "--batch=1", code=1)
        assert command("health", "site").stdout.startswith("site is healthy: 3 machines (3 current)")
        assert "To go forward with a fix: streamdiff publish SOURCE site:stable" in command("status", "site").stdout
        starts = fleet.starts()
        fleet.publish("one", *flags)
        assert batches() is None
        assert fleet.starts() == starts, "equal content restarts no service"

        machines["web-1"].process.terminate()
        fleet.machine("typo", channel="stabel")
        wanted = ("1 stopped)", "warning: machines follow the channel stabel, which has no version")
        wait_until(lambda: all(each in command("health", "site").stdout for each in wanted), 60, "both notices")


def test_a_restarted_server_does_not_call_a_dead_machine_healthy(tmp_path, monkeypatch):
    with Server(tmp_path / "data") as server, BatchFleet(tmp_path) as fleet:
        monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
        fleet.publish("one")
        machine = fleet.add("web")["web"]
        machine.process.kill()
        wait_until(lambda: fleet.states() == {"web": "silent"}, 90, "the silence", pause=1)
        assert server.stop() == 0
        server.start()
        assert "has just started" in command("health", "site", "--timeout=2s", code=4).stderr
        assert "1 machine is silent (web" in command("health", "site", "--timeout=90s", code=1).stdout


def test_status_shows_the_lag_of_a_mirror_of_keys(tmp_path, server):
    run("put", "k", "v", server=server)
    with Server(tmp_path / "standby") as standby:
        run("mirror", "--from", server.address, "--to", standby.address)
        assert "behind its source" in run("status", "default", server=standby).stdout
    assert "behind its source" not in run("status", "default", server=server).stdout


def test_a_thousand_machines_make_a_few_events_and_their_names_stay_data(tmp_path, all_stubs):
    hook = tmp_path / "events"
    with (
        Server(tmp_path / "data", "--hook-event", f"cd {tmp_path}; cat >> events") as server,
        connect(server) as channel,
    ):
        run("put", "k", "v", server=server)
        send = reporter(channel)
        for number in range(1000):
            send(f"{SHELL_TEXT}{number}", channel=f"zone-{number % 50}", failure={"message": SHELL_TEXT}).result()
        wait_until(lambda: any("and 47 more" in each["text"] for each in events(hook)), 120, "all channels")
        assert len(events(hook)) <= 4 and all(each["text"].isprintable() for each in events(hook))
        said = run("health", "default", server=server, codes=(1,)).stdout
        assert "and 30 more problems" in said and said.replace("\n", "").isprintable()
    assert not (tmp_path / "owned").exists()


def test_a_stuck_or_failing_hook_delays_nothing(tmp_path):
    hook = f"cd {tmp_path}; test -e stuck && exit 3; touch stuck; while test -e stuck; do sleep 0.05; done"
    with Server(tmp_path / "data", *HTTP_FLAGS, "--hook-event", hook, "--hook-timeout=1h") as server:
        for text in (b"one", b"two"):
            run("publish", write_tree(tmp_path / "site", {"page": text}), "site", "--no-wait", server=server)
        wait_until(lambda: (tmp_path / "stuck").exists() and "v2 was released" in server.log_text(), 60, "the hook")
        assert metrics(server)["event_hook_failures_total"] == 0 and server.stop() == 0
        server.start()
        run("rollback", "site", "--no-wait", server=server)
        wait_until(lambda: "the event hook failed: exit code 3" in server.log_text(), 60, "the failure")
        assert metrics(server)["event_hook_failures_total"] == 1 and server.log_text().count("was released") == 2


def test_health_finds_a_token_and_answers_mistakes(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with InitializedServer(tmp_path) as host:
        for name in ("site", "other"):
            host.operate("publish", write_tree(tmp_path / "site", {"index.html": b"one"}), name)
        command("login", stdin=host.invite("site")["token"])
        assert json.loads(command("health", "site", "--json").stdout)["healthy"]
        for words, code, answer in [
            ("other", 5, "other"),
            ("site:stabel", 1, "no channel stabel"),
            ("--max-lag 1h", 64, "needs NAME"),
            ("localhost:7400", 64, "--server"),
        ]:
            assert answer in command("health", *words.split(), code=code).stderr
    command("health", "site", code=4)
