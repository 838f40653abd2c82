"""Reports of pulls, `rollout status` and `rollout wait`."""

import contextlib
import json
import shutil
import socket

import grpc
import pytest

from background_command import BackgroundCommand
from certificates import Authority
from channels import push_to_channel
from deploy_commands import deploying, deploying_once
from local_files import write_tree
from monitoring import HTTP_FLAGS, fetch, metrics
from replica_group import Group
from sqlite_ledgers import create as create_database
from stock_files import module
from streamdiff_tools import Server, run, run_json, wait_until

CHECK = ("--check", 'test ! -e "$STREAMDIFF_TREE/bad-check"')
EXEC = ("--exec", 'test ! -e "$STREAMDIFF_TREE/bad-exec"')


class Site:
    def __init__(self, work, server):
        self.work = work
        self.server = server
        self.pushes = 0

    def publish(self, *flags, extra=()):
        """Returns the root of the new version."""
        self.pushes += 1
        files = {"app/same": b"same", "page": b"%d" % self.pushes} | {f"lib/{n}": b"%d." % n for n in range(4)}
        shutil.rmtree(self.work / "source", ignore_errors=True)
        source = write_tree(self.work / "source", files | dict.fromkeys(extra, b""))
        return run_json("push", source, "--atomic", *flags, server=self.server)["root"]

    def release(self, channel, extra=()):
        """Moves the channel to a new version, and returns its root."""
        root = self.publish(extra=extra)
        run("version", "tag", f"v{self.pushes}", channel, "--move", server=self.server)
        return root

    def deploy_once(self, name, *flags, code=0, keyspace="default", at=None):
        words = deploying_once(self.work / name, "--name", name, *flags, name=keyspace, at=at)
        return run(*words, server=self.server, codes=(code,))

    def deploy(self, dest, *flags, channel=None, server=None):
        path = self.work / dest
        words = ("deploy", f"default:{channel}", path, *flags) if channel else deploying(path, *flags)
        return BackgroundCommand(self.work, *words, server=server or self.server)

    def follow(self, dest, *flags, server=None):
        return BackgroundCommand(self.work, "pull", self.work / dest, "--follow", *flags, server=server or self.server)

    def status(self, *flags):
        return run_json("rollout", "status", *flags, server=self.server)

    def machines(self):
        return {each["name"]: each for each in self.status()["machines"]}

    def wait(self, target, count, *flags, timeout="60s"):
        arguments = ("rollout", "wait", target, "--count", count, "--timeout", timeout, "--json", *flags)
        done = run(*arguments, server=self.server, codes=(0, 1))
        result = json.loads(done.stdout)
        assert (done.returncode == 0) == (result["outcome"] == "done")
        return result

    def outcome(self, *arguments, **options):
        return self.wait(*arguments, **options)["outcome"]


@pytest.fixture
def site(tmp_path, server):
    return Site(tmp_path, server)


def brief(machine):
    failure = machine["failure"]
    return machine["state"], machine["version"], failure and (failure["stage"], failure["version"])


def reporter(channel):
    """Returns a function that sends a report with these fields."""
    messages, stub = module("rollout_pb2"), module("rollout_pb2_grpc").RolloutStub(channel)

    def send(name, keyspace="", **fields):
        request = messages.ReportRequest(keyspace=keyspace, report={"name": name, **fields})
        return stub.Report.future(request, timeout=60)

    return send


