"""A group with tokens whose members stand in the east and in the west, and machines that deploy from it."""

import contextlib
import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Self

from background_command import BackgroundCommand
from initialized_server import command
from streamdiff_tools import Server, free_port, require, wait_until
from tcp_proxy import Connection, Fault, Proxy

KEYSPACE = "shop"
Result = subprocess.CompletedProcess[str]


class SiteMember(Server):
    """A host with a setup directory. Everybody reaches it at `public`."""

    def __init__(self, setup: Path, flags: tuple[str, ...]) -> None:
        super().__init__(setup / "data", *flags, environment={"STREAMDIFF_SETUP": setup})
        self.setup = setup
        self.flags = flags
        self.port = free_port()
        self.listen = f"127.0.0.1:{self.port}"
        self.public = self.listen
        self.node = 1

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def group(self) -> str:
        """The group of a stopped member."""
        return str(json.loads(command("check", "--data-dir", self.data_dir, "--json").stdout)["group"])

    def force(self, group: str | None = None) -> None:
        """Restarts the member as the successor of `group`, by default its own."""
        self.stop()
        self.arguments = (*self.flags, f"--force-new-group={group or self.group()}")
        self.start()
        self.arguments = self.flags

    def empty(self) -> None:
        self.kill()
        shutil.rmtree(self.data_dir)


class Machine(BackgroundCommand):
    """A running `deploy` with its own saved state."""

    def __init__(self, work: Path, name: str, token_file: Path) -> None:
        self.name = name
        self.dest = work / name
        words = ("deploy", KEYSPACE, self.dest, "--name", name, "--token-file", token_file)
        super().__init__(work, *words, prefix=["env", f"XDG_STATE_HOME={work / name}.state"])

    def page(self) -> str | None:
        with contextlib.suppress(FileNotFoundError):
            return (self.dest / "current/index.html").read_text()
        return None


class TwoSites(contextlib.ExitStack):
    """Starts the first host of the east. `add` and `add_machines` bring the others.

    Clients and machines stand in the east, so `round_trip` seconds lie between the west and all others. `election=None`
    leaves the product's timeout. `on_command` hears each command of the operator, and its result.
    """

    def __init__(
        self,
        work: Path,
        round_trip: float = 0,
        election: str | None = "2s",
        on_command: Callable[[list[str], Result], None] = lambda words, result: None,
    ) -> None:
        super().__init__()
        self.work = work
        self.round_trip = round_trip
        self.on_command = on_command
        self.flags = (f"--election={election}",) if election else ()
        self.east: list[SiteMember] = []
        self.west: list[SiteMember] = []
        self.machines: list[Machine] = []
        self.operator = ""

    def __enter__(self) -> Self:
        first = self._host(self.east)
        self.operator = command("init", first.public, "--listen", first.listen, "--setup", first.setup).stdout
        first.start()
        return self

    # The operator's commands

    def operate(self, *arguments: object, code: int | None = 0) -> Result:
        state = self.work / "operator.state"
        result = command(*arguments, code=code, STREAMDIFF_TOKEN=self.operator, XDG_STATE_HOME=state)
        self.on_command([str(argument) for argument in arguments], result)
        return result

    def token(self, *arguments: object) -> str:
        """A new token, which names all present members."""
        return command("invite", *arguments, "--setup", self.east[0].setup).stdout

    def roles(self) -> dict[int, str]:
        members = json.loads(self.operate("member", "list", "--json").stdout)["members"]
        return {member["node_id"]: member["role"] for member in members}

    def publish(self, page: str, *flags: object) -> Result:
        source = self.work / "public"
        source.mkdir(exist_ok=True)
        (source / "index.html").write_text(page)
        return self.operate("publish", source, KEYSPACE, *flags)

    def await_agreement(self) -> None:
        """Waits until all members have the same data, and have saved each other's keys."""
        verification = ("verify", "--group")
        wait_until(
            lambda: command(*verification, code=None, STREAMDIFF_TOKEN=self.operator).returncode == 0, 90, "roots"
        )
        running = [member for member in self.east + self.west if member.is_running]
        files = [member.data_dir / "member-keys" for member in running]
        size = 32 * len(running)
        wait_until(lambda: all(file.exists() and file.stat().st_size >= size for file in files), 60, "the saved keys")

    # Members

    def add(self, site: list[SiteMember], *flags: str) -> SiteMember:
        """Invites a new host of `east` or `west`."""
        member = self._host(site)
        self.invite(member, self.east[0], *flags)
        return member

    def invite(self, member: SiteMember, issuer: SiteMember, *flags: str) -> None:
        """Runs `invite --member` on `issuer`, and `init --join` on a stopped member without data."""
        words = ["invite", "--member", member.public, *flags]
        with BackgroundCommand(self.work, *words, "--json", "--setup", issuer.setup) as invite:
            invite.wait_until(invite.lines, "the member's line")
            (line,) = invite.lines()
            command("init", "--join", "--listen", member.listen, "--setup", member.setup, stdin=line["token"])
            member.node = line["node_id"]
            member.start()
            require(invite.process.wait(120) == 0, invite.stderr.read_text())
            self.on_command(words, subprocess.CompletedProcess(words, 0, "", invite.stderr.read_text()))
        shutil.copy(issuer.setup / "ca.key", member.setup)

    def _host(self, site: list[SiteMember]) -> SiteMember:
        is_west = site is self.west
        member = self.push(SiteMember(self.work / f"{'west' if is_west else 'east'}-{len(site) + 1}", self.flags))
        if self.round_trip:
            member.public = self.enter_context(Proxy(member.port, _Distance(self, is_west))).address
        site.append(member)
        return member

    # Machines

    def add_machines(self, count: int) -> None:
        token_file = self.work / "machines.token"
        token_file.write_text(self.token(KEYSPACE))
        for number in range(1, count + 1):
            machine = Machine(self.work, f"web-{number}", token_file)
            self.enter_context(machine)
            self.machines.append(machine)

    def await_page(self, page: str) -> None:
        for machine in self.machines:
            _await_page(machine, page)


def nodes(members: Iterable[SiteMember]) -> list[int]:
    return [member.node for member in members]


def _await_page(machine: Machine, page: str) -> None:
    machine.wait_until(lambda: machine.page() == page, f"{page!r} on {machine.name}")


class _Distance(Fault):
    """Delays the connections to one member that come from the other site."""

    def __init__(self, sites: TwoSites, is_west: bool) -> None:
        self._sites = sites
        self._is_west = is_west

    def admits(self, connection: Connection) -> bool:
        pids = [member.process.pid for member in self._sites.west if member.process]
        if (connection.owner(pids) is not None) != self._is_west:
            connection.delay = self._sites.round_trip / 2
            time.sleep(self._sites.round_trip)  # the TCP handshake
        return True
