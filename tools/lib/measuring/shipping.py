"""Ships one update from a client through a server to some followers, with StreamDiff or with rsync.

The client and the followers run in the left host of a lab, and the server in the right one.
"""

import contextlib
import ctypes
import json
import os
import select
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from background_command import BackgroundCommand
from follower_bytes import link_bytes
from lab import Lab
from local_files import wait_until_cacheable
from process_usage import Usage, cpu_during_thread, peak_memory, precise_cpu, profiled, settle, usage
from rsync import Rsync
from streamdiff_tools import require, require_data, scratch
from transfer_cost import rsync_transfer
from update_data import Versions, fresh_copy

ROLES = ("client", "server", "follower")
MODES = ("laptop", "fresh", "base")
KEYSPACE = "app"
# The lab's host has no other server.
PORT = 7400
TIMEOUT_SECONDS = 900
IN_MOVED_TO = 0x80


class Shipment(NamedTuple):
    # Both count from the start of the client: until the last follower's switch, and until the client's exit.
    seconds: float
    exit_seconds: float
    # As each program counts them, in both directions.
    push_bytes: int
    pull_bytes: int
    # Of both hops, with packet headers.
    link_bytes: int
    # By role, for all followers together. For rsync, only the CPU time is measured.
    usage: dict[str, Usage]
    # The part of the server's CPU seconds during which it ran an encoder.
    encoding_cpu: float = 0
    # By role, the most resident bytes of one process.
    memory: Mapping[str, int] = {}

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
    """A server from `init`, running machines that have the old version, and a SOURCE that the client has published.

    All of them run `binary`, and all data crosses the link.
    """

    def __init__(self, work: Path, versions: Versions, lab: Lab, machines: int, binary: Path) -> None:
        super().__init__()
        self.work, self.lab, self.binary = work, lab, binary
        self.old, self.new = versions
        self.source = work / "source"
        self.dests = [work / f"dest-{number}" for number in range(machines)]
        self.pushing = ("publish", self.source, KEYSPACE)

    def start(self) -> None:
        self.serve()
        fresh_copy(self.old, self.source)
        self.run(self.prefix("client"), *self.pushing)
        for dest in self.dests:
            self.run(self.prefix("follower", dest.name), "deploy", KEYSPACE, dest, "--once")
        # A push that changes nothing and each follower's first round fill the scan caches.
        wait_until_cacheable()
        self.run(self.prefix("client"), *self.pushing)
        self.followers = [
            self.enter_context(self.launch(("deploy", KEYSPACE, dest), self.prefix("follower", dest.name)))
            for dest in self.dests
        ]
        for follower in self.followers:
            follower.wait_until(follower.lines, "its first round")

    def serve(self) -> None:
        setup, address = self.work / "setup", f"{self.lab.right.address}:{PORT}"
        self.on_server = self.lab.right.command("env", f"STREAMDIFF_SETUP={setup}")
        self.run(self.on_server, "init", address, "--setup", setup)
        self.start_server()
        self.tokens = {"client": self.invite("--publish"), "follower": self.invite()}

    def start_server(self) -> None:
        serving = ("serve", "--data-dir", self.work / "setup/data", "--listen", f"0.0.0.0:{PORT}")
        self.server = self.enter_context(
            BackgroundCommand(self.work, *serving, prefix=self.on_server, binary=self.binary)
        )
        self.server.wait_until(lambda: "ready" in self.server.stdout.read_text(), "the server's start")

    def restart_server(self) -> None:
        """The server forgets the rates of the links. A release that changes nothing waits for the machines."""
        self.server.process.terminate()
        self.server.process.wait(TIMEOUT_SECONDS)
        self.start_server()
        self.run(self.prefix("client"), *self.pushing)

    def invite(self, *flags: str) -> str:
        return str(json.loads(self.run(self.on_server, "invite", KEYSPACE, *flags, "--json"))["token"])

    def launch(self, arguments: Sequence[object], prefix: Sequence[str]) -> BackgroundCommand:
        """A command would wait for a token on an open standard input."""
        return BackgroundCommand(
            self.work, *arguments, "--json", prefix=prefix, binary=self.binary, stdin=subprocess.DEVNULL
        )

    def prefix(self, role: str, name: str = "client") -> list[str]:
        """Each process has its own cache and state, as on separate machines."""
        home = self.work / f"{name}-home"
        variables = {
            "STREAMDIFF_CACHE_DIR": home / "cache",
            "XDG_STATE_HOME": home / "state",
            "STREAMDIFF_TOKEN": self.tokens[role],
        }
        return list(self.lab.left.command("env", *(f"{key}={value}" for key, value in variables.items())))

    def run(self, prefix: Sequence[str], *arguments: object) -> str:
        line = [*prefix, str(self.binary), *map(str, arguments)]
        done = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        require(done.returncode == 0, f"{arguments}: exit {done.returncode}: {done.stderr}")
        return done.stdout

    def update(self, mode: str, profile: Profile | None) -> Shipment:
        """The base is a copy that the client has never scanned."""
        if mode == "fresh":
            fresh_copy(self.new, self.source)
            shutil.rmtree(self.work / "client-home")
        else:
            update_in_place(self.source, self.new)
        shipment = self.ship([*self.pushing, *(["--base", self.old] if mode == "base" else [])], profile)
        for dest in self.dests:
            require_equal(self.new, dest / "current")
        return shipment

    def roll_back(self, profile: Profile | None) -> Shipment:
        shipment = self.ship(["rollback", KEYSPACE], profile)
        for dest in self.dests:
            require_equal(self.old, dest / "current")
        return shipment

    def cpu_until_rollback(self, at_once: bool) -> float:
        """Publishes the new version and rolls it back, as soon as `publish` has returned or when all are idle.

        Returns the CPU seconds of the first machine from the start of `rollback` until its switch.
        """
        update_in_place(self.source, self.new)
        self.run(self.prefix("client"), *self.pushing)
        pid, link = self.followers[0].process.pid, self.dests[0] / "current"
        if not at_once:
            settle([pid, self.server.process.pid])
        before, withdrawn = precise_cpu(pid), link.readlink()
        with (
            renames_into(self.dests[0]) as renames,
            self.launch(["rollback", KEYSPACE], self.prefix("client")) as client,
        ):
            while link.readlink() == withdrawn:
                require(select.select([renames], [], [], TIMEOUT_SECONDS)[0], "the machine does not switch")
                os.read(renames, 1 << 16)
            used = precise_cpu(pid) - before
            require(client.process.wait(TIMEOUT_SECONDS) == 0, f"the client failed: {client.stderr.read_text()}")
        require_equal(self.old, link)
        return used

    def ship(self, arguments: Sequence[object], profile: Profile | None) -> Shipment:
        """Runs a client that moves the channel. The usage of the other processes counts until they are idle."""
        # The shell holds the client back until the meters are ready.
        prefix = ["sh", "-c", 'read go < "$0" && exec "$@"', str(self.work / "gate"), *self.prefix("client")]
        os.mkfifo(self.work / "gate")
        with contextlib.ExitStack() as stack:
            stack.callback((self.work / "gate").unlink)
            client = stack.enter_context(self.launch(arguments, prefix))
            commands = zip(ROLES, ([client], [self.server], self.followers), strict=True)
            pids = {role: [each.process.pid for each in running] for role, running in commands}
            everyone = [pid for each in pids.values() for pid in each]
            settle(everyone)
            if profile:
                stack.enter_context(profiled(pids[profile.role][0], profile.output))
            rounds, link = [len(each.lines()) for each in self.followers], link_bytes(self.lab)
            before = {role: total_usage(each) for role, each in pids.items()}
            encoding = stack.enter_context(cpu_during_thread(self.server.process.pid, "sd-encoder"))
            peaks = stack.enter_context(peak_memory(everyone))
            seconds, exit_seconds = self.time_switch(client)
            for follower, earlier in zip(self.followers, rounds, strict=True):
                wait_for_switch(follower, earlier)
            settle(everyone)
            used = {role: total_usage(each).since(before[role]) for role, each in pids.items()}
            pushed = transferred(client.lines()[-1])
            lines = (line for each, count in zip(self.followers, rounds, strict=True) for line in each.lines()[count:])
            pulled = sum(map(transferred, lines))
        memory = {role: max(peaks[pid] for pid in each) for role, each in pids.items()}
        on_link = link_bytes(self.lab) - link
        return Shipment(seconds, exit_seconds, pushed, pulled, on_link, used, encoding.result(), memory)

    def time_switch(self, client: BackgroundCommand) -> tuple[float, float]:
        """Releases the client, and sleeps until it has ended and every `current` leads to another tree.

        Returns the seconds until the last switch and until the exit. The client is not reaped, so /proc has its usage.
        """
        with contextlib.ExitStack() as stack:
            links = {stack.enter_context(renames_into(dest)): dest / "current" for dest in self.dests}
            former = {renames: link.readlink() for renames, link in links.items()}
            client_exit, *follower_exits = (os.pidfd_open(each.process.pid) for each in (client, *self.followers))
            for descriptor in (client_exit, *follower_exits):
                stack.callback(os.close, descriptor)
            times: dict[int, float] = {}
            with open(self.work / "gate", "w") as gate:
                start = time.monotonic()
                gate.write("\n")
            while pending := [each for each in (*links, client_exit) if each not in times]:
                ready = select.select([*pending, *follower_exits], [], [], TIMEOUT_SECONDS)[0]
                now = time.monotonic() - start
                if not ready or set(follower_exits) & set(ready):
                    errors = "".join(each.stderr.read_text() for each in self.followers)
                    require(False, f"a follower has ended or does not switch: {errors}")
                if client_exit in ready:
                    times[client_exit] = now
                    ended = os.waitid(os.P_PIDFD, client_exit, os.WEXITED | os.WNOWAIT)
                    require(ended and ended.si_status == 0, f"the client failed: {client.stderr.read_text()}")
                for renames in links.keys() & ready:
                    os.read(renames, 1 << 16)
                    if links[renames].readlink() != former[renames]:
                        times[renames] = now
            return max(times[each] for each in links), times[client_exit]


