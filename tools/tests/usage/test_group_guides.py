"""Types the `console` blocks of Groups.md and Regions.md, each line on the hosts that its prompt names.

The lines after a command are its output, with the wildcards of `page_examples`; without them, it is not compared.
"""

import concurrent.futures
import contextlib
import fnmatch
import json
import re
from collections.abc import Iterator

import pytest

from manual_pages import MANUAL, section
from page_examples import matches, steps_of
from private_host import PrivateHost, private_host
from streamdiff_tools import ROOT, wait_until

PROMPT = re.compile(r"^([\w*-]+)\$ +(.*)\n", flags=re.MULTILINE)
GROUP_ID = re.compile(r"\b[0-9a-f]{32}\b")
EDIT = re.compile(r"sudoedit (\S+) +# add (.*) to STREAMDIFF_OPTIONS")
# These addresses exist only in the test's namespaces.
SUBNET = "10.129.0"
LOG = "/var/log/streamdiff.service"
# A stalled test host must not cause an election.
PREPARE = f"""
mkdir -p /etc/default && echo 'STREAMDIFF_OPTIONS="--election 2s"' > /etc/default/streamdiff
echo 'cat {LOG}' > /run/bin/journalctl && chmod +x /run/bin/journalctl
"""


class Reader:
    """Follows a page as a person does, who copies tokens and group ids from the output of earlier commands."""

    def __init__(self, page: str, hosts: dict[str, PrivateHost], background: concurrent.futures.Executor) -> None:
        self.page = (MANUAL / page).read_text()
        self.hosts = hosts
        self.background = background
        self.clipboard = ""
        self.real_ids: dict[str, str] = {}
        self.invitation: concurrent.futures.Future[str] | None = None
        self.followed = 0

    def follow(self, heading: str) -> None:
        blocks = self.blocks(section(self.page, heading))
        assert blocks, heading
        self.followed += len(blocks)
        before, *parts = PROMPT.split("".join(blocks))
        assert not before
        for prompt, command, shown in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
            if "1 of 1 machine" in shown:
                # The machine has found its server again before a person can type the command.
                self.wait(prompt, "streamdiff rollout wait stable --count 1 --in shop --timeout 10s")
            printed = self.type(prompt, GROUP_ID.sub(lambda found: self.real_ids[found[0]], command))
            assert not shown or matches(shown, printed), f"{command}\n{shown}--- but it prints:\n{printed}"
            self.real_ids |= dict(zip(GROUP_ID.findall(shown), GROUP_ID.findall(printed), strict=False))

    def type(self, prompt: str, command: str) -> str:
        """Returns what the last of the hosts has printed."""
        names = fnmatch.filter(self.hosts, prompt)
        assert names, prompt
        if edit := EDIT.fullmatch(command):
            command = f"sed -i 's/\"$/ {edit[2]}\"/' {edit[1]}"
        if "invite --member" in command:
            return self.invite(names[0], command)
        printed = [self.run(name, command) for name in names][-1]
        if token := re.search(r"sdtoken1\S+\n", printed):
            self.clipboard = token[0]
        if "init --join" in command and self.invitation:
            self.invitation.result()
        return printed

    def invite(self, name: str, command: str) -> str:
        """Leaves the command waiting for its member."""
        self.run(name, ": > line")
        self.invitation = self.background.submit(self.run, name, f"exec > line; {command}")
        self.wait(name, "test -s line")
        self.clipboard = self.run(name, "cat line")
        return self.clipboard

    def run(self, name: str, command: str) -> str:
        asks_for_line = re.search(r"streamdiff (login|deploy|init --join)", command)
        done = self.hosts[name].run(command, paste=self.clipboard if asks_for_line else "")
        assert done.returncode == 0, f"{name}$ {command}\n{done.stdout}"
        return done.stdout

    def wait(self, prompt: str, command: str) -> None:
        for name in fnmatch.filter(self.hosts, prompt):
            host = self.hosts[name]
            wait_until(lambda host=host: host.run(command).returncode == 0, 120, f"{name}$ {command}", pause=0.2)

    def settle(self, leader: int) -> None:
        """Waits until that member leads, and all members have its data."""
        lead = f"streamdiff transfer-leader {leader} --login"
        self.wait("laptop", f"{lead} && streamdiff health --login && streamdiff verify --group --login")

    def start_server(self, name: str, keyspace: str) -> None:
        self.type(name, f"streamdiff init {name}.example.com")
        self.type("laptop", "streamdiff login")
        self.type("laptop", "mkdir public && echo 'Spring prices' > public/index.html")
        self.type("laptop", f"streamdiff publish ./public {keyspace}")

    @staticmethod
    def blocks(text: str) -> list[str]:
        return [step.commands for step in steps_of(text) if step.runner and __file__.endswith(step.runner)]


