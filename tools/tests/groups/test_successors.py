"""Clients and machines stay with a forced survivor, also while its former group runs and is not fenced."""

import json
import shutil
import signal

import pytest

from background_command import BackgroundCommand
from initialized_server import command
from local_files import write_tree
from mirrors import FollowingMirror
from retries import eventually
from streamdiff_tools import Server, freeze, run, run_json, wait_until
from two_sites import KEYSPACE, Machine, TwoSites


@pytest.fixture
def sites(tmp_path):
    """One voter in the east, a learner in the west, and a machine that runs "one"."""
    with TwoSites(tmp_path) as running:
        running.add(running.west, "--learner")
        running.add_machines(1)
        running.publish("one")
        running.await_page("one")
        running.await_agreement()
        yield running


def publish(sites, page, member):
    """Publishes as an operator who remembers nothing, once the member leads."""
    source = sites.work / page
    source.mkdir()
    (source / "index.html").write_text(page)
    variables = {"STREAMDIFF_TOKEN": sites.operator, "XDG_STATE_HOME": sites.work / f"{page}.state"}
    command("status", "--wait", "--server", member.public, **variables)
    command("publish", source, KEYSPACE, "--no-wait", "--server", member.public, **variables)


def test_the_former_group_is_refused_until_a_pull_accepts_the_loss(sites, tmp_path):
    (east,), (west,), (machine,) = sites.east, sites.west, sites.machines
    backup = ("repo", "backup", tmp_path / "backups", "--all")
    command("repo", "init", tmp_path / "backups")
    sites.operate(*backup)
    sites.await_agreement()
    freeze(east.pid)
    west.force()
    publish(sites, "hotfix", west)
    sites.await_page("hotfix")
    east.kill()
    assert "backed up v2" in sites.operate(*backup).stdout

    # The east cannot reach the west, so nothing fences it.
    west.stop()
    east.start()
    publish(sites, "stale", east)
    refusal = sites.operate("put", "key", "lost", "--server", east.public, code=4).stderr
    assert "has superseded" in refusal and "--accept-loss" in refusal
    command("get", "key", "--server", east.public, code=1, STREAMDIFF_TOKEN=sites.operator)
    sites.operate("status", "--server", east.public)

    # DEST remembers too, so a machine needs no state directory for that.
    machine.__exit__()
    shutil.rmtree(tmp_path / f"{machine.name}.state")
    once = ("deploy", KEYSPACE, machine.dest, "--once", "--token-file", tmp_path / "machines.token")
    assert "has superseded" in command(*once, code=4, XDG_STATE_HOME=tmp_path / "once.state").stderr
    with Machine(tmp_path, machine.name, tmp_path / "machines.token") as rebooted:
        rebooted.wait_until(lambda: "has superseded" in rebooted.stderr.read_text(), "the refusal")
        assert rebooted.page() == "hotfix"
        command(*once, "--accept-loss", XDG_STATE_HOME=tmp_path / "once.state")
        assert rebooted.page() == "stale"
        publish(sites, "later", east)
        rebooted.wait_until(lambda: rebooted.page() == "later", "the service to follow")


