"""A follower outlives trouble, and `deploy` also outlives refusals. `DeploymentTests` has the rules."""

import contextlib
import shutil
import socketserver
import threading

import h2.config
import h2.connection
import h2.events
import pytest

from background_command import BackgroundCommand
from certificates import Authority, replace_file
from deployed_machine import Machine, release
from file_trees import read_tree
from streamdiff_tools import Server, run, run_json
from tcp_proxy import Proxy

HOLD = "`deploy --once --accept-loss` lifts the hold"


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server) as made:
        yield made


@pytest.fixture
def secured(tmp_path):
    authority = Authority(tmp_path / "certs")
    with Server(tmp_path / "data", *authority.node().flags) as server, Machine(tmp_path, server) as made:
        server.client_flags = authority.client("admin").flags
        made.flags += authority.client("device", "reader").flags
        yield made, authority


def lift_hold(machine, *flags):
    deploy = ("deploy", machine.keyspace, machine.dest, "--once", "--accept-loss", "--wait=90s")
    run(*deploy, *machine.source, *flags, server=machine.server)


def plain_follower(machine, server):
    flags = ("--follow", "--at=stable", "--json", "--name=copy", *machine.flags)
    return BackgroundCommand(machine.work, "pull", machine.work / "copy", *flags, server=server)