@contextlib.contextmanager
def reading(page: str, *names: str) -> Iterator[Reader]:
    addresses = "\n".join(f"{SUBNET}.{number} {name}.example.com" for number, name in enumerate(names, 1))
    # The hosts end first, and with them any command that still waits in the background.
    with concurrent.futures.ThreadPoolExecutor(1) as background, contextlib.ExitStack() as stack:
        try:
            hosts = {name: stack.enter_context(private_host(name, addresses)) for name in names}
        except PermissionError as error:
            pytest.skip(str(error))
        hub, *others = (host.network for host in hosts.values())
        hub.bridge(SUBNET, others)
        reader = Reader(page, hosts, background)
        reader.type("*", PREPARE)
        yield reader
        assert reader.followed == len(reader.blocks(reader.page))


@pytest.mark.quick
def test_a_server_grows_into_a_group_that_outlives_its_members() -> None:
    with reading("Groups.md", "laptop", "a", "b", "c", "d") as reader:
        reader.start_server("a", "site")
        reader.follow("Grow a single server into a group")
        reader.settle(leader=1)
        reader.follow("Lose a member")
        reader.settle(leader=1)
        reader.follow("Replace a member")
        reader.wait("c", "! systemctl is-active streamdiff")
        reader.settle(leader=1)
        reader.follow("Check that the members agree")
        reader.type("[bd]", "kill -9 $(cat /run/streamdiff.service.pid)")
        reader.follow("Recovering from a lost quorum")
        assert reader.type("laptop", "streamdiff get index.html --in site") == "Summer prices\n"


@pytest.mark.quick
def test_a_machine_follows_a_failover_a_failback_and_an_undone_failover() -> None:
    with reading("Regions.md", "laptop", "east-1", "east-2", "east-3", "west", "web-1") as reader:
        reader.start_server("east-1", "shop")
        for name in ("east-2", "east-3"):
            reader.type("east-1", f"streamdiff invite --member {name}.example.com")
            reader.type(name, "streamdiff init --join")
        reader.type("east-1", "streamdiff invite shop")
        reader.type("web-1", "streamdiff deploy shop /srv/shop --service --interval 1s")
        reader.wait("web-1", "grep Spring /srv/shop/current/index.html")
        reader.follow("Add a standby")
        # No member's roles.conf but that of east-1 has this token, so an emptied member does not know it.
        reader.type("east-1", "streamdiff invite --operator --name later")
        reader.type("laptop", "streamdiff login")
        reader.follow("Move as planned")

        reader.settle(leader=1)
        # The machine's token is older than the standby, so it has to learn that address.
        reader.wait("web-1", "grep -rq west.example.com /var/lib")
        reader.type("east-*", "kill -9 $(cat /run/streamdiff.service.pid)")
        reader.follow("Fail over")
        reader.wait("web-1", "grep Hotfix /srv/shop/current/index.html")

        reader.type("east-*", "systemctl start streamdiff")
        reader.wait("east-*", f"grep 'is fenced.*lacks' {LOG}")
        reader.follow("When the east returns")
        reader.follow("Fail back")
        reader.wait("web-1", "grep Summer /srv/shop/current/index.html")

        reader.settle(leader=1)
        for hosts in ("west", "east-*"):
            reader.type(hosts, "systemctl stop streamdiff")
        group = json.loads(reader.type("west", "streamdiff check --data-dir /var/lib/streamdiff --json"))["group"]
        reader.type("west", rf"sed -Ei 's/(--force-new-group) \w+/\1 {group}/' /etc/default/streamdiff")
        for name in ("west", "east-1"):
            reader.type(name, "systemctl start streamdiff")
        reader.wait("east-1", f"grep 'is fenced' {LOG}")
        reader.follow("Undo a mistaken failover")
        reader.wait("west", f"grep 'is fenced' {LOG}")
        reader.type("laptop", "echo 'Autumn prices' > public/index.html && streamdiff publish ./public shop --no-wait")
        reader.wait("web-1", "grep Autumn /srv/shop/current/index.html")


def test_the_package_checks_name_headings_that_have_commands() -> None:
    check = (ROOT / "tools/package-check").read_text()
    [names] = re.findall(r"Sources/Documentation/\{(.*)\}\.md", check)
    pages = "".join((MANUAL / f"{name}.md").read_text() for name in names.split(","))
    with_commands = {part.split("\n")[0] for part in re.split(r"\n##+ ", pages) if "```sh\n" in part}
    scripts = check + "".join(path.read_text() for path in ROOT.glob("tools/packaging/check-*"))
    named = set(re.findall(r'(?:\b(?:step|follow|follow_as_root) "|"/steps/)([A-Z][^"]*)"', scripts))
    assert "Run behind a load balancer" in named
    assert named <= with_commands