def test_a_failed_canary_fails_only_the_wait_for_its_version(site):
    site.publish("--tag", "stable")
    run("version", "tag", "v1", "canary", server=site.server)
    with (
        site.deploy("canary", *CHECK, *EXEC, "--name", "canary-1", channel="canary"),
        site.deploy("web", *CHECK, *EXEC, "--name", "web-1", channel="stable"),
    ):
        assert site.outcome("v1", 2) == "done"
        assert site.wait("stable", 2, timeout="0s")["running"] == 1

        site.release("canary", extra=["bad-check"])
        [failure] = site.wait("canary", 1)["failures"]
        assert (failure["name"], failure["check"], brief(failure)) == (
            "canary-1",
            "failed",
            ("failed", 1, ("check", 2)),
        )
        said = run("rollout", "wait", "v2", "--count=1", server=site.server, codes=(1,)).stderr
        assert "v2 has failed on 1 machine" in said and "canary-1" in said
        assert site.outcome("v1", 2) == "done"
        assert site.outcome("v2", 1, "--channel", "stable", timeout="300ms") == "timeout"
        text = run("rollout", "status", server=site.server).stdout
        assert "2 machines (1 failed, 1 current)" in text and "check of v2" in text and "web-1" not in text

        site.release("canary", extra=["bad-exec"])
        [failure] = site.wait("canary", 1)["failures"]
        assert (failure["name"], brief(failure)[2]) == ("canary-1", ("exec", 3))
        gone_back = ("failed", 1, ("exec", 3))
        wait_until(lambda: brief(site.machines()["canary-1"]) == gone_back, 90, "the way back", 0.2)

        root = site.release("canary")
        assert site.outcome("canary", 1) == "done"
        run("version", "tag", "v4", "stable", "--move", server=site.server)
        assert site.outcome("stable", 1) == "done"
        [web] = site.status("--channel", "stable")["machines"]
        assert (brief(web), web["root"], web["exec"]) == (("current", 4, None), root, "passed")


def test_a_wait_after_a_rollback_does_not_count_a_machine_that_is_still_deploying(site):
    site.publish("--tag", "stable")
    release = site.work / "release"
    slow = ("--exec", f'while test -e "$STREAMDIFF_TREE/slow" && test ! -e {release}; do sleep 0.1; done')
    with site.deploy("web", "--name", "web", "--exec-grace", "5m", *slow, channel="stable") as follower:
        assert site.outcome("stable", 1) == "done"
        site.release("stable", extra=["slow"])
        follower.wait_until(lambda: site.machines()["web"]["changing"], "the report of the switch")
        assert brief(site.machines()["web"]) == ("behind", 2, None)
        assert site.outcome("v2", 1, timeout="0s") == "timeout"
        run("rollback", "default", "--no-wait", server=site.server)
        assert site.outcome("stable", 1, timeout="0s") == "timeout"
        release.touch()
        assert site.outcome("stable", 1) == "done"
        assert (site.work / "web/current/page").read_bytes() == b"1"


def test_a_follower_that_has_ended_stays_failed_after_a_rollback(site):
    site.publish("--tag", "stable")
    with site.follow("web", "--at", "stable", "--name", "web") as follower:
        assert site.outcome("stable", 1) == "done"
        (site.work / "empty").mkdir()
        push_to_channel(site.work / "empty", "stable", "--delete-anyway", server=site.server)
        assert follower.process.wait(60) == 5
    assert site.outcome("stable", 1) == "failed"
    run("rollback", "default", "--no-wait", server=site.server)
    web = site.machines()["web"]
    assert (brief(web), web["stopped"], web["changing"]) == (("failed", 1, ("held", 2)), True, False)
    assert site.outcome("stable", 1, timeout="0s") == "timeout"


def test_a_member_without_reports_answers_once_it_has_started(site, all_stubs):
    """Its answer is then a message of no bytes."""
    with grpc.insecure_channel(site.server.address) as channel:
        request, stub = module("rollout_pb2").CollectRequest(), module("rollout_pb2_grpc").RolloutStub(channel)
        wait_until(lambda: not next(stub.Collect(request, timeout=60)).starting, 120, "the end of the start", 1)


