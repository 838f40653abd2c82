"""Helpers for the tests of snapshots and backups."""

import itertools
import json
import random
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from load import Load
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


def writing(server: Server | Group) -> Load:
    """Puts new keys for the duration of a `with` block. A put that fails raises at its end."""
    numbers = itertools.count(1)

    def put() -> None:
        number = next(numbers)
        run("put", f"load/{number}", number, server=server)

    return Load(put, pause=0.05)
