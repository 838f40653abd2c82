"""tools/bench patches: the processor time and memory that patches cost, beside release 0.2.0, which has none.

All runs are on loopback, with default flags. Each measurement fails unless patches were used where it expects them.
"""

import argparse
import contextlib
import ctypes
import json
import os
import random
import resource
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from member_patches import FORCED, counters
from memory import MIB, Sampler, noise
from replica_group import Group
from streamdiff_tools import BINARY, Server, main, require, run, scratch, status, wait_until
from unary import checked_rate, field, framed
from update_data import Versions, fresh_copy, json_tree, libraries, source_tree
from versions import RELEASES, V0_2, binary_of

TREES = {"json": json_tree, "source": source_tree, "libraries": libraries}
PULLS = 20
PULLS_TARGET = 3.0
LOSS_TARGET = 1.05
PUTS = 50_000


class Cost(NamedTuple):
    seconds: float
    client: float
    server: float


def processor_time(server: Server) -> float:
    """The server's processor seconds. The clock ticks of /proc are too coarse for one patched pull."""
    clock = ctypes.c_int()
    require(ctypes.CDLL(None).clock_getcpuclockid(server.pid, ctypes.byref(clock)) == 0, "the server has ended")
    return time.clock_gettime(clock.value)


def encoder_time(server: Server) -> float:
    """The processor seconds of the threads that encode patches. Except in older releases, each ends with its patch."""
    threads = Path(f"/proc/{server.pid}/task").iterdir()
    others = [each for each in threads if (each / "comm").read_text() not in ("sd-patches\n", "sd-encoder\n")]
    return processor_time(server) - sum(int((each / "schedstat").read_text().split()[0]) for each in others) / 1e9


def wait_until_idle(server: Server) -> None:
    """Waits for the flushes and compactions that follow a push."""

    def is_idle() -> bool:
        before = processor_time(server)
        time.sleep(0.3)
        return processor_time(server) - before < 0.005

    wait_until(is_idle, 120, "the server to become idle")


def measure(server: Server, action: Callable[[], Any]) -> tuple[Cost, Any]:
    def clocks() -> tuple[float, float, float]:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.monotonic(), children.ru_utime + children.ru_stime, processor_time(server)

    before = clocks()
    result = action()
    return Cost(*(end - start for start, end in zip(before, clocks(), strict=True))), result


def median(costs: Sequence[Cost]) -> Cost:
    return Cost(*map(statistics.median, zip(*costs, strict=True)))


def alternating(runs: Sequence[Callable[[], Cost]], repeats: int) -> list[Cost]:
    """Returns the median cost of each run. Every second repetition reverses their order."""
    costs: list[list[Cost]] = [[] for _ in runs]
    for repeat in range(repeats):
        for index in sorted(range(len(runs)), reverse=repeat % 2 == 1):
            costs[index].append(runs[index]())
    return [median(each) for each in costs]


class Build:
    """A server and the client of the same build."""

    def __init__(self, server: Server, work: Path) -> None:
        self.server, self.work = server, work
        self.has_patches = server.binary == BINARY
        self.root = None

    def command(self, *arguments: object) -> tuple[Cost, Any]:
        cost, done = measure(
            self.server, lambda: run(*arguments, "--json", server=self.server, binary=self.server.binary)
        )
        return cost, json.loads(done.stdout)

    def encoded(self) -> int:
        return int(status(self.server)["counters"]["patches_encoded"])

    def update(self, versions: Versions) -> tuple[Cost, float]:
        """Pushes both versions to a new keyspace. Returns the costs of the second push and of its encoding."""
        if self.root:
            run("drop", "default", "--yes", server=self.server, binary=self.server.binary)
        # Without a cache, the second push does not find this directory as its base.
        with mock.patch.dict(os.environ, STREAMDIFF_CACHE_DIR=""):
            self.command("push", versions[0])
        wait_until_idle(self.server)
        encoded, before = self.encoded() if self.has_patches else 0, encoder_time(self.server)
        cost, summary = self.command("push", versions[1], "--delete-anyway")
        self.root = summary["root"]
        if self.has_patches:
            wait_until(lambda: self.encoded() > encoded, 60, "the patch of the push", pause=0.2)
        wait_until_idle(self.server)
        return cost, encoder_time(self.server) - before

    def pull(self, old: Path, *flags: str) -> Cost:
        """Pulls into a copy of `old` that has no scan cache."""
        cost, summary = self.command("pull", fresh_copy(old, self.work / "copy"), "--delete-anyway", *flags)
        require(summary["root"] == self.root, f"the pull has another root than the push: {summary}")
        require(summary.get("patches", 0) == (self.has_patches and not flags), f"unexpected patches: {summary}")
        return cost

    def puts(self) -> Cost:
        body = self.work / "put"
        body.write_bytes(framed(field(2, b"user/000000001") + field(3, b"v" * 100)))
        cost, rate = measure(self.server, lambda: checked_rate(self.server, "Put", body, PUTS))
        return cost._replace(seconds=PUTS / rate)


