"""The paths on which StreamDiff sends bulk data. Each function times one copy, and then compares it with its source.

The server that has or takes the data is in the lab's right host. No connection uses TLS, as with the other programs.
"""

import json
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

from bulk_trial import Trial
from follower_bytes import HostedMember
from hosted_group import SplitGroup
from lab import Host
from local_files import wait_until_cacheable
from shipping import TIMEOUT_SECONDS, require_equal, update_in_place
from status_connection import StatusConnection
from streamdiff_tools import Server, require, run, wait_until
from update_data import Versions, fresh_copy

KEYSPACE = "app"
# The lab's hosts have no other servers.
PROXY_PORT, HTTP_PORT = 8443, 7480
# The configuration of "Run behind a load balancer" in the manual, with room for "Run behind a reverse proxy".
HAPROXY = """\
global
  maxconn 100
listen streamdiff
  bind {address} {protocol}
  mode {mode}
  timeout connect 5s
  timeout client 15m
  timeout server 15m
  option httpchk GET /readyz
  server member-1 127.0.0.1:{port} {protocol} check port {http_port} check-proto h1 on-marked-down shutdown-sessions
"""
# In Mbit/s. On a slower link, the version before a patch would take most of the bench's time.
FAST_LINK = 100


class Sender(NamedTuple):
    """The build that all processes run, and the settings of the process that compresses."""

    binary: Path
    flags: tuple[str, ...] = ()
    # A directory for its traces.
    traces: Path | None = None

    @property
    def client_flags(self) -> tuple[str, ...]:
        return (*self.flags, "--trace", str(self.traces / "client.ndjson")) if self.traces else self.flags

    @property
    def server_flags(self) -> tuple[str, ...]:
        return (*self.flags, "--trace", str(self.traces)) if self.traces else self.flags


class Site:
    """Starts servers and clients in the hosts of a trial."""

    def __init__(self, trial: Trial, sender: Sender) -> None:
        self.trial, self.sender = trial, sender
        self.near, self.far = trial.lab.right, trial.lab.left
        self.copy = trial.work / "copy"

    def serve(self, host: Host, *flags: str) -> Server:
        server = HostedMember(host, self.trial.work / f"server-{len(self.trial.server_pids)}")
        server.binary = self.sender.binary
        server.arguments = ("--listen", f"0.0.0.0:{server.port}", "--insecure", *flags)
        self.trial.resources.enter_context(server)
        self.trial.server_pids.append(server.pid)
        return server

    def serve_tree(self, tree: Path, *flags: str) -> Server:
        """A server that sends with the sender's settings. It gets the tree from its own host."""
        server = self.serve(self.near, *self.sender.server_flags, *flags)
        self.run(self.near, "publish", tree, KEYSPACE, "--no-keep-base", "--server", server.address)
        return server

    def run(self, host: Host, *arguments: object) -> Any:
        """Returns the command's last line of JSON. Its cache and state last as long as the trial."""
        home = self.trial.work / "home"
        variables = (f"STREAMDIFF_CACHE_DIR={home / 'cache'}", f"XDG_STATE_HOME={home / 'state'}")
        command = host.command("env", *variables, self.sender.binary, *arguments, "--insecure", "--json")
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
        require(done.returncode == 0, f"{' '.join(command)}: exit {done.returncode}: {done.stderr}")
        return json.loads(done.stdout.splitlines()[-1])

    def deploy(self, address: str, tree: Path) -> None:
        with self.trial.timed():
            self.run(self.far, "deploy", KEYSPACE, self.copy, "--once", "--server", address)
        require_equal(tree, self.copy / "current")

    def require_stored(self, tree: Path, host: Host, server: Server) -> None:
        self.run(host, "pull", self.copy, "--keyspace", KEYSPACE, "--server", server.address)
        require_equal(tree, self.copy)


def first_publish(site: Site, tree: Path) -> None:
    """The time includes the copy that the publisher keeps for its next patch."""
    server = site.serve(site.near)
    with site.trial.timed():
        site.run(site.far, "publish", tree, KEYSPACE, "--server", server.address, *site.sender.client_flags)
    site.require_stored(tree, site.near, server)


def first_deploy(site: Site, tree: Path) -> None:
    site.deploy(site.serve_tree(tree).address, tree)


