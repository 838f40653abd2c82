"""The documented pipeline, through HAProxy, from a network that reaches no member, with rights in one keyspace."""

import contextlib
import os
import re
import socket
import subprocess

import pytest

from background_command import BackgroundCommand
from certificates import Authority
from local_files import write_tree
from replica_group import Group
from streamdiff_tools import BINARY, ROOT, Server, free_port, run, run_json, wait_until

PAGE = ROOT / "Sources/Documentation/BuildsAndCI.md"
RECIPE = re.search(r"# in the pipeline\n(.*?)```", PAGE.read_text(), re.DOTALL)[1]


@pytest.fixture
def authority(tmp_path):
    authority = Authority(tmp_path / "certs")
    authority.node()
    for name, role in (("admin", "operator"), ("ci", "reader"), ("fleet", "reader")):
        authority.client(name, role)
    return authority


@pytest.fixture
def group(tmp_path, authority):
    group = Group(tmp_path, arguments=authority["node"].flags)
    for member in group.replicas:
        member.roles = tmp_path / f"roles-{member.number}"
        member.roles.write_text("operator site = ci\nwriter other = ci\n")
        member.arguments += ("--roles", str(member.roles))
    with group:
        group.client_flags = authority["admin"].flags
        group.leader()
        for keyspace in ("site", "other"):
            source = write_tree(tmp_path / "first", {"page": b"first"})
            run("push", source, "--atomic", "--tag=stable", "--keyspace", keyspace, server=group)
        yield group


@pytest.mark.exhaustive
def test_two_pipelines_race_while_the_leader_is_killed(group, authority, outside, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/streamdiff").symlink_to(BINARY.resolve())
    # Each version's check waits for the test.
    check = f'cd {tmp_path}; page=$(cat "$STREAMDIFF_TREE/page"); touch checking-$page; '
    check += "until test -e go-$page; do sleep 0.1; done; test $page = good"
    with contextlib.ExitStack() as stack:
        address = stack.enter_context(outside.load_balancer(tmp_path, [each.address for each in group.replicas]))
        for name, more in (("canary", ("--check", check, "--exec-grace=5m")), ("stable", ())):
            deploy = ("deploy", f"site:{name}", tmp_path / name, "--server", address, *more)
            stack.enter_context(outside(BackgroundCommand, tmp_path, *deploy, *authority["fleet"].flags))

        def start(name):
            write_tree(tmp_path / name / "site", {"page": name.encode()})
            ci = authority["ci"]
            variables = {"SERVER": address, "TLS_CA": ci.ca, "TLS_CERT": ci.certificate, "TLS_KEY": ci.key}
            environment = os.environ | {f"STREAMDIFF_{key}": str(value) for key, value in variables.items()}
            environment["PATH"] = f"{tmp_path}/bin:{environment['PATH']}"
            log = stack.enter_context((tmp_path / f"{name}.log").open("w"))
            # libdispatch looks its threads up in /proc, and crashes if that belongs to another PID namespace.
            container = ["unshare", "--pid", "--mount-proc", "--kill-child"]
            command = [*container, "bash", "-c", re.sub(r"--count \d+", "--count 1", RECIPE)]
            job = outside(subprocess.Popen, command, cwd=tmp_path / name, env=environment, stdout=log, stderr=log)
            stack.enter_context(job)
            stack.callback(job.kill)
            return job

        def said(name):
            return (tmp_path / f"{name}.log").read_text()

        good = start("good")
        wait_until(lambda: (tmp_path / "checking-good").exists() and "waiting" in said("good"), 90, "the first check")
        group.leader().kill()
        bad = start("bad")
        wait_until(lambda: "channel canary has moved to v3" in said("good") or bad.poll(), 90, "the second push")
        (tmp_path / "go-good").touch()
        assert good.wait(90) == 0, said("good")
        (tmp_path / "go-bad").touch()
        assert bad.wait(90) == 1 and "v3 has failed on 1 machine" in said("bad"), said("bad")
    assert (tmp_path / "stable/current/page").read_text() == "good"
    assert [
        each["to"] for each in run_json("version", "moves", "stable", "--keyspace=site", server=group)["moves"]
    ] == [2]


def test_an_operator_of_one_keyspace_has_no_other_right_on_either_member(group, authority, outside, tmp_path):
    leader, follower = group.leader(), group.followers()[0]
    source = write_tree(tmp_path / "source", {"page": b"second"})
    # A rollback needs a previous version before it needs a right.
    run("publish", write_tree(tmp_path / "other", {"page": b"other"}), "other", server=group)

    def actions(name):
        named = ("version tag v1 canary --move", "version untag canary", "version keep 5", "rollout forget --silent")
        return [f"publish {source} {name}", f"rollback {name}", *(f"{each} --keyspace={name}" for each in named)]

    with outside.route_to(follower.address) as door:
        door.client_flags = authority["ci"].flags

        def is_denied(line):
            done = outside(run, *line.split(), server=door, codes=(0, 5))
            assert done.returncode == 0 or "permission denied" in done.stderr, done.stderr
            return done.returncode == 5

        assert [each for each in actions("site") if is_denied(each)] == []
        forbidden = actions("other")
        forbidden += ["drop site --yes", "snapshot create", f"transfer-leader {follower.number}", "verify --group"]
        assert [each for each in forbidden if not is_denied(each)] == []
        assert "by ci from 127.0.0.1: version tag v1 canary --move --keyspace site" in leader.log_text()
        for member in (leader, follower):
            for role in ("writer", "operator"):
                member.roles.write_text(f"{role} site = ci\n")
                wait_until(
                    lambda role=role: is_denied("version keep 5 --keyspace=site") == (role == "writer"), 60, role
                )


def test_a_command_gets_past_a_dead_and_a_frozen_member(authority, outside, tmp_path):
    with (
        Server(tmp_path / "data", *authority["node"].flags) as server,
        socket.create_server(("127.0.0.1", 0)) as frozen,
    ):
        members = [f"127.0.0.1:{port}" for port in (free_port(), frozen.getsockname()[1], server.port)]
        with outside.load_balancer(tmp_path, members) as address:
            outside(run, "put", "k", "v", "--server", address, *authority["admin"].flags)
        frozen.settimeout(0)
        frozen.accept()[0].close()