@contextlib.contextmanager
def builds(release: Path) -> Iterator[tuple[Build, Build]]:
    with scratch() as directory:
        work = Path(directory)
        with Server(work / "own") as own, Server(work / "former", binary=release) as former:
            yield Build(own, work), Build(former, work)


def report_loss(name: str, own: Cost, former: Cost) -> list[str]:
    """Prints the time and the server's processor time of both builds, and returns the targets that they miss."""
    pairs = {"time": (own.seconds, former.seconds), "server CPU": (own.server, former.server)}
    for what, (new, old) in pairs.items():
        print(f"{name}, {what}: {new:.3f} s against {old:.3f} s, ratio {new / old:.2f} (at most {LOSS_TARGET})")
    return [f"{name}, {what}" for what, (new, old) in pairs.items() if new / old > LOSS_TARGET]


def measure_tree(name: str, own: Build, former: Build, repeats: int) -> list[str]:
    versions = TREES[name](own.work)
    encodings = []

    def own_push() -> Cost:
        cost, encoding = own.update(versions)
        encodings.append(encoding)
        return cost

    missed = report_loss(f"{name} push", *alternating([own_push, lambda: former.update(versions)[0]], repeats))
    old = versions[0]
    pulls = {
        "patched": lambda: own.pull(old),
        "with --delta never": lambda: own.pull(old, "--delta", "never"),
        "from the release": lambda: former.pull(old),
    }
    costs = alternating(list(pulls.values()), repeats)
    for what, cost in zip(pulls, costs, strict=True):
        print(f"{name} pull {what}: {cost.seconds:.3f} s; CPU: client {cost.client:.3f} s, server {cost.server:.3f} s")
    encoding, serving = statistics.median(encodings), sum(own.pull(old).server for _ in range(PULLS))
    require(encoding > 0, "the encoder's thread was not found")
    ratio = (encoding + serving) / costs[-1].server
    print(
        f"{name} server CPU: encoding {encoding:.3f} s and {PULLS} pulls {serving:.3f} s, "
        f"{ratio:.2f} times one pull from the release (at most {PULLS_TARGET})",
        flush=True,
    )
    return missed + [f"{name}, {PULLS} pulls"] * (ratio > PULLS_TARGET)


def with_peaks(group: Group, *arguments: object) -> Any:
    """Runs a command, and prints the peaks of anonymous memory until all members have encoded a patch."""
    leader = group.leader()
    members = sorted(group.replicas, key=lambda member: member is not leader)
    command = [str(BINARY), *map(str, arguments), "--json", "--server", leader.address]
    with contextlib.ExitStack() as stack:
        samplers = [stack.enter_context(Sampler(member.pid)) for member in members]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as process, Sampler(process.pid) as client:
            output = process.communicate()[0]
        require(process.returncode == 0, f"{command}: exit {process.returncode}")
        wait_until(
            lambda: all(status(member)["counters"]["patches_encoded"] for member in members), 600, "patches", pause=1
        )
    first, *followers = (sampler.peak // MIB for sampler in samplers)
    print(f"{arguments[0]}, peaks in MiB: client {client.peak // MIB}, leader {first}, followers {followers}")
    return json.loads(output)


def measure_memory(work: Path, mebibytes: int, edits: int) -> None:
    source, copy = work / "source", work / "copy"
    source.mkdir()
    with open(source / "image", "wb") as image:
        for number in range(mebibytes):
            image.write(noise(number, MIB))
    shutil.copytree(source, copy)
    with Group(work, arguments=FORCED, election=None) as group:
        run("push", source, server=group.leader(), timeout=3600)
        group.agreed(600)
        numbers = random.Random(1)
        with open(source / "image", "r+b") as image:
            for _ in range(edits):
                os.pwrite(image.fileno(), numbers.randbytes(16), numbers.randrange(mebibytes * MIB - 16))
        print(f"{edits} edits in a file of {mebibytes} MiB", flush=True)
        pushed = with_peaks(group, "push", source)
        leader = group.leader()
        received = [counters(member, "received").patches for member in group.replicas if member is not leader]
        require(all(received), f"a follower decoded no patch: {received}")
        shutil.rmtree(source)
        pulled = with_peaks(group, "pull", copy)
        require(pulled["patches"] == 1 and pulled["root"] == pushed["root"], f"the pull was not patched: {pulled}")


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench patches", description=__doc__)
    parser.add_argument("--trees", nargs="*", choices=list(TREES), default=["json", "source"])
    parser.add_argument("--repeats", type=int, default=5, help="alternating runs, of which the median counts")
    parser.add_argument("--memory", action="store_true", help="measure only peak memory, in a group of three")
    parser.add_argument("--mebibytes", type=int, default=4096, help="the file of --memory; needs 6 times the space")
    options = parser.parse_args()
    if options.memory:
        with scratch() as work:
            return measure_memory(Path(work), options.mebibytes, edits=10 * options.mebibytes)
    release = binary_of(RELEASES[V0_2])
    with builds(release) as (own, former):
        missed = report_loss(f"{PUTS} puts", *alternating([own.puts, former.puts], options.repeats))
    for name in options.trees:
        with builds(release) as (own, former):
            missed += measure_tree(name, own, former, options.repeats)
    require(not missed, f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main(bench)
