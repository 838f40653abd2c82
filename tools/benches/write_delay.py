"""tools/bench write_delay [LOAD…]: how much bulk transfers delay the small writes of a group that spans a link.

The leader is on one side of the link, and both followers are on the other. A client beside the leader starts 20 puts
a second, first alone and then beside each load. Their p99 may exceed their idle time by LIMIT. A push has to keep
SHARE of the link's rate. STREAMDIFF_BIN measures another release.
"""

import argparse
import contextlib
import functools
import random
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from background_command import BackgroundCommand
from host_models import HOSTS
from hosted_group import HostedServer, SplitGroup
from lab import Lab, why_not
from lagging_member import trimming_logs
from local_files import write_tree
from small_writes import SmallWrites
from streamdiff_tools import main, require, run, scratch, wait_until

LIMIT = 0.5
SHARE = 0.8
# A load prepares itself, yields, does the measured work, and yields again.
Load = Iterator[None]


def log_lines(number: int, size: int) -> bytes:
    return b"".join(b"%d %9d%s\n" % (number, line, b" healthy" * 30) for line in range(size // 252))


class Site:
    """A group across a link, and the loads that it can carry."""

    def __init__(self, work: Path, lab: Lab, group: SplitGroup, size: int) -> None:
        self.work, self.lab, self.group, self.size = work, lab, group, size
        self.random = random.Random(1)

    def _tree(self, name: str, content: bytes | None = None) -> Path:
        return write_tree(self.work / name, {"file": content or self.random.randbytes(self.size)})

    def _push(self, tree: Path, *flags: object) -> None:
        run("push", tree, "--keyspace", "bulk", *flags, server=self.group)

    def _store(self, tree: Path, *flags: object) -> None:
        self._push(tree, *flags)
        self.group.agreed(120)

    def _pulls(self, stack: contextlib.ExitStack) -> list[BackgroundCommand]:
        flags = ("--keyspace", "bulk", "--insecure")
        start = functools.partial(BackgroundCommand, self.work, server=self.group, prefix=self.lab.right.command())
        return [stack.enter_context(start("pull", self.work / f"copy-{number}", *flags)) for number in range(4)]

    def push(self) -> Load:
        tree = self._tree("new")
        yield
        self._push(tree)
        yield

    def mixed(self) -> Load:
        """Files that compress very well alternate with files that do not."""
        files = {}
        for number in range(3):
            files[f"{number}.log"] = log_lines(number, self.size)
            files[f"{number}.zip"] = self.random.randbytes(self.size // 4)
        tree = write_tree(self.work / "new", files)
        yield
        self._push(tree, "--atomic")
        yield

    def patch(self) -> Load:
        """The first half of a file changes little, and the second half by 80 %."""
        content = bytearray(self.random.randbytes(self.size))
        old = self._tree("old", bytes(content))
        self._store(old, "--atomic")
        for start in range(0, self.size - 5000, 5000):
            length = 10 if start < self.size // 2 else 4000
            content[start : start + length] = self.random.randbytes(length)
        new = self._tree("new", bytes(content))
        yield
        self._push(new, "--atomic", "--base", old)
        yield

    def revert(self) -> Load:
        for name in ("old", "new"):
            self._store(self._tree(name, log_lines(name == "new", 100 << 20)), "--atomic")
        yield
        run("version", "revert", "v1", "--keyspace", "bulk", server=self.group)
        yield

    def pulls(self) -> Load:
        self._store(self._tree("old", self.random.randbytes(self.size // 2)))
        yield
        with contextlib.ExitStack() as stack:
            for pull in self._pulls(stack):
                require(pull.process.wait(300) == 0, pull.stderr.read_text())
        yield

    def both(self) -> Load:
        """A push beside four pulls. It ends with the push."""
        self._store(self._tree("old"))
        tree = self._tree("new", self.random.randbytes(self.size // 2))
        yield
        with contextlib.ExitStack() as stack:
            self._pulls(stack)
            run("push", tree, "--keyspace", "other", server=self.group)
        yield

    def repair(self) -> Load:
        """A new member beside the leader copies the state from the followers."""
        self._store(self._tree("old"))
        with trimming_logs(self.group):
            run("push", self._tree("filler", log_lines(0, 200 << 20)), "--keyspace", "filler", server=self.group)
        run("drop", "filler", "--yes", server=self.group)
        with HostedServer(self.lab.left, self.work / "node-4", 4, "--join") as new:
            yield
            run("member", "add", f"4={new.address}", "--promote", "--wait", "5m", server=self.group)
            yield
            require(self.group.status(new)["counters"]["copy_bytes"] >= self.size, "the new member took no copy")

    def backlog(self) -> Load:
        """A follower returns, and receives the log that it has missed."""
        member = self.group.replicas[2]
        member.kill()
        self._push(self._tree("old"))
        goal = self.group.status(self.group.replicas[0])["applied"]
        yield
        member.start()
        wait_until(lambda: (self.group.status(member) or {}).get("applied", 0) >= goal, 300, "the backlog", 0.3)
        yield


LOADS: dict[str, Callable[[Site], Load]] = {
    load.__name__: load
    for load in (Site.push, Site.mixed, Site.patch, Site.revert, Site.pulls, Site.both, Site.repair, Site.backlog)
}


def measure(name: str, megabits: int, options: argparse.Namespace) -> list[str]:
    """Prints one row, and returns the targets that it misses."""
    rate = f"{megabits}mbit"
    queue = str(int(megabits * 125 * options.queue)) + "KB" if options.queue else "default"
    link = ("--rate", rate, "--rtt", options.rtt, "--loss", options.loss, "--queue", queue)
    with scratch() as folder, Lab(*link) as lab, lab.left.entered():
        HOSTS[options.host].apply(lab)
        with SplitGroup(Path(folder), lab, ()) as group:
            group.leader()
            run("transfer-leader", 1, server=group)
            run("put", "first", "1", server=group)
            load = LOADS[name](Site(Path(folder), lab, group, megabits * 62_500 * options.seconds))
            with SmallWrites(group.address) as idle:
                time.sleep(1)
            next(load)
            with SmallWrites(group.address) as busy:
                start = time.monotonic()
                next(load)
                seconds = time.monotonic() - start
            next(load, None)
            require(group.leader().number == 1, f"the leader changed beside {name}")
    usual, median, late = idle.percentile(0.5), busy.percentile(0.5), busy.percentile(0.99)
    row = f"{name} at {megabits} Mbit/s"
    print(f"{row:22} {seconds:5.1f} s; puts: idle {usual:.2f} s, median {median:.2f} s, p99 {late:.2f} s", flush=True)
    missed = [f"{row} adds {late - usual:.2f} s"] if late - usual > LIMIT else []
    if name == "push" and options.seconds < SHARE * seconds:
        missed.append(f"{row} uses {options.seconds / seconds:.0%} of the link")
    return missed


def law() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("loads", nargs="*", metavar="LOAD", default=list(LOADS), help=", ".join(LOADS))
    parser.add_argument("--rates", type=int, nargs="+", default=[10, 100], help="Mbit/s")
    parser.add_argument("--rtt", default="80ms")
    parser.add_argument("--loss", default="0%")
    parser.add_argument("--queue", type=float, help="seconds that the link can queue (default: a round trip)")
    parser.add_argument("--host", choices=HOSTS, default="package")
    parser.add_argument("--seconds", type=int, default=12, help="how long the link needs for a push")
    options = parser.parse_args()
    require(set(options.loads) <= set(LOADS), f"the loads are {', '.join(LOADS)}")
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    missed = [each for rate in options.rates for name in options.loads for each in measure(name, rate, options)]
    require(not missed, "; ".join(missed))


if __name__ == "__main__":
    main(law)
