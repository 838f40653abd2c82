"""What atomic pushes and retained versions cost, on a single server. Each figure is the median of alternating runs.

tools/bench versions [--files 10000 100000] [--rounds 7] [--puts 100000] [--former BINARY]
"""

import argparse
import contextlib
import functools
import pathlib
import random
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))

from local_files import wait_until_cacheable
from snapshot import judge
from streamdiff_tools import BINARY, Server, require, run, run_json, scratch
from unary import checked_rate, field, framed

FILE_BYTES = 1000
FEW = 10


class Tree:
    """A directory of small incompressible files."""

    def __init__(self, root: pathlib.Path, count: int) -> None:
        self.root = root
        self.random = random.Random(count)
        self.paths = [root / f"{number // 100:04d}" / f"{number}.bin" for number in range(count)]
        for path in self.paths[::100]:
            path.parent.mkdir(parents=True)
        self.rewrite(count)

    def rewrite(self, count: int) -> None:
        for path in self.random.sample(self.paths, count):
            path.write_bytes(self.random.randbytes(FILE_BYTES))
        wait_until_cacheable()


def timed(*command: object, server: Server) -> tuple[float, Any]:
    started = time.perf_counter()
    result = run_json(*command, server=server)
    return time.perf_counter() - started, result


def alternate(rounds: int, actions: Sequence[Callable[[], Sequence[float]]]) -> list[list[float]]:
    """The medians of each action's figures. The order is reversed in every other round."""
    samples: list[list[Sequence[float]]] = [[] for _ in actions]
    for number in range(rounds):
        for action, taken in list(zip(actions, samples, strict=True))[:: -1 if number % 2 else 1]:
            taken.append(action())
    return [[statistics.median(column) for column in zip(*taken, strict=True)] for taken in samples]


def changed_push(work: pathlib.Path, files: int, rounds: int) -> list[bool]:
    """Each push replaces a tenth of the files."""

    def push(tree: Tree, server: Server, flags: list[str]) -> list[float]:
        tree.rewrite(files // 10)
        seconds, result = timed("push", tree.root, *flags, server=server)
        require(result["entries_changed"] == files // 10, f"the push changed {result['entries_changed']} files")
        return [seconds]

    with Server(work / "ordinary") as ordinary, Server(work / "atomic") as atomic:
        pushes = []
        for server, flags in ((ordinary, []), (atomic, ["--atomic"])):
            tree = Tree(work / f"{server.data_dir.name}-source", files)
            run("push", tree.root, *flags, server=server)
            pushes.append(functools.partial(push, tree, server, flags))
        [plain], [versioned] = alternate(rounds, pushes)
        history = run_json("version", "log", server=atomic)
        disk = [run_json("compact", server=each)["replicas"][0]["bytes_after"] for each in (ordinary, atomic)]
    replaced = (len(history["versions"]) - 1) * (files // 10) * FILE_BYTES
    return [
        judge(f"changed push, atomic {versioned:.3f} s / ordinary {plain:.3f} s", versioned / plain, 1.25),
        judge("retained bytes / replaced file bytes", history["retained_bytes"] / replaced, 1.5),
        judge("added disk bytes after compaction / replaced file bytes", (disk[1] - disk[0]) / replaced, 1.5),
    ]


def few_changes(work: pathlib.Path, sizes: list[int], rounds: int) -> list[bool]:
    """A push stats every file, whatever changed, so publishing is timed as the push minus an unchanged push."""

    def cycle(tree: Tree, server: Server) -> list[float]:
        run("push", tree.root, server=server)  # undoes the last revert
        unchanged, before = timed("push", tree.root, server=server)
        previous = f"v{run_json('version', 'log', server=server)['head']}"
        tree.rewrite(FEW)
        push, _ = timed("push", tree.root, server=server)
        diff, found = timed("version", "diff", previous, server=server)
        revert, restored = timed("version", "revert", previous, server=server)
        require(found["changed"] == FEW and restored["root"] == before["root"], "the diff or the revert is wrong")
        return [push, push - unchanged, diff, revert]

    with contextlib.ExitStack() as stack:
        cycles = []
        for files in sizes:
            server = stack.enter_context(Server(work / f"data-{files}"))
            tree = Tree(work / f"source-{files}", files)
            run("push", tree.root, "--atomic", server=server)
            cycles.append(functools.partial(cycle, tree, server))
        small, large = alternate(rounds, cycles)
    require(min(small[1], large[1]) > 0, "the scans vary more than publishing takes: raise --rounds")
    print(f"  the entire push of {FEW} files, with its scan: {large[0]:.3f} s and {small[0]:.3f} s", flush=True)
    return [
        judge(f"{name}, {big * 1000:.1f} ms in {sizes[1]} / {little * 1000:.1f} ms in {sizes[0]}", big / little, 2)
        for name, little, big in zip(("publish", "diff", "revert"), small[1:], large[1:], strict=True)
    ]


def other_puts(work: pathlib.Path, puts: int, rounds: int, former: pathlib.Path) -> list[bool]:
    body = work / "put"
    body.write_bytes(framed(field(2, b"key") + field(3, b"v" * 100)))
    tree = Tree(work / "site", 1000)

    def rate(server: Server) -> list[float]:
        return [checked_rate(server, "Put", body, puts)]

    with Server(work / "without", binary=former) as without, Server(work / "with") as versioned:
        for _ in range(3):
            tree.rewrite(100)
            run("push", tree.root, "--keyspace", "site", server=without)
            run("push", tree.root, "--keyspace", "site", "--atomic", server=versioned)
        [before], [after] = alternate(rounds, [functools.partial(rate, each) for each in (without, versioned)])
    name = f"% of puts lost, {after:.0f}/s beside a versioned keyspace and {before:.0f}/s without"
    return [judge(name, 100 * (1 - after / before), 3)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, nargs=2, default=[10_000, 100_000])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--puts", type=int, default=100_000)
    parser.add_argument("--former", type=pathlib.Path, default=BINARY, help="the server to compare puts with")
    options = parser.parse_args()
    with scratch() as directory:
        work = pathlib.Path(directory)
        results = changed_push(work, options.files[0], options.rounds)
        results += few_changes(work, options.files, options.rounds)
        results += other_puts(work, options.puts, 3 * options.rounds, options.former)
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
