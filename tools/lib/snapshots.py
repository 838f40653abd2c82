"""Helpers for the tests of snapshots and backups."""

import contextlib
import json
import random
import threading
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from replica_group import Group
from streamdiff_tools import Server, run, run_json


def write_entries(path: Path, entries: Mapping[str, str]) -> Path:
    path.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in entries.items()))
    return path


def write_tree(path: Path, files: int, size: int) -> Path:
    """A directory of incompressible files, which depend on its name."""
    (path / "folder").mkdir(parents=True)
    source = random.Random(path.name)
    for number in range(files):
        (path / "folder" / str(number)).write_bytes(source.randbytes(size))
    return path


def roots(description: Mapping[str, Any]) -> dict[str, str]:
    """The roots in the JSON of a status, a snapshot or an export."""
    return {keyspace["name"]: keyspace["root"] for keyspace in description["keyspaces"]}


def create(server: Server | Group) -> int:
    return int(run_json("snapshot", "create", server=server)["index"])


def kept(server: Server, kind: str = "manual") -> list[int]:
    return [each["index"] for each in run_json("snapshot", "list", server=server)["snapshots"] if each["kind"] == kind]


@contextlib.contextmanager
def writing(server: Server | Group) -> Iterator[None]:
    """Puts new keys for the duration of the block. A put that fails raises at its end."""
    done = threading.Event()

    def write() -> None:
        number = 0
        while not done.is_set():
            number += 1
            run("put", f"load/{number}", number, server=server)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
        writer.result()