def total_usage(pids: Sequence[int]) -> Usage:
    return Usage._make(map(sum, zip(*map(usage, pids), strict=True)))


def wait_for_switch(follower: BackgroundCommand, earlier_rounds: int) -> None:
    follower.wait_until(
        lambda: any(each["switched"] for each in follower.lines()[earlier_rounds:]), "the end of its round"
    )


def rsync_daemon(work: Path, lab: Lab) -> Rsync:
    return Rsync(work, lab.right.address, lab.right.command, lab.left.command)


def ship_with_rsync(
    work: Path, versions: Versions, lab: Lab, machines: int, start_peer: Callable[[Path, Lab], Rsync] = rsync_daemon
) -> Shipment:
    """Updates a daemon's copy. All machines then build a new tree beside the former one. `sync` follows each hop."""
    old, new = versions
    daemon = start_peer(work, lab)
    trees = [work / f"next-{number}" for number in range(machines)]
    try:
        source, former = fresh_copy(old, work / "source"), work / "former"
        # rsync replaces a changed file by a rename, so the trees may share their files.
        for tree in (former, daemon.target):
            subprocess.run(["cp", "-alT", source, tree], check=True)
        time.sleep(1)  # rsync compares times in whole seconds, and the old version may have just been generated
        update_in_place(source, new)
        link = link_bytes(lab)
        sizes: list[int] = []

        def hop(*copies: Sequence[object]) -> Any:
            def copy_all() -> None:
                with ThreadPoolExecutor(len(copies)) as pool:
                    sizes.append(sum(pool.map(lambda arguments: daemon.copy("-az", *arguments), copies)))

            return rsync_transfer(daemon, copy_all, is_synced=True)

        push = hop(("--delete", f"{source}/", daemon.url))
        pull = hop(*((f"--link-dest={former}", daemon.url, tree) for tree in trees))
    finally:
        daemon.stop()
    for tree in trees:
        require_equal(new, tree)
    seconds = (push.client_cpu, push.server_cpu + pull.server_cpu, pull.client_cpu)
    used = {role: Usage(cpu) for role, cpu in zip(ROLES, seconds, strict=True)}
    return Shipment(push.seconds + pull.seconds, push.seconds, sizes[0], sizes[1], link_bytes(lab) - link, used)
