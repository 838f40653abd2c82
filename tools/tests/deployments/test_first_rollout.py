"""From `init` to a rollback on five hosts. `tools/package-check PACKAGE rollout` does the same with systemd."""

import contextlib
import json
import os
import re
import shlex
import subprocess

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from isolated_network import IsolatedNetwork
from local_files import write_tree
from streamdiff_tools import BINARY, wait_until

# These addresses exist only in the test's namespaces.
SUBNET = "10.129.0"
SERVER = f"{SUBNET}.1"


class Host:
    """Has its own network and home. Its commands see no other host's home, and none of the test's variables."""

    def __init__(self, fleet, name):
        self.fleet = fleet
        self.name = name
        self.network = fleet.stack.enter_context(IsolatedNetwork())
        self.home = fleet.work / "homes" / name
        self.home.mkdir(parents=True)
        # The home is mounted over the directory that holds all homes.
        seen = self.home.parent
        script = f'hostname {name} && mount --bind ~/{name} ~ && cd && exec "$@"'
        variables = [f"PATH={os.environ['PATH']}", f"HOME={seen}", "STREAMDIFF_LOG_PREFILL=off"]
        # Without this variable, root would set up /etc/streamdiff.
        variables.append(f"STREAMDIFF_SETUP={seen}/setup")
        self.prefix = ["env", "-i", *variables, "unshare", "--mount", "--uts", "sh", "-c", script, "-"]

    def execute(self, *command, paste=""):
        options = {"input": paste, "capture_output": True, "text": True, "timeout": 180}
        return self.network(subprocess.run, [*self.prefix, *command], **options)

    def type(self, line, paste="", code=0):
        """Runs a command that the user types."""
        self.fleet.typed.append(shlex.split(line))
        done = self.execute(BINARY, *shlex.split(line), paste=paste)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def start(self, line, paste=""):
        """Starts a command that keeps running."""
        self.fleet.typed.append(shlex.split(line))
        options = {"prefix": self.prefix, "stdin": subprocess.PIPE}
        self.running = self.network(BackgroundCommand, self.fleet.work, *shlex.split(line), **options)
        self.fleet.stack.enter_context(self.running)
        with self.running.process.stdin as terminal:
            terminal.write(paste.encode())

    def log(self):
        return self.running.stdout.read_text() + self.running.stderr.read_text()

    def page(self):
        return (self.home / "site/current/index.html").read_text()


class Fleet:
    """A server, a laptop and three machines on one bridge."""

    def __init__(self, work, stack):
        self.work = work
        self.stack = stack
        self.typed = []
        names = ("server", "laptop", "web-1", "web-2", "web-3")
        self.server, self.laptop, *self.machines = (Host(self, name) for name in names)
        self.server.network.bridge(SUBNET, [host.network for host in (self.laptop, *self.machines)])

    def publish(self, page, flags="", code=0):
        write_tree(self.laptop.home / "public", {"index.html": page.encode(), "style.css": b"p {}", "js/app.js": b";"})
        done = self.laptop.type(f"publish ./public site{flags}", code=code)
        return done.stdout + done.stderr if code else done.stdout

    def observe(self, line):
        """Asks the server something that only the test needs to know, so it does not count as typed."""
        done = self.laptop.execute(BINARY, *line.split(), "--keyspace", "site", "--login", "--json")
        assert done.returncode == 0, done.stdout + done.stderr
        return json.loads(done.stdout)

    def await_machines(self, version, count, channel="stable"):
        self.observe(f"rollout wait {version} --channel {channel} --count {count} --timeout 90s")

    def pages(self):
        return [machine.page() for machine in self.machines]


@pytest.fixture
def fleet(tmp_path):
    with contextlib.ExitStack() as stack:
        try:
            hosts = Fleet(tmp_path, stack)
        except PermissionError as error:
            pytest.skip(str(error))
        yield hosts


def printed_token(done):
    assert re.fullmatch(r"sdtoken1\S+\n", done.stdout)
    return done.stdout