def behind_tcp_proxy(site: Site, tree: Path) -> None:
    deploy_behind_haproxy(site, tree, mode="tcp", protocol="")


def behind_h2_proxy(site: Site, tree: Path) -> None:
    deploy_behind_haproxy(site, tree, mode="http", protocol="proto h2")


def deploy_behind_haproxy(site: Site, tree: Path, mode: str, protocol: str) -> None:
    """The proxy runs on the server's host, so the server's kernel sees nothing of the link."""
    server = site.serve_tree(tree, "--http", f"127.0.0.1:{HTTP_PORT}")
    address = f"{site.near.address}:{PROXY_PORT}"
    settings = site.trial.work / "haproxy.cfg"
    settings.write_text(
        HAPROXY.format(address=address, mode=mode, protocol=protocol, port=server.port, http_port=HTTP_PORT)
    )
    proxy = site.trial.resources.enter_context(site.near.start("haproxy", "-f", settings))
    site.trial.resources.callback(proxy.kill)
    site.run(site.near, "status", "--wait", "--server", address)
    site.deploy(address, tree)


def pull_snapshot(site: Site, tree: Path) -> None:
    server = site.serve_tree(tree)
    index = site.run(site.near, "snapshot", "create", "--server", server.address)["index"]
    with site.trial.timed():
        site.run(site.far, "pull", site.copy, "--keyspace", KEYSPACE, "--at", index, "--server", server.address)
    require_equal(tree, site.copy)


def mirror_at_source(site: Site, tree: Path) -> None:
    mirror(site, tree, site.near)


def mirror_at_target(site: Site, tree: Path) -> None:
    mirror(site, tree, site.far)


def mirror(site: Site, tree: Path, host: Host) -> None:
    """The source and the mirror both get the sender's settings."""
    source, target = site.serve_tree(tree), site.serve(site.far)
    ends = ("--from", source.address, "--to", target.address)
    with site.trial.timed():
        site.run(host, "mirror", *ends, "--keyspace", KEYSPACE, *site.sender.flags)
    site.require_stored(tree, site.far, target)


def replicate(site: Site, tree: Path) -> None:
    """The time from the start of a publish on the leader's host until the one member behind the link has applied it."""
    group = SplitGroup(site.trial.work, site.trial.lab, ("--election", "1s"))
    follower, leader, _ = group.replicas
    for member in group.replicas:
        member.binary = site.sender.binary
    leader.given += site.sender.server_flags
    site.trial.resources.enter_context(group)
    site.trial.server_pids += [member.pid for member in group.replicas]
    connections = {member: StatusConnection(member.port, timeout=5) for member in (follower, leader)}
    for connection in connections.values():
        site.trial.resources.enter_context(connection)

    def applied(member: Any) -> int:
        """0 unless the member follows the intended leader."""
        with member.host.entered():
            status = connections[member].poll()
        return status.applied if status and status.leader == leader.number else 0

    def takes_lead() -> bool:
        with site.near.entered():
            run("transfer-leader", leader.number, "--insecure", server=leader, codes=None, binary=site.sender.binary)
        return applied(follower) > 0

    wait_until(takes_lead, 90, f"node {leader.number} to lead", pause=0.3)
    with site.trial.timed():
        site.run(site.near, "publish", tree, KEYSPACE, "--no-keep-base", "--server", leader.address)
        index = applied(leader)
        require(index, "the leader changed during the publish")
        wait_until(lambda: applied(follower) >= index, 120, "the follower to apply the publish", pause=0.01)
    site.run(site.near, "verify", "--group", "--server", leader.address)
    site.require_stored(tree, site.far, follower)


def publish_patch(site: Site, versions: Versions) -> None:
    """A publisher updates its SOURCE in place, and has the copy that its former publish has kept.

    The former version crosses a fast link, so that the server knows its rate. An unknown link counts as slow.
    """
    old, new = versions
    server = site.serve(site.near)
    source = fresh_copy(old, site.trial.work / "source")
    publishing = ("publish", source, KEYSPACE, "--server", server.address)
    wait_until_cacheable()
    site.run(site.far if site.trial.link.megabits >= FAST_LINK else site.near, *publishing)
    update_in_place(source, new)
    with site.trial.timed():
        result = site.run(site.far, *publishing, *site.sender.client_flags)
    require(result["patched"], f"the update did not travel as a patch: {result}")
    site.require_stored(new, site.near, server)
