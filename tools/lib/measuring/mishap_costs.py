"""The bytes of one sparse update of generated weights after each small mishap, and without one."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from large_updates import weights
from local_files import write_tree
from memory import MIB, Sampler
from mishaps import Link, Transfer
from streamdiff_tools import BINARY, Server, require, run

WEIGHTS_BYTES = 100_000_000
# Over 2^20 pieces of the usual size.
LONG_BYTES = 10_500_000_000
READ_ONLY = {"TMPDIR": "/proc"}


class Update:
    """A server with the old checkpoint as its newest version, and a destination that has pulled it."""

    def __init__(self, work: Path, versions: tuple[Path, Path], server: Server, name: str) -> None:
        self.old, self.new = versions
        self.server = server
        self.link = Link(work, server.address)
        self.flags = ("--keyspace", name)
        self.dest = work / "dest"
        shutil.rmtree(self.dest, ignore_errors=True)

    def begin(self, source: Path | None = None, *flags: object) -> None:
        run("push", source or self.old, "--atomic", *flags, *self.flags, server=self.server)

    def pull(self, *flags: str) -> tuple[object, ...]:
        """Pulls the old version and publishes the new one. Returns the next pull's arguments."""
        self.begin()
        command = ("pull", self.dest, *flags, *self.flags)
        run(*command, server=self.server)
        run("push", self.new, *self.flags, server=self.server)
        return command

    def push(self, *flags: object, source: Path | None = None) -> Transfer:
        return self.link.run("push", source or self.new, *flags, *self.flags)


def edited(update: Update) -> list[Transfer]:
    command = update.pull("--exclude=optimizer.pt")
    write_tree(update.dest, {"config.json": b"edited"})
    return [update.link.run(*command, "--delete")]


def killed(update: Update) -> list[Transfer]:
    command = update.pull("--exclude=optimizer.pt")
    return [update.link.kill_while_writing(WEIGHTS_BYTES // 20, *command), update.link.run(*command)]


def read_only(update: Update) -> list[Transfer]:
    command = update.pull()
    update.link.environment = dict(READ_ONLY)
    return [update.link.run(*command)]


def loaded(update: Update) -> list[Transfer]:
    command = update.pull("--exclude=optimizer.pt")
    spin = [sys.executable, "-c", "while True: pass"]
    loops = [subprocess.Popen(spin) for _ in range(8 * (os.cpu_count() or 1))]
    try:
        return [update.link.run(*command)]
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


def with_base(update: Update, extra: bool) -> list[Transfer]:
    update.begin()
    base = shutil.copytree(update.old, update.dest, copy_function=os.link)
    write_tree(base, {"notes": b"one more file"} if extra else {})
    return [update.push("--base", base)]


def without_base(update: Update) -> list[Transfer]:
    update.begin()
    return [update.push()]


def overwritten(update: Update) -> list[Transfer]:
    update.begin(shutil.copytree(update.old, update.dest), "--keep-base")
    shutil.copytree(update.new, update.dest, dirs_exist_ok=True)
    return [update.push("--keep-base", source=update.dest)]


MISHAPS: dict[str, Callable[[Update], list[Transfer]]] = {
    "none: pull": lambda update: [update.link.run(*update.pull())],
    "`pull --exclude optimizer.pt`": lambda update: [update.link.run(*update.pull("--exclude=optimizer.pt"))],
    "`pull --path weights.bin`": lambda update: [update.link.run(*update.pull("--path=weights.bin"))],
    "`config.json` was edited in DEST": edited,
    "the connection breaks once": lambda update: [update.link.cut(50_000, *update.pull())],
    "the pull is killed while it writes; both pulls": killed,
    "the client's `TMPDIR` is read-only": read_only,
    "eight busy loops for each core": loaded,
    "none: `push --base`; the server's `TMPDIR` is read-only": lambda update: with_base(update, extra=False),
    "`--base` has one more file": lambda update: with_base(update, extra=True),
    "no `--base`": without_base,
    "the checkpoint is overwritten, with `--keep-base`": overwritten,
}


def measure_mishaps(work: Path, scale: float) -> Iterator[tuple[str, int]]:
    """Yields each mishap with the bytes of its update, in both directions."""
    os.environ["STREAMDIFF_CACHE_DIR"] = str(work / "cache")
    versions = weights(work, scale, WEIGHTS_BYTES)
    for step, directory in enumerate(versions):
        write_tree(directory, {"config.json": b'{"step": %d}' % step, "optimizer.pt": os.urandom(10_000)})
    with Server(work / "state", environment=READ_ONLY) as server:
        for number, (name, measure) in enumerate(MISHAPS.items()):
            update = Update(work, versions, server, f"model-{number}")
            yield name, sum(each.carried for each in measure(update))
            run("drop", f"model-{number}", "--yes", server=server)


def measure_long_file(work: Path, scale: float) -> Iterator[tuple[str, int, list[int]]]:
    """Yields each hop of a step at the end of a very long file, with its bytes and the peak MiB of both ends."""
    tails = weights(work, scale, WEIGHTS_BYTES)
    source, dest = work / "source", work / "dest"
    source.mkdir()
    with (source / "weights.bin").open("wb") as file:
        for _ in range(int(LONG_BYTES * scale) // MIB):
            file.write(os.urandom(MIB))
        start = file.tell()
        file.write((tails[0] / "weights.bin").read_bytes())

    def hop(name: str, server: Server, *arguments: object) -> tuple[str, int, list[int]]:
        with contextlib.ExitStack() as stack:
            line = [str(each) for each in (BINARY, *arguments, "--json", "--server", server.address)]
            process = stack.enter_context(subprocess.Popen(line, stdout=subprocess.PIPE))
            samplers = [stack.enter_context(Sampler(pid)) for pid in (process.pid, server.pid)]
            output = process.communicate()[0]
        require(process.returncode == 0, f"{line}: exit {process.returncode}")
        summary = json.loads(output)
        roots.add(summary["root"])
        return name, summary["bytes_sent"] + summary["bytes_received"], [each.peak // MIB for each in samplers]

    roots: set[str] = set()
    with Server(work / "state") as server:
        run("push", source, "--atomic", server=server, timeout=3600)
        subprocess.run(["cp", "-r", "--reflink=auto", source, dest], check=True)
        with (source / "weights.bin").open("r+b") as changed:
            changed.seek(start)
            changed.write((tails[1] / "weights.bin").read_bytes())
        yield hop("`push --base`", server, "push", source, "--base", dest)
        shutil.rmtree(source)
        yield hop("pull", server, "pull", dest, "--delete")
        require(len(roots) == 1, f"the hops ended at different roots: {roots}")
        yield hop("pull of the older version, which the server encodes", server, "pull", dest, "--at=v1")