def reach_first_rollback(fleet):
    """Leaves v1 on all machines, and returns the token that they share."""
    server, laptop = fleet.server, fleet.laptop
    operator = printed_token(server.type(f"init {SERVER}"))
    server.start("serve")
    server.running.wait_until(lambda: "ready listen=" in server.log(), "the server to listen")
    laptop.type("login", paste=operator)
    assert (laptop.home / ".config/streamdiff/token").stat().st_mode & 0o777 == 0o600
    output = fleet.publish("first")
    assert "published site v1 to stable: 3 files" in output
    assert "No machine follows it yet: run `streamdiff invite site` on the server" in output

    token = printed_token(server.type("invite site"))
    for machine in fleet.machines:
        machine.start("deploy site site", paste=token)
    fleet.await_machines("v1", 3)
    output = fleet.publish("second")
    assert "published site v2 to stable: 1 file changed" in output
    assert "3 of 3 machines run v2. Undo: streamdiff rollback site" in output
    for machine in fleet.machines:
        assert read_tree(machine.home / "site/current") == read_tree(laptop.home / "public")

    assert "rolled site back from v2 to v1 on stable. 3 of 3 machines run v1" in laptop.type("rollback site").stdout
    assert fleet.pages() == ["first"] * 3
    return token


def check_effort(fleet):
    # systemd would run `serve`.
    typed = [words for words in fleet.typed if words != ["serve"]]
    assert len({words[0] for words in typed}) <= 6
    assert len([word for words in typed for word in words if word.startswith("-")]) <= 2
    # No argument held a token, and the other hosts cannot reach the server's files, so pasted text was all they had.
    assert "sdtoken1" not in str(typed)
    assert "ca.crt" in fleet.server.execute("find", fleet.work).stdout
    for host in (fleet.laptop, *fleet.machines):
        assert "ca.crt" not in host.execute("find", fleet.work).stdout


def follow_with_health_check(machine, target, token):
    machine.running.process.terminate()
    machine.running.process.wait(60)
    command = 'env >>~/variables && ! grep -q broken "$STREAMDIFF_TREE/index.html"'
    machine.start(f"deploy {target} site --exec '{command}'", paste=token)
    machine.running.wait_until(lambda: "pulled site" in machine.log(), "the first pull")


def fail_on_one_machine(fleet, token):
    follow_with_health_check(fleet.machines[0], "site", token)
    fleet.await_machines("v1", 3)
    assert "web-1" in fleet.publish("broken", code=1)
    wait_until(lambda: fleet.pages() == ["first", "broken", "broken"], 90, "only web-1 to go back")
    assert "from v3 to v1 on stable. 3 of 3 machines run v1" in fleet.laptop.type("rollback site").stdout
    assert fleet.pages() == ["first"] * 3


def publish_through_canary(fleet, token):
    fleet.publish("trial", ":canary")
    follow_with_health_check(fleet.machines[0], "site:canary", token)
    fleet.await_machines("v4", 1, "canary")
    moves = fleet.observe("version moves stable")
    assert "web-1" in fleet.publish("broken again", " --via canary", code=1)
    assert fleet.observe("version moves stable") == moves
    wait_until(lambda: fleet.pages() == ["trial", "first", "first"], 90, "the canary to go back")

    assert "2 of 2 machines run v6" in fleet.publish("fixed", " --via canary")
    assert fleet.pages() == ["fixed"] * 3
    assert "from v6 to v1 on stable. 2 of 2 machines run v1" in fleet.laptop.type("rollback site").stdout
    assert fleet.pages() == ["fixed", "first", "first"]


def revoke_canary(fleet, token):
    canary = fleet.machines[0]
    fleet.server.type("invite --revoke canary")
    assert "revoked" in canary.type("deploy site other --once", paste=token, code=5).stderr
    assert not (canary.home / "other/current").exists()
    fleet.publish("secret", ":canary --no-wait")
    wait_until(lambda: "revoked" in canary.log(), 90, "the server to refuse the running follower")
    assert "2 of 2 machines run" in fleet.publish("last")
    assert fleet.pages() == ["fixed", "last", "last"]


@pytest.mark.quick
def test_new_user_publishes_to_three_machines_and_recovers_from_mistakes(fleet):
    shared = reach_first_rollback(fleet)
    check_effort(fleet)
    fail_on_one_machine(fleet, shared)
    own = printed_token(fleet.server.type("invite site --name canary"))
    publish_through_canary(fleet, own)
    revoke_canary(fleet, own)

    for path in [*fleet.work.glob("*/std*"), fleet.machines[0].home / "variables"]:
        assert "sdtoken1" not in path.read_text(), path
