"""What patterns add to the processor time of a deployment in which one file has changed."""

import ctypes
import pathlib
import resource
import statistics
import time
from collections.abc import Sequence
from typing import NamedTuple

from deploy_commands import deploying_once
from local_files import write_tree
from streamdiff_tools import Server, require, run

FILES = 20_000
ROUNDS = 4
GUIDE_FLAGS = ("--shared=db.sqlite3", "--shared=uploads/", "--disposable=__pycache__")
# The shapes of an ignore file's lines. Each stands with eight words.
SHAPES = "{} .{} {}/ /{} *.{} *.{}.js {}-*.log* *.{}[cod] **/{}/cache src/**/{} *{}* ![Kk]eep.{}"
WORDS = "build dist tmp coverage logs venv debug swp"


class Cost(NamedTuple):
    """Processor seconds."""

    client: float
    server: float
    further_machine: float  # of the server


def _processor_clock(pid: int) -> int:
    """/proc counts in ticks of 10 ms, which is about all that a further machine costs."""
    clock = ctypes.c_int()
    require(ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) == 0, f"process {pid} has ended")
    return clock.value


def _cost(work: pathlib.Path, server: Server, flags: Sequence[object]) -> Cost:
    clock = _processor_clock(server.pid)

    def pull(dest: str) -> tuple[float, float]:
        client, served = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), time.clock_gettime(clock)
        run(*deploying_once(work / dest, "--keep=1", *flags), server=server)
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - client, time.clock_gettime(clock) - served

    rounds = []
    # The first round warms the caches.
    for _ in range(1 + ROUNDS):
        with (work / "source/index.html").open("a") as page:
            page.write(".")
        run("push", work / "source", "--atomic", server=server)
        rounds.append((*pull("first"), pull("second")[1]))
    return Cost(*map(statistics.mean, zip(*rounds[1:], strict=True)))


def measure(work: pathlib.Path) -> str:
    write_tree(
        work / "source", {f"packages/m{n % 40}/src/components/p{n % 400}/file_{n}.js": b"%d" % n for n in range(FILES)}
    )
    patterns = [shape.format(word) for shape in SHAPES.split() for word in WORDS.split()]
    (work / "ignore").write_text("\n".join(patterns))
    with Server(work / "data") as server:
        costs = [_cost(work, server, flags) for flags in ((), ("--exclude-from", work / "ignore"), GUIDE_FLAGS)]
    for name, cost in zip(("no patterns", f"{len(patterns)} patterns", "the guide's flags"), costs, strict=True):
        print(f"{name}: client {cost.client:.2f} s, server {cost.server:.3f} s, then {cost.further_machine:.3f} s")
    plain, ignoring, guided = costs
    ratio = (ignoring.client + ignoring.server) / (plain.client + plain.server)
    told = f"{len(patterns)} patterns take {ratio:.2f} times as long; a further machine {guided.further_machine:.3f} s"
    require(ratio <= 2 and guided.further_machine <= 0.02, f"{told}; wanted 2 times and 0.02 s")
    return told