@contextlib.contextmanager
def error_page(status, identity):
    """The port of an HTTP/2 server that answers every request with this status."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            peer = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
            peer.initiate_connection()
            with contextlib.suppress(OSError), identity.context(True).wrap_socket(self.request, True) as secure:
                while data := secure.recv(65536):
                    for event in peer.receive_data(data):
                        if isinstance(event, h2.events.RequestReceived):
                            headers = [(":status", status), ("content-type", "text/html")]
                            peer.send_headers(event.stream_id, headers, end_stream=True)
                    secure.sendall(peer.data_to_send())

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        listener.daemon_threads = True
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        try:
            yield listener.server_address[1]
        finally:
            listener.shutdown()


def test_any_follower_outlives_what_answers_in_place_of_its_server(secured, tmp_path):
    machine, authority = secured
    impostors = [
        ("200", Authority(tmp_path / "hotel").node(), "TLS with"),
        ("200", authority["node"], "does not speak gRPC"),
        ("404", authority["node"], "HTTP status 404"),
    ]
    with Proxy(machine.server.address) as proxy:
        machine.route = proxy
        machine.deploy(1)
        copy = machine.enter_context(plain_follower(machine, proxy))
        copy.wait_until(copy.lines, "the first copy")
        for number, (status, identity, reason) in enumerate(impostors, 2):
            with error_page(status, identity) as proxy.target:
                proxy.cut()
                machine.says(reason)
                copy.wait_until(lambda reason=reason: reason in copy.stderr.read_text(), reason)
                run("pull", tmp_path / "other", "--follow", "--at=stable", *machine.flags, server=proxy, codes=(5,))
                # The impostor keeps its connections open.
                proxy.target = machine.server.address
                machine.deploy(number)
                copy.wait_until(lambda number=number: copy.lines()[-1]["version"] == number, "the next copy")
    assert len(machine.pulls) == 1


def test_a_denied_role_ends_only_a_pull_and_deploy_waits_for_a_missing_key(secured):
    def states():
        machines = run_json("rollout", "status", server=machine.server)["machines"]
        return [each["state"] for each in machines if each["name"] != "copy"]

    machine, authority = secured
    machine.deploy(1)
    with plain_follower(machine, machine.server) as copy:
        copy.wait_until(copy.lines, "the first copy")
        replace_file(authority.roles, b"deny = device\n")
        assert copy.process.wait(90) == 5
    machine.says("permission denied")
    machine.kill()
    key = authority["device"].key.rename(machine.work / "key")
    machine.sync()
    machine.says("device.key")
    key.rename(authority["device"].key)
    machine.says("permission denied")
    replace_file(authority.roles, b"reader = device\n")
    machine.deploy(2)
    machine.wait(lambda: states() == ["current"], "the report")


def test_it_waits_for_its_server_its_keyspace_and_a_recreated_one(machine, server):
    server.stop()
    machine.sync()
    machine.says("unreachable")
    server.start()
    machine.says("waiting for channel stable")
    machine.deploy(1)
    run("drop", "default", "--yes", server=server)
    machine.publish(2)
    machine.wait(lambda: machine.ran("exec") == [1, 2], "the new keyspace")


def lose_the_latest_version(machine, how):
    """The machine runs release 2, and its server is back at release 1."""
    server, backup = machine.server, machine.work / "backup"
    machine.deploy(1)
    if how == "copy":
        server.stop()
        shutil.copytree(server.data_dir, machine.work / "restored")
        server.start()
    elif how == "repo":
        run("repo", "init", backup)
        run("repo", "backup", backup, "--all", server=server)
    else:
        run("snapshot", "export", backup, server=server)
    machine.deploy(2)
    server.kill()
    server.data_dir = machine.work / "restored"
    if how != "copy":
        versions = ["--no-versions"] if how == "unversioned" else []
        run("repo" if how == "repo" else "snapshot", "restore", backup, "--data-dir", server.data_dir, *versions)
    server.start()
    machine.says(HOLD)


@pytest.mark.main_rows("copy-True", "unversioned-False", "export-False")
@pytest.mark.parametrize(
    ("how", "has_tag"), [("export", True), ("export", False), ("unversioned", False), ("repo", True), ("copy", True)]
)
def test_it_holds_at_a_restored_server_until_a_version_is_published(machine, how, has_tag):
    machine.flags = ["--keep=1", *([] if has_tag else ["--or-newest"])]
    lose_the_latest_version(machine, how)
    machine.restart()
    machine.says(HOLD)
    machine.reports("failed", "held")
    machine.kill()
    machine.deploy(3)
    machine.deploy(4)
    assert (machine.ran("exec"), machine.trees()) == ([1, 2, 3, 4], [2, 4])
    machine.reports("current")


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("is_online", [True, False])
def test_an_operator_can_tag_restored_content(machine, server, is_online):
    lose_the_latest_version(machine, "export")
    version = 1 if is_online else run_json("version", "log", server=server)["versions"][0]["version"]
    machine.move(None)
    if is_online:
        machine.says("has no channel stable")
    else:
        machine.kill()
    run("version", "tag", f"v{version}", "stable", server=server)
    machine.sync()
    machine.wait(lambda: machine.ran("exec") == [1, 2, 1], "the tagged version")


@pytest.mark.main_rows("stable")
@pytest.mark.parametrize("selection", [["--or-newest"], []], ids=["or-newest", "stable"])
def test_an_operator_can_confirm_the_version_of_a_copy(machine, selection):
    machine.flags += selection
    lose_the_latest_version(machine, "copy")
    machine.kill()
    machine.move(None)
    machine.move(1)
    machine.sync()
    assert machine.result(1)["switched"]


def test_it_goes_on_with_a_restore_of_what_it_runs_but_not_with_another_group(machine, server, tmp_path):
    machine.deploy(1)
    run("snapshot", "export", tmp_path / "backup", server=server)
    run("snapshot", "restore", tmp_path / "backup", "--data-dir", tmp_path / "restored", "--versions")
    for name in ("restored", "unrelated"):
        machine.kill()
        server.kill()
        server.data_dir = tmp_path / name
        server.start()
        if name == "restored":
            machine.sync()
            assert not machine.result(1)["switched"]
    for number in (1, 2):
        machine.publish(number)
        machine.restart()
        machine.says("another group")
    assert machine.ran("exec") == [1]
    lift_hold(machine)
    machine.deploy(3)


def test_the_deletions_of_the_last_hour_hold_after_a_restart(machine):
    def shrunk(number, count):
        return release(number) | {f"page-{index}": b"%d+" % index for index in range(count)}

    machine.flags += ["--stop-on-mass-deletion"]
    machine.deploy(shrunk(1, 40))
    machine.deploy(shrunk(2, 24))
    for number, count in ((3, 12), (4, 20)):
        machine.publish(shrunk(number, count))
        machine.says("lifts the hold")
        machine.restart()
        machine.says("lifts the hold")
    machine.reports("failed", "held")
    assert read_tree(machine.current) == shrunk(2, 24)
    lift_hold(machine, "--delete-anyway")
    machine.deploy(shrunk(5, 19))


def test_a_damaged_record_holds_and_new_patterns_need_a_restart(machine):
    patterns = machine.work / "patterns"
    patterns.write_text("*.log\n")
    machine.flags += ["--exclude-from", patterns]
    machine.deploy(1)
    patterns.write_text("*.tmp\n")
    machine.publish(2)
    machine.says("start the command again")
    (machine.dest / ".streamdiff-atomic/record").write_bytes(b"SDDEPL01")
    machine.restart()
    machine.says(HOLD)
    assert machine.ran("exec") == [1]
    machine.move(1)
    machine.result(1)
    machine.deploy(3)


def test_dest_remembers_the_head_of_a_repository(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with Machine(tmp_path, None) as machine:
        machine.deploy(1)
        older = (tmp_path / "repo/head").read_bytes()
        machine.deploy(2)
        replace_file(tmp_path / "repo/head", older)
        machine.says("rolled back")
        (tmp_path / "state").rename(tmp_path / "lost")
        machine.says(HOLD)
        assert machine.ran("exec") == [1, 2]
        lift_hold(machine)
        machine.result(1)
        machine.deploy(3)


@pytest.mark.parametrize(
    ("flags", "message"),
    [("--accept-loss", "needs --once"), ("--exec-grace 1s", "needs --exec"), ("--no-delete", "--no-delete")],
)
def test_wrong_usage_ends_it(tmp_path, flags, message):
    assert message in run("deploy", "site", tmp_path / "dest", *flags.split(), codes=(64,)).stderr
