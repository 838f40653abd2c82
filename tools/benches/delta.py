"""tools/bench delta: bytes and time of a changed push and pull, beside `rsync -az --checksum`.

Without --link, both programs use zstd level 3 on loopback, and the bytes are checked against their targets. With
--link, StreamDiff runs with default flags over 20 Mbit/s and 40 ms, and a push must take no longer than rsync's.
"""

import argparse
import contextlib
import json
import random
import re
import shutil
import sqlite3
import subprocess
import sys
import time
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "lib"))
from lab import Lab, command, served
from rsync import Rsync
from streamdiff_tools import BINARY, cache_directory, main, require, scratch, trees

LEVEL_3 = ("--delta", "always", "--policy", "fixed", "--codec", "zstd", "--level", "3")
LINK = ("--rate", "20mbit", "--rtt", "40ms")
UNLIMITED = ("--rate", "1000mbit", "--rtt", "2ms")

Versions = tuple[Path, Path]


class Cost(NamedTuple):
    size: int
    seconds: float


def wheel(name: str, version: str, pattern: str = "") -> Path:
    """Returns a cached directory with the files of a package whose names match `pattern`."""
    destination: Path = cache_directory() / f"{name}-{version}"
    if not destination.is_dir():
        with scratch(directory=cache_directory()) as work:
            platform = ["--only-binary=:all:", "--python-version=3.11", "--platform=manylinux2014_x86_64"]
            download = [sys.executable, "-m", "pip", "download", "-q", "--no-deps", "-d", work, *platform]
            subprocess.run([*download, f"{name}=={version}"], check=True)
            with zipfile.ZipFile(next(Path(work).glob("*.whl"))) as archive:
                archive.extractall(
                    Path(work, "tree"), [each for each in archive.namelist() if re.search(pattern, each)]
                )
            Path(work, "tree").rename(destination)
    return destination


def json_tree(_: Path) -> Versions:
    old, new, name = trees()
    require(name == "botocore", "botocore could not be downloaded")
    return old, new


def source_tree(_: Path) -> Versions:
    return wheel("django", "5.1"), wheel("django", "5.2")


def libraries(_: Path) -> Versions:
    return wheel("numpy", "2.1.3", r"\.so\b"), wheel("numpy", "2.2.0", r"\.so\b")


def database(work: Path) -> Versions:
    """A table of 200,000 rows, and a copy with 1 % of the rows updated."""
    numbers = random.Random(1)
    words = [numbers.randbytes(4).hex() for _ in range(5000)]
    rows = range(200_000)
    old, new = work / "old", work / "new"
    old.mkdir()
    with contextlib.closing(sqlite3.connect(old / "accounts.db")) as connection, connection:
        connection.execute("create table accounts (id integer primary key, balance real, note text)")
        connection.executemany(
            "insert into accounts values (?, ?, ?)",
            ((row, numbers.random(), " ".join(numbers.choices(words, k=16))) for row in rows),
        )
    shutil.copytree(old, new)
    with contextlib.closing(sqlite3.connect(new / "accounts.db")) as connection, connection:
        connection.executemany(
            "update accounts set balance = ? where id = ?",
            ((numbers.random(), row) for row in numbers.sample(rows, len(rows) // 100)),
        )
    return old, new


def renamed(work: Path) -> Versions:
    old, _ = json_tree(work)
    shutil.copytree(old, work / "new")
    (work / "new/botocore/data").rename(work / "new/botocore/models")
    return old, work / "new"


# The versions of each change, and its target as a ratio to rsync's bytes.
CHANGES: dict[str, tuple[Callable[[Path], Versions], float]] = {
    "json": (json_tree, 0.85),
    "source": (source_tree, 0.85),
    "libraries": (libraries, 1.0),
    "sqlite": (database, 0.3),
    "rename": (renamed, 0.05),
}


def timed(lab: Lab | None, *arguments: object) -> tuple[str, float]:
    start = time.monotonic()
    done = subprocess.run(command(lab, *arguments), capture_output=True, text=True)
    require(done.returncode == 0, f"{arguments}: exit {done.returncode}: {done.stderr}{done.stdout[:1000]}")
    return done.stdout, time.monotonic() - start


def ours(work: Path, old: Path, new: Path, lab: Lab | None, flags: tuple[str, ...]) -> list[Cost]:
    """Returns the costs of a push and of a pull from the old version to the new one."""
    with served(lab, work / "state") as (_, server):

        def transfer(*arguments: object) -> Cost:
            output, seconds = timed(lab, BINARY, *arguments, *server, "--json")
            summary = json.loads(output)
            return Cost(summary["bytes_sent"] + summary["bytes_received"], seconds)

        if lab:
            lab.set(*UNLIMITED)
        transfer("push", old)
        if lab:
            lab.set(*LINK)
        shutil.copytree(old, work / "pulled")
        costs = [transfer("push", new, *flags), transfer("pull", work / "pulled", *flags)]
    timed(None, "diff", "-r", new, work / "pulled")
    return costs


def theirs(work: Path, old: Path, new: Path, lab: Lab | None) -> list[Cost]:
    daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command) if lab else Rsync(work)
    remote = f"rsync://{daemon.address}:{daemon.port}/target/"

    def transfer(source: str, destination: str) -> Cost:
        output, seconds = timed(lab, "rsync", "-az", "--checksum", "--delete", "--stats", source, destination)
        totals = re.findall(r"Total bytes (?:sent|received): ([\d,]+)", output)
        return Cost(sum(int(each.replace(",", "")) for each in totals), seconds)

    try:
        for copy in (daemon.target, work / "fetched"):
            shutil.copytree(old, copy, dirs_exist_ok=True)
        return [transfer(f"{new}/", remote), transfer(remote, f"{work}/fetched/")]
    finally:
        daemon.stop()


def measure(name: str, lab: Lab | None) -> list[str]:
    """Prints the rows of one change, and returns those that miss their target."""
    versions, target = CHANGES[name]
    # In these two changes, over half of the content gets another name.
    flags = (() if lab else LEVEL_3) + (("--delete-anyway",) if name in ("rename", "libraries") else ())
    with scratch() as directory:
        work = Path(directory)
        old, new = versions(work)
        rows = zip(("push", "pull"), ours(work, old, new, lab, flags), theirs(work, old, new, lab), strict=True)
    missed = []
    for direction, own, peer in rows:
        ratio = own.size / peer.size
        print(
            f"| {name} | {direction} | {own.size:,} | {peer.size:,} | {ratio:.3f} | {target} "
            f"| {own.seconds:.2f} | {peer.seconds:.2f} |",
            flush=True,
        )
        is_slower = direction == "push" and own.seconds > peer.seconds
        if is_slower if lab else ratio > target:
            missed.append(f"{name} {direction}")
    return missed


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench delta", description=__doc__)
    parser.add_argument("--changes", nargs="+", choices=list(CHANGES), default=list(CHANGES))
    parser.add_argument("--link", action="store_true", help="measure time over an emulated link")
    options = parser.parse_args()
    print("| change | direction | bytes | rsync's bytes | ratio | target | seconds | rsync's seconds |")
    print("|---" * 8 + "|")
    with Lab(*LINK) if options.link else contextlib.nullcontext() as lab:
        missed = [row for name in options.changes for row in measure(name, lab)]
    require(not missed, f"targets missed: {', '.join(missed)}")


if __name__ == "__main__":
    main(bench)