def test_a_single_deploy_reports_what_it_leaves_running(site):
    root = site.publish()
    for name in ("checked", "guarded", "old"):
        site.deploy_once(name, "--exclude", "lib" if name == "checked" else "nothing")
    site.deploy_once("dry", "--dry-run")
    run("pull", site.work / "plain", server=site.server)
    site.publish(extra=["bad-check"])
    site.deploy_once("checked", *CHECK, "--exclude", "lib", code=1)
    create_database(site.work / "guarded/current/orders.db", "mine")
    site.deploy_once("guarded", code=5)
    site.deploy_once("new", *CHECK, code=1)
    site.deploy_once("pinned", at="v1")
    machines = site.machines()
    assert {name: brief(each) for name, each in machines.items()} == {
        "checked": ("failed", 1, ("check", 2)),
        "guarded": ("failed", 1, ("held", 2)),
        "new": ("failed", None, ("check", 2)),
        "old": ("behind", 1, None),
        "pinned": ("behind", 1, None),
    }
    assert machines["checked"]["root"] == root
    assert {(each["follows"], each["channel"]) for each in machines.values()} == {(False, None)}


def test_followers_of_one_host_and_of_parts_count_separately(site):
    site.publish()
    with site.follow("part", "--path", "app"), site.deploy("most", "--exclude", "page"), site.follow("all"):
        assert site.outcome("v1", 3) == "done"
        # Only one of the three has anything to fetch.
        root = site.publish()
        assert site.outcome("v2", 3) == "done"
        machines = site.status()["machines"]
    assert {(each["name"], each["version"], each["root"]) for each in machines} == {(socket.gethostname(), 2, root)}
    expected = {str((site.work / dest).resolve()): dest != "all" for dest in ("all", "most", "part")}
    assert {each["destination"]: each["partial"] for each in machines} == expected


def test_followers_that_share_a_name_are_warned(site):
    site.publish()
    with site.follow("a", "--name", "twin") as first, site.follow("b", "--name", "twin") as second:

        def have_warned():
            site.publish()
            return all("give each its own --name" in each.stderr.read_text() for each in (first, second))

        first.wait_until(have_warned, "the warnings")


def test_a_number_from_before_a_drop_names_other_content(site):
    site.publish()
    site.deploy_once("once")
    with site.follow("follower", "--name", "follower") as follower:
        assert site.outcome("v1", 2) == "done"
        run("drop", "default", "--yes", server=site.server)
        assert follower.process.wait(60) == 1
    assert "no keyspace" in run("rollout", "status", server=site.server, codes=(1,)).stderr
    site.publish()
    assert site.outcome("v1", 1, timeout="0s") == "timeout"
    found = {name: (brief(each), each["other_content"]) for name, each in site.machines().items()}
    assert found == {"once": (("behind", 1, None), True), "follower": (("failed", 1, ("pull", None)), True)}


def test_the_list_covers_all_members_and_outlasts_the_leader(tmp_path):
    with Group(tmp_path, arguments=HTTP_FLAGS) as group, contextlib.ExitStack() as stack:
        leader, site = group.leader(), Site(tmp_path, group)
        site.publish()
        survivor, other = group.followers()
        # A client reads from a member that it lists by the group's address.
        # So m1 watches one member and reports to another.
        alias = f"localhost:{survivor.port}"
        for number, servers in enumerate((f"{leader.address},{alias}", f"{alias},{leader.address}", survivor.address)):
            arguments = ("pull", tmp_path / f"m{number}", "--follow", "--name", f"m{number}", "--server", servers)
            stack.enter_context(BackgroundCommand(tmp_path, *arguments))
        assert site.outcome("v1", 3) == "done"
        Site(tmp_path, leader).deploy_once("once")
        current = 'rollout_machines{channel="",keyspace="default",state="current"}'
        for member in group.replicas:
            wait_until(lambda member=member: metrics(member).get(current) == 4, 60, "the group's machines")
        assert not any("m0" in name or "once" in name for name in metrics(leader))
        wait_until(lambda: metrics(leader)["rollout_reports"] >= 3, 60, "three reports on the leader")

        leader.kill()
        assert site.status()["counts"]["current"] == 4
        assert set(site.machines()) == {"m0", "m1", "m2", "once"}
        assert f"({leader.address}) did not answer" in run("rollout", "status", server=group).stdout
        assert [each["covered"] for each in site.status()["members"] if each["error"]] == [True]
        site.publish()
        assert site.outcome("v2", 3) == "done"

        group.rejoin(leader)
        [back] = [each for each in site.status()["members"] if each["node_id"] == leader.number]
        assert (back["error"], back["starting"]) == (None, True)
        leader.kill()
        other.kill()
        alone = run_json("rollout", "status", server=survivor)
        assert sum("did not answer" in each for each in alone["warnings"]) == 2
        assert "cannot reach a leader" in alone["warnings"][-1] and not alone["complete"]


