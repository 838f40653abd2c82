"""Ships one update from a client through a server to a follower, with StreamDiff or with rsync.

The client and the follower run in the left host of a lab, and the server in the right one.
"""

import contextlib
import ctypes
import os
import select
import shutil
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from background_command import BackgroundCommand
from follower_bytes import link_bytes
from lab import Host, Lab, served
from local_files import wait_until_cacheable, write_tree
from process_usage import Usage, cpu_during_thread, profiled, settle, usage
from rsync import Rsync
from streamdiff_tools import require, require_data, scratch
from transfer_cost import rsync_transfer
from update_data import Versions, fresh_copy

ROLES = ("client", "server", "follower")
MODES = ("laptop", "fresh", "base")
KEYSPACE = "app"
TIMEOUT_SECONDS = 900
IN_MOVED_TO = 0x80


class Shipment(NamedTuple):
    # Both count from the start of the client: until the follower's switch, and until the client's exit.
    seconds: float
    exit_seconds: float
    # As each program counts them, in both directions.
    push_bytes: int
    pull_bytes: int
    # Of both hops, with packet headers.
    link_bytes: int
    # By role. For rsync, only the CPU time is measured.
    usage: dict[str, Usage]
    # The part of the server's CPU seconds during which it ran an encoder.
    encoding_cpu: float = 0

    @property
    def receiving_cpu(self) -> float:
        """The server's other CPU seconds, which also cover sending the finished patch."""
        return self.usage["server"].cpu - self.encoding_cpu

    @property
    def total_cpu(self) -> float:
        return sum(each.cpu for each in self.usage.values())


class Profile(NamedTuple):
    role: str
    output: Path


@contextlib.contextmanager
def workspace() -> Iterator[Path]:
    """A temporary directory. Several processes empty it, because each removal may wait for the disk to discard."""
    with scratch() as work:
        yield Path(work)
        # A process may reach a directory before another has emptied it. `scratch` removes those.
        removal = 'find "$0" -mindepth 1 -depth -print0 | xargs -0 -P 16 -n 200 rm -df'
        subprocess.run(["sh", "-c", removal, work], stderr=subprocess.DEVNULL)


def update_in_place(source: Path, new: Path) -> None:
    """Unchanged files keep their inodes and times, so that both programs can skip them."""
    subprocess.run(["rsync", "-rlp", "--checksum", "--delete", f"{new}/", source], check=True)


def require_equal(expected: Path, deployed: Path) -> None:
    done = subprocess.run(["diff", "-rq", expected, f"{deployed}/"], capture_output=True, text=True)
    require_data(done.returncode == 0, f"{deployed} differs from {expected}: {done.stdout[:1000]}{done.stderr}")


def transferred(summary: Any) -> int:
    return int(summary.get("bytes_sent", 0) + summary.get("bytes_received", 0))


@contextlib.contextmanager
def renames_into(directory: Path) -> Iterator[int]:
    """Yields a descriptor that becomes readable when an entry is renamed into the directory."""
    libc = ctypes.CDLL(None)
    descriptor = libc.inotify_init1(os.O_CLOEXEC)
    require(descriptor >= 0, "cannot create an inotify instance")
    try:
        require(libc.inotify_add_watch(descriptor, bytes(directory), IN_MOVED_TO) >= 0, f"cannot watch {directory}")
        yield descriptor
    finally:
        os.close(descriptor)