def test_a_fenced_member_sends_clients_on_and_machines_follow_its_return(sites, tmp_path):
    (east,), (west,) = sites.east, sites.west
    east.kill()
    west.force()
    publish(sites, "hotfix", west)
    sites.await_page("hotfix")
    east.start()
    wait_until(lambda: "is fenced" in east.log_text(), 60, "the fence")
    # The operator's token names only the east.
    fresh = command("get", "index.html", "--in", KEYSPACE, STREAMDIFF_TOKEN=sites.operator, XDG_STATE_HOME=tmp_path)
    assert fresh.stdout == "hotfix"

    def survey(*words, code=0):
        state = tmp_path / f"{words[0]}.state"
        return json.loads(
            command(*words, "--json", code=code, STREAMDIFF_TOKEN=sites.operator, XDG_STATE_HOME=state).stdout
        )

    assert survey("status")["node_id"] == west.node
    assert [each["node_id"] for each in survey("member", "list")["members"]] == [west.node]
    health = survey("health", "--timeout=60s", code=1)
    assert [each["node_id"] for each in health["members"]] == [west.node] == [health["leader"]]
    assert f"the server at {east.public} is fenced, and serves no client" in [
        each["problem"] for each in health["alarms"]
    ]
    named = survey("health", "--timeout=60s", "--server", east.public, code=1)
    assert any("--force-new-group" in each["remedy"] for each in named["alarms"])

    west.stop()
    successor = west.group()
    west.start()
    east.force(successor)
    wait_until(lambda: "is fenced" in west.log_text(), 60, "the fence")
    publish(sites, "home", east)
    sites.await_page("home")


def test_a_client_without_a_token_remembers_the_survivor(group, tmp_path, monkeypatch):
    first, second, west = group.replicas
    eventually("put", "flag", "on", server=group)
    group.agreed()
    for member in group.replicas:
        member.stop()
    west.arguments = (*west.arguments, "--force-new-group", run_json("check", "--data-dir", west.data_dir)["group"])
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    eventually("put", "flag", "off", server=west.start())
    west.stop()

    first.start()
    second.start()
    assert "has superseded" in run("put", "flag", "stale", server=first, codes=(4,)).stderr
    refusal = run("get", "flag", "--consistency=local", server=first, codes=(4,)).stderr
    (saved,) = (path for path in tmp_path.glob("state/streamdiff/addresses/*.groups") if str(path) in refusal)
    saved.write_bytes(saved.read_bytes()[:-2])
    fresh = eventually("get", "flag", server=first)
    assert fresh.stdout == "on" and "damaged record of forced groups" in fresh.stderr


def test_followers_go_on_at_a_survivor_that_has_lost_nothing(group, tmp_path):
    first, second, west = group.replicas
    group.agreed()
    # Every commit needs the west from now on.
    second.kill()

    def release(page):
        eventually("publish", write_tree(tmp_path / "source", {"page": page}), "site", "--no-wait", server=group)
        eventually("put", "page", page.decode(), server=group)

    def copies():
        files = (tmp_path / "pulled/page", tmp_path / "deployed/current/page")
        mirrored = run("get", "page", server=target, codes=None).stdout.encode()
        return {mirrored, *(file.exists() and file.read_bytes() for file in files)}

    release(b"before")
    with (
        Server(tmp_path / "target") as target,
        FollowingMirror(tmp_path, group, target, "--keyspace=default") as mirror,
        BackgroundCommand(tmp_path, "pull", tmp_path / "pulled", "--keyspace=site", "--follow", server=group) as pull,
        BackgroundCommand(tmp_path, "deploy", "site", tmp_path / "deployed", server=group) as machine,
        BackgroundCommand(tmp_path, "watch", "--keyspace=site", "--progress", server=group) as watch,
    ):
        watch.wait_until(lambda: watch.lines() and copies() == {b"before"}, "the first copies", pause=0.2)
        first.kill()
        west.stop()
        # The machine finds the next release at its first contact, so equal content cannot excuse another history.
        freeze(machine.process.pid)
        west.arguments = (*west.arguments, "--force-new-group", run_json("check", "--data-dir", west.data_dir)["group"])
        west.start()
        release(b"after")
        machine.process.send_signal(signal.SIGCONT)
        pull.wait_until(lambda: mirror.process.poll() is not None or copies() == {b"after"}, "the copies", pause=0.2)
        assert mirror.process.poll() is None, mirror.errors.read_text()
        watch.wait_until(lambda: any("path" in line for line in watch.lines()), "the change")
        release(b"later")
        machine.wait_until(lambda: copies() == {b"later"}, "the next copies", pause=0.2)
        assert "may hold a version" not in machine.stderr.read_text()
