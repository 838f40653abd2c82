"""Pairs of an old and a new directory for the benches of updates. A pair may be made in the directory `work`."""

import contextlib
import os
import random
import re
import shutil
import sqlite3
import subprocess
import sys
import zipfile
from pathlib import Path

from streamdiff_tools import cache_directory, require, scratch, trees

Versions = tuple[Path, Path]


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


def fresh_copy(old: Path, copy: Path) -> Path:
    """Neither program should pay for writing the copy back."""
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(old, copy)
    os.sync()
    return copy