class Pipeline(contextlib.ExitStack):
    """A new server and a running `deploy` that both have the old version, and a SOURCE that the client has published.

    All three run `binary`. `flags` go to each `publish`.
    """

    def __init__(self, work: Path, versions: Versions, lab: Lab, flags: Sequence[str], binary: Path) -> None:
        super().__init__()
        self.work, self.lab, self.binary = work, lab, binary
        self.old, self.new = versions
        self.source, self.dest = work / "source", work / "dest"
        self.pushing = ("publish", self.source, KEYSPACE, *flags)

    def start(self, earlier_bytes: int) -> None:
        """The first copies bypass the link, which saves minutes.

        If `earlier_bytes` is not 0, the client pushes so many to another keyspace through it, which shows its rate.
        """
        self.server, remote = self.enter_context(served(self.lab, self.work / "state", self.binary))
        self.common = (*remote, "--json")
        pulling = ("deploy", KEYSPACE, self.dest)
        fresh_copy(self.old, self.source)
        self.run_on(self.lab.right, "client", *self.pushing)
        self.run_on(self.lab.right, "follower", *pulling, "--once")
        if earlier_bytes:
            earlier = write_tree(self.work / "earlier", {"file": os.urandom(earlier_bytes)})
            self.run_on(self.lab.left, "client", "push", earlier, "--keyspace", "earlier")
        # A push that changes nothing and the follower's first round fill the scan caches.
        wait_until_cacheable()
        self.run_on(self.lab.right, "client", *self.pushing)
        self.follower = self.enter_context(self.launch(pulling, self.prefix(self.lab.left, "follower")))
        self.follower.wait_until(self.follower.lines, "its first round")

    def launch(self, arguments: Sequence[object], prefix: Sequence[str]) -> BackgroundCommand:
        """A command would wait for a token on an open standard input."""
        return BackgroundCommand(
            self.work, *arguments, *self.common, prefix=prefix, binary=self.binary, stdin=subprocess.DEVNULL
        )

    def prefix(self, host: Host, role: str) -> list[str]:
        """Each role has its own cache, as on separate machines."""
        return list(host.command("env", f"STREAMDIFF_CACHE_DIR={self.work / f'{role}-cache'}"))

    def run_on(self, host: Host, role: str, *arguments: object) -> None:
        line = [*self.prefix(host, role), str(self.binary), *map(str, arguments), *self.common]
        done = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        require(done.returncode == 0, f"{line}: exit {done.returncode}: {done.stderr}")

    def update(self, mode: str, profile: Profile | None) -> Shipment:
        """The base is a copy that the client has never scanned."""
        if mode == "fresh":
            fresh_copy(self.new, self.source)
            shutil.rmtree(self.work / "client-cache")
        else:
            update_in_place(self.source, self.new)
        shipment = self.ship([*self.pushing, *(["--base", self.old] if mode == "base" else [])], profile)
        require_equal(self.new, self.dest / "current")
        return shipment

    def roll_back(self, profile: Profile | None) -> Shipment:
        shipment = self.ship(["rollback", KEYSPACE], profile)
        require_equal(self.old, self.dest / "current")
        return shipment

    def ship(self, arguments: Sequence[object], profile: Profile | None) -> Shipment:
        """Runs a client that moves the channel. The usage of the server and the follower counts until they are idle."""
        # The shell holds the client back until the meters are ready.
        prefix = ["sh", "-c", 'read go < "$0" && exec "$@"', str(self.work / "gate")]
        os.mkfifo(self.work / "gate")
        with contextlib.ExitStack() as stack:
            stack.callback((self.work / "gate").unlink)
            prefix += self.prefix(self.lab.left, "client")
            client = stack.enter_context(self.launch(arguments, prefix))
            pids = dict(zip(ROLES, (client.process.pid, self.server.pid, self.follower.process.pid), strict=True))
            settle(list(pids.values()))
            if profile:
                stack.enter_context(profiled(pids[profile.role], profile.output))
            rounds, link = len(self.follower.lines()), link_bytes(self.lab)
            before = {role: usage(pid) for role, pid in pids.items()}
            encoding = stack.enter_context(cpu_during_thread(self.server.pid, "sd-encoder"))
            seconds, exit_seconds = self.time_switch(client)
            self.follower.wait_until(
                lambda: any(each["switched"] for each in self.follower.lines()[rounds:]), "the end of its round"
            )
            settle(list(pids.values()))
            used = {role: usage(pid).since(before[role]) for role, pid in pids.items()}
            pushed, pulled = transferred(client.lines()[-1]), sum(map(transferred, self.follower.lines()[rounds:]))
        return Shipment(seconds, exit_seconds, pushed, pulled, link_bytes(self.lab) - link, used, encoding.result())

    def time_switch(self, client: BackgroundCommand) -> tuple[float, float]:
        """Releases the client, and sleeps until it has ended and `current` leads to another tree.

        Returns the seconds until the switch and until the exit. The client is not reaped, so /proc keeps its usage.
        """
        former = (self.dest / "current").readlink()
        with contextlib.ExitStack() as stack:
            renames = stack.enter_context(renames_into(self.dest))
            client_exit, follower_exit = (os.pidfd_open(each.process.pid) for each in (client, self.follower))
            for descriptor in (client_exit, follower_exit):
                stack.callback(os.close, descriptor)
            times: dict[int, float] = {}
            with open(self.work / "gate", "w") as gate:
                start = time.monotonic()
                gate.write("\n")
            while pending := [each for each in (renames, client_exit) if each not in times]:
                ready = select.select([*pending, follower_exit], [], [], TIMEOUT_SECONDS)[0]
                now = time.monotonic() - start
                if not ready or follower_exit in ready:
                    require(False, f"the follower has ended or does not switch: {self.follower.stderr.read_text()}")
                if client_exit in ready:
                    times[client_exit] = now
                    ended = os.waitid(os.P_PIDFD, client_exit, os.WEXITED | os.WNOWAIT)
                    require(ended and ended.si_status == 0, f"the client failed: {client.stderr.read_text()}")
                if renames in ready:
                    os.read(renames, 1 << 16)
                    if (self.dest / "current").readlink() != former:
                        times[renames] = now
            return times[renames], times[client_exit]


def ship_with_rsync(work: Path, versions: Versions, lab: Lab) -> Shipment:
    """Updates a daemon's copy, and builds a new tree from it beside the former one. `sync` follows each hop."""
    old, new = versions
    daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command)
    try:
        source, former = fresh_copy(old, work / "source"), work / "former"
        # rsync replaces a changed file by a rename, so the three trees may share their files.
        for tree in (former, daemon.target):
            subprocess.run(["cp", "-alT", source, tree], check=True)
        time.sleep(1)  # rsync compares times in whole seconds, and the old version may have just been generated
        update_in_place(source, new)
        link = link_bytes(lab)
        sizes: list[int] = []

        def hop(*arguments: object) -> Any:
            return rsync_transfer(daemon, lambda: sizes.append(daemon.copy("-az", *arguments)), is_synced=True)

        push = hop("--delete", f"{source}/", daemon.url)
        pull = hop(f"--link-dest={former}", daemon.url, work / "next")
    finally:
        daemon.stop()
    require_equal(new, work / "next")
    seconds = (push.client_cpu, push.server_cpu + pull.server_cpu, pull.client_cpu)
    used = {role: Usage(cpu) for role, cpu in zip(ROLES, seconds, strict=True)}
    return Shipment(push.seconds + pull.seconds, push.seconds, sizes[0], sizes[1], link_bytes(lab) - link, used)
