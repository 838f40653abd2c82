"""Upgrades in place on SIGUSR2, and what the server tells systemd."""

import contextlib
import http.client
import os
import random
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from background_command import BackgroundCommand, held_command
from certificates import Authority, replace_file
from load import Load
from local_files import write_tree
from man_pages import man_pages
from mirrors import FollowingMirror
from replica_group import Group
from snapshots import write_entries
from streamdiff_tools import BINARY, Server, free_port, keyspace, run, run_json, status, wait_until
from upgrades import Writer, signal_upgrade

GROUP_UPGRADES = int(os.environ.get("STREAMDIFF_UPGRADES", 3))


@pytest.fixture
def link(tmp_path):
    """The path at which a server finds its binary."""
    path = tmp_path / "streamdiff"
    path.symlink_to(BINARY.resolve())
    return path


def install_script(link, body):
    replace_file(link, f"#!/bin/sh\n{body}\n".encode())
    link.chmod(0o755)


@contextlib.contextmanager
def background(server, *arguments):
    with subprocess.Popen([BINARY, *arguments, "--server", server.address], stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def connect(port):
    socket.create_connection(("127.0.0.1", port), timeout=60).close()


def check_live(port):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/livez")
        assert connection.getresponse().status == 200


def descriptors(server):
    return len(os.listdir(f"/proc/{server.pid}/fd"))


@pytest.mark.main_rows("2")
@pytest.mark.parametrize("under_load", [2, 10])
def test_ten_upgrades_of_a_single_server_fail_no_call(tmp_path, under_load):
    port = free_port()
    with Server(tmp_path / "data", "--http", f"127.0.0.1:{port}") as server:
        writer = Writer(server)
        with Load(writer, pause=0.1) as load, Load(lambda: connect(server.port), lambda: check_live(port)) as probes:
            for _ in range(under_load):
                load.advance(1)
                probes.advance()
                signal_upgrade(server)
        for _ in range(10 - under_load):
            signal_upgrade(server)
        writer.check()
        upgraded = descriptors(server)
        assert server.stop() == 0
        server.start()
        writer.check()
        assert upgraded < descriptors(server) + 10, "each upgrade leaks a descriptor"


@pytest.mark.main_rows("leader")
@pytest.mark.parametrize("upgrades", [1, GROUP_UPGRADES], ids=["leader", "each"])
def test_upgrades_in_a_group_with_tls_fail_no_call(tmp_path, upgrades):
    authority = Authority(tmp_path / "ca")
    with Group(tmp_path, arguments=authority.node().flags) as group:
        group.client_flags = group.replicas[0].client_flags = authority.client("operator").flags
        group.leader()
        writers = [Writer(group), Writer(group.replicas[0], "one-address")]
        targets = [group.leader, lambda: group.replicas[0], lambda: group.followers()[-1]]
        probes = Load(lambda: [connect(member.port) for member in group.replicas], pause=0.03)
        with Load(*writers, pause=0.2) as load, probes:
            for number in range(upgrades):
                load.advance()
                member = targets[number % 3]()
                signal_upgrade(member)
                wait_until(lambda member=member: group.status(member)["leader"], 30, "the member to rejoin")
            load.advance(1)
        for writer in writers:
            writer.check()
        group.agreed()


@pytest.mark.quick
def test_transfers_resume(tmp_path, server):
    content = random.Random(1).randbytes(600_000)
    write_tree(tmp_path / "tree", {"file": content})
    for command, path in [("push", "tree"), ("pull", "copy")]:
        arguments = [command, tmp_path / path, "--inflight-max", "64KiB"]
        with held_command(tmp_path, *arguments, server=server, after=200_000, replies=command == "pull") as held:
            transfer, hold = held
            transfer.wait_until(lambda: status(server)["sessions"] and keyspace(server)["bytes"], "the transfer")
            signal_upgrade(server)
            assert transfer.process.poll() is None
            hold.resume()
            assert transfer.process.wait(60) == 0, transfer.stderr.read_text()
    assert (tmp_path / "copy/file").read_bytes() == content


def test_watches_and_mirrors_resume(tmp_path, server):
    first = run_json("put", "k", "first", server=server)["index"]
    with (
        Server(tmp_path / "target") as target,
        FollowingMirror(tmp_path, server, target) as mirror,
        BackgroundCommand(tmp_path, "watch", "--after", first, server=server) as watch,
    ):
        indexes = []
        for upgraded in (target, server, server):
            signal_upgrade(upgraded)
            indexes.append(run_json("put", "k", len(indexes), server=server)["index"])
            mirror.reach(indexes[-1])
            watch.wait_until(lambda: [line["index"] for line in watch.lines()] == indexes, "each event once")
        assert keyspace(target)["root"] == keyspace(server)["root"]


def test_an_upgrade_waits_for_a_scan_and_serves_meanwhile(server, tmp_path):
    # More than the client and the server buffer.
    entries = {f"key-{number:02}": "v" * (1 << 20) for number in range(20)}
    run("push", write_entries(tmp_path / "entries", entries), server=server)
    with background(server, "scan") as scan:
        scan.stdout.read(1)
        signal_upgrade(server, "upgrading from")
        run("put", "a", "v", server=server)
        assert "resumed" not in server.log_text()
        assert b"key-19" in scan.stdout.read() and scan.wait(60) == 0
    wait_until(lambda: "resumed" in server.log_text(), 60, "the upgrade")


def test_a_bad_binary_leaves_the_old_one_serving(tmp_path, link):
    with Server(tmp_path / "data", binary=link) as server, Load(Writer(server), pause=0.2) as load:
        for body, reason in [
            ("ulimit -c 0; kill -SEGV $$", "signal 11"),
            ("echo unknown option >&2; exit 64", "exit code 64; unknown option"),
            ("exit 0", "not a StreamDiff server"),
            (f'echo >>"$0"; exec "{BINARY}" "$@"', "changed after its probe"),
        ]:
            install_script(link, body)
            assert reason in signal_upgrade(server, "upgrade refused")
        link.chmod(0o644)
        assert "Permission denied" in signal_upgrade(server, "upgrade refused")
        link.unlink()
        assert "No such file" in signal_upgrade(server, "upgrade refused")
        load.advance()
        assert "resumed" not in server.log_text()

        link.symlink_to(shutil.copy(BINARY, tmp_path / "next"))
        server.process.stdout.close()
        signal_upgrade(server)
        load.advance()
        assert Path(f"/proc/{server.pid}/exe").samefile(tmp_path / "next")


def test_the_probe_checks_certificates_tunables_and_format(tmp_path):
    node = Authority(tmp_path / "ca").node()
    run("serve", "--data-dir", tmp_path / "data", *node.flags, "--probe")
    assert not (tmp_path / "data").exists()
    with Server(tmp_path / "data", *node.flags) as server:
        (server.data_dir / "tunables.conf").touch()
        for path in (node.key, server.data_dir / "tunables.conf", server.data_dir / "format"):
            good = path.read_bytes()
            path.write_text("streamdiff data 999\n")
            assert path.name in signal_upgrade(server, "upgrade refused").split("upgrade refused")[1]
            path.write_bytes(good)
        signal_upgrade(server)


def test_a_binary_that_vanishes_during_the_drain_restarts_the_old_one(tmp_path, link):
    with Server(tmp_path / "data", "--hook-stop", f"rm '{link}'; false", binary=link) as server:
        run("put", "k", "v", server=server)
        assert "restarting the current binary" in signal_upgrade(server)
        assert run("get", "k", server=server).stdout == "v"
        assert f"the probe of {link} failed" in signal_upgrade(server, "upgrade refused")


@pytest.mark.parametrize("moment", ["probe", "drain"])
def test_sigterm_wins_over_an_upgrade(tmp_path, link, moment):
    flags = ["--hook-stop", "kill $PPID; sleep 0.5"] if moment == "drain" else []
    with Server(tmp_path / "data", *flags, binary=link) as server:
        if moment == "probe":
            install_script(link, "kill $PPID; sleep 60")
        os.kill(server.pid, signal.SIGUSR2)
        assert server.process.wait(25) == 0


def test_signals_during_an_upgrade_do_not_kill_the_server(server):
    with Load(lambda: os.kill(server.pid, signal.SIGHUP), lambda: os.kill(server.pid, signal.SIGUSR2)):
        for _ in range(2):
            signal_upgrade(server)
    run("put", "k", "v", server=server)


@pytest.mark.parametrize("is_abstract", [False, True])
def test_systemd_hears_each_state(tmp_path_factory, is_abstract):
    directory = tmp_path_factory.mktemp("sd")
    name = "@" * is_abstract + str(directory / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(name.replace("@", "\0"))
        manager.settimeout(30)
        with Server(directory / "data", environment={"NOTIFY_SOCKET": name}) as server:
            signal_upgrade(server)
            assert server.stop() == 0
        states = [manager.recv(4096).split()[0] for _ in range(4)]
    assert states == [b"READY=1", b"RELOADING=1", b"READY=1", b"STOPPING=1"]


def test_man_pages_describe_nested_commands_and_their_flags():
    pages = man_pages(BINARY, "1.0", "2026-01-01")
    assert r"\fB\-\-data\-dir\fR \fIdir\fR" in pages["streamdiff-serve"]
    assert r"streamdiff\-member\-add (1)" in pages["streamdiff-member"] and "streamdiff-member-add" in pages
