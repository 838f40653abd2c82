"""What servers log at the default level, and what commands that follow say about their server."""

import contextlib
import re
import signal

from background_command import BackgroundCommand
from replica_group import Group
from streamdiff_tools import Server, freeze, run, wait_until
from test_rocksdb_source import await_equal, program, writer  # noqa: F401


def await_line(server, pattern, after=0):
    wait_until(lambda: re.search(pattern, server.log_text()[after:]), 60, f"the line {pattern}")


def test_the_log_follows_a_group_through_a_failover(tmp_path):
    version = run("--version").stdout.split()[-1]
    for number in (1, 2, 3):
        (tmp_path / f"node-{number}/lost+found").mkdir(parents=True)
    with Group(tmp_path) as group:
        old = group.leader()
        survivors = [member for member in group.replicas if member is not old]
        for member in group.replicas:
            await_line(member, rf"member {old.number}\b.* was elected leader in term")
            assert member.log_text().count(f"started streamdiff {version} on {member.address}") == 1
            assert len(re.findall(rf"formed group \w+ with the members {group.peers}", member.log_text())) == 1
        marks = [len(member.log_text()) for member in survivors]
        old.kill()
        new = group.leader()
        for member, mark in zip(survivors, marks, strict=True):
            await_line(member, rf"member {new.number}\b.* was elected leader in term", mark)
            await_line(member, f"lost contact with member {old.number} at {old.address}", mark)
        old.start()
        for member, mark in zip(survivors, marks, strict=True):
            await_line(member, f"member {old.number} at {old.address} is back", mark)
            terms = re.findall(r"elected leader in term (\d+)", member.log_text())
            assert len(terms) == len(set(terms))

        leader = group.leader()
        frozen = next(member for member in group.replicas if member is not leader)
        mark = len(leader.log_text())
        freeze(frozen.process.pid)
        await_line(leader, f"lost contact with member {frozen.number}", mark)
        frozen.process.send_signal(signal.SIGCONT)
        await_line(leader, f"member {frozen.number} at {frozen.address} is back", mark)

        assert "stopped cleanly" not in old.log_text()
        assert old.stop() == 0
        assert "stopped cleanly" in old.log_text().splitlines()[-1]


def test_growing_a_restored_server_is_not_critical(server, tmp_path):
    run("put", "k", "v", server=server)
    run("snapshot", "export", tmp_path / "file", server=server)
    run("snapshot", "restore", tmp_path / "file", "--data-dir", tmp_path / "first")
    with Server(tmp_path / "first") as first, Server(tmp_path / "second", "--node-id", "2", "--join") as second:
        run("member", "add", f"2={second.address}", "--promote", server=first)
        await_line(first, f"member 2 at {second.address} was added")
        await_line(second, "copy of the group's state takes the place")
        assert "formed group" in first.log_text() and "joined group" in second.log_text()
        assert " critical " not in first.log_text() + second.log_text()


def test_commands_that_follow_report_an_outage(writer, server, tmp_path):  # noqa: F811
    writer.start()
    writer.fill(10)
    run("put", "k", "v", "--keyspace", "other", server=server)
    with contextlib.ExitStack() as stack:
        target = stack.enter_context(Server(tmp_path / "target"))

        def start(*words, server=server):
            command = stack.enter_context(BackgroundCommand(tmp_path, *words, server=server))
            command.wait_until(command.stdout.read_text, f"the first output of {words[0]}")
            return command

        other = ("--keyspace", "other")
        watch = start("watch", "--progress", *other)
        pull = start("pull", tmp_path / "copy", "--follow", *other)
        mirror = start("mirror", "--from", server.address, "--to", target.address, "--follow", *other, server=None)
        push = start("push", writer.source, "--follow")
        expected = [
            (watch, "lost the server", "regained the server"),
            (pull, "lost the server", "regained the server"),
            (mirror, "trying again", "has caught up"),
            (push, "lost the server", "regained the server"),
        ]
        server.kill()
        for command, lost, regained in expected:
            command.wait_until(lambda each=command, text=lost: text in each.stderr.read_text(), lost)
            assert regained not in command.stderr.read_text()
        server.start()
        for command, _, regained in expected:
            command.wait_until(lambda each=command, text=regained: text in each.stderr.read_text(), regained)
        assert len(watch.stderr.read_text().splitlines()) == 2
        writer.fill(20)
        await_equal(push, writer, server)
