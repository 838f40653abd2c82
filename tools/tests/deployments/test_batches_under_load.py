"""No request to three services behind HAProxy fails while they take releases in batches."""

import pytest

from balanced_shop import MACHINES, BalancedShop
from streamdiff_tools import run, run_json

BATCHES = ("--batch", "1", "--bake", "1s")


@pytest.fixture
def shop(tmp_path, group):
    with BalancedShop(tmp_path, group) as unopened:
        yield unopened


def release(shop, *arguments, code=0):
    done = run(*arguments, server=shop.server, codes=(code,))
    return done.stdout + done.stderr


def release_with_kills(shop, *arguments, code=0):
    """Kills the command and the leader while the second machine is down, and runs the same command again."""
    group = shop.server
    with shop.holding(2) as is_held:
        with shop.start(*arguments) as first:
            first.wait_until(is_held, "the second machine's restart")
        leader = group.leader()
        leader.kill()
        group.leader()
        second = shop.start(*arguments)
        second.wait_until(lambda: "batch 2 of 3" in second.stderr.read_text(), "the command to attach")
        shop.client.advance(2 * len(MACHINES))
    second.process.wait(180)
    output = second.stdout.read_text() + second.stderr.read_text()
    assert second.process.returncode == code, output
    group.rejoin(leader)
    return output


class Story:
    """Runs releases through `command`, and checks after each what the services and the client have seen."""

    def __init__(self, shop, command):
        self.shop, self.command = shop, command
        self.seen = len(shop.restarts())

    def publish(self, version):
        self.command(self.shop, "publish", self.shop.build(f"v{version}"), "shop", *BATCHES)
        self.check(restarts=[version] * 3)

    def publish_broken(self, version, fault, reason, *, spared, good):
        source = self.shop.build(f"v{version}", fault, spared)
        output = self.command(self.shop, "publish", source, "shop", *BATCHES, code=1)
        [victim] = [event.machine for event in self.shop.events() if event.kind == fault]
        assert f"v{version} failed on {victim}: {reason}" in output
        self.check(restarts=[version] * (spared + 1) + [good] * (spared + 1))

    def roll_back(self, version):
        self.command(self.shop, "rollback", "shop", "--batch", "1")
        self.check(restarts=[version] * 3)

    def check(self, restarts):
        shop, live = self.shop, restarts[-1]
        assert [event.page for event in shop.restarts()[self.seen :]] == [f"v{version}" for version in restarts]
        self.seen += len(restarts)
        assert shop.pages() == {f"v{live}"}
        assert shop.failures == []
        assert shop.most_down() == 1, shop.events()
        assert run_json("version", "moves", "stable", "--keyspace=shop", server=shop.server)["version"] == live


def test_requests_fail_only_without_batches(shop):
    shop.open("v1")
    story = Story(shop, release)
    story.publish_broken(2, "exits", "--exec failed", spared=0, good=1)
    story.publish_broken(3, "crashes", "its health check failed", spared=0, good=1)
    story.publish(4)
    story.roll_back(1)

    # In batches, the first hold would keep the other two services up.
    with shop.holding(1, 2, 3):
        publisher = shop.start("publish", shop.build("v5"), "shop")
        publisher.wait_until(lambda: "status 503" in shop.failures, "a request to fail")
    assert shop.most_down() == 3
    assert publisher.process.wait(180) == 0
    assert shop.pages() == {"v5"}


@pytest.mark.exhaustive
def test_no_request_fails_while_a_service_never_becomes_healthy(shop):
    shop.open("v1", "--exec-timeout", "20s")
    Story(shop, release).publish_broken(2, "hangs", "it did not become healthy", spared=0, good=1)


@pytest.mark.main_rows("good")
@pytest.mark.parametrize("releases", ["good", "broken"])
def test_no_request_fails_when_the_publisher_and_the_leader_are_killed(shop, monkeypatch, releases):
    shop.open("v1")
    monkeypatch.setenv("STREAMDIFF_PROGRESS_INTERVAL", "200ms")
    story = Story(shop, release_with_kills)
    if releases == "good":
        story.publish(2)
        story.roll_back(1)
    else:
        story.publish_broken(2, "exits", "--exec failed", spared=1, good=1)
        story.publish_broken(3, "crashes", "its health check failed", spared=1, good=1)