def test_a_follower_repeats_its_report_to_a_restarted_server(site):
    run("push", write_tree(site.work / "plain", {"file": b""}), server=site.server)
    with site.follow("copy", "--name", "m") as follower:

        def is_listed():
            return [each["state"] for each in site.status()["machines"]] == ["unversioned"]

        follower.wait_until(is_listed, "the report")
        site.server.kill()
        site.server.start()
        follower.wait_until(is_listed, "the repeated report")


def test_identities_keep_their_own_reports_within_their_keyspaces(tmp_path, all_stubs):
    authority = Authority(tmp_path / "certs")
    authority.node()
    for name in ("admin", "alice", "bob"):
        authority.client(name)
    authority.roles.write_text("reader default = alice\nreader default, secret = bob\n")
    with Server(tmp_path / "data", *authority["node"].flags, *HTTP_FLAGS) as server:
        server.client_flags = authority["admin"].flags
        site = Site(tmp_path, server)
        site.publish()
        site.publish("--keyspace", "secret")
        for name in ("alice", "bob"):
            server.client_flags = authority[name].flags
            site.deploy_once("web")
        site.deploy_once("hidden", keyspace="secret")
        server.client_flags = authority["alice"].flags
        found = [(each["name"], each["identity"]) for each in site.status()["machines"]]
        assert found == [("web", "alice"), ("web", "bob")]
        run("rollout", "status", "--keyspace", "secret", server=server, codes=(5,))
        with authority["alice"].channel(server.address) as channel:
            assert reporter(channel)("web", keyspace="secret").code() == grpc.StatusCode.PERMISSION_DENIED
        for name, expected in (("alice", ["default"]), ("bob", ["default", "secret"])):
            page = json.loads(fetch(server, "/api/rollout", tls=authority[name].context()).text)
            assert [each["keyspace"] for each in page["rollouts"]] == expected


def test_reports_are_bounded_text_and_a_long_list_comes_in_pages(site, all_stubs):
    site.publish()
    with grpc.insecure_channel(site.server.address) as channel:
        send = reporter(channel)
        invalid = [
            send(""),
            send("x" * 129),
            send("a\0b"),
            send("m", channel="<b>"),
            send("m", destination="x" * 257),
            send("m", failure={"message": "x" * 513}),
            send("m", running={"root": b"short"}),
        ]
        assert {each.code() for each in invalid} == {grpc.StatusCode.INVALID_ARGUMENT}
        send("\x1b[2J\u202e", failure={"message": "two\nlines"}).result()
        for each in [send(f"m{number}") for number in range(600)]:
            each.result()
    assert len(site.machines()) == 601
    text = run("rollout", "status", server=site.server).stdout
    assert "\x1b" not in text and r"\x1b[2J\u{202e}" in text and r"two\x0alines" in text
    assert "and 501 more" in text
    assert "m599" in run("rollout", "status", "--all", server=site.server).stdout


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("pull copy --follow --name web --repo repo", "readers of a repository do not report"),
        ("pull copy --name web", "--name needs --follow"),
        (f"deploy site copy --name {'x' * 129}", "1 to 128 bytes"),
        ("rollout wait 12 --count 1", "write it as v12"),
        ("rollout wait v12 --count 0", "at least 1"),
        ("rollout wait v12", "either --count or --all"),
        ("rollout wait v12 --count 1 --all", "either --count or --all"),
        ("rollout forget", "or give --silent"),
        ("rollout retry --channel v12", "is no tag"),
        ("rollout status --channel v12", "is no tag"),
    ],
)
def test_wrong_usage_is_explained(arguments, message):
    assert message in run(*arguments.split(), codes=(64,)).stderr
