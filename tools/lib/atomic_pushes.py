"""Helpers for the tests of atomic pushes and mirrors."""

import contextlib
import json
import random
import shutil
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import snapshots
from background_command import SMALL_MESSAGES, BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from replica_group import Group
from streamdiff_tools import Server, require, run, run_json, status, wait_until
from tcp_proxy import Proxy

FILE_BYTES = 50_000


def release(name: str, count: int = 40, prefix: str = "file") -> dict[str, bytes]:
    """Incompressible files, which depend on `name`."""
    numbers = random.Random(name)
    return {f"{prefix}-{number:03}": numbers.randbytes(FILE_BYTES) for number in range(count)}


def tree(path: Path, files: Mapping[str, bytes]) -> Path:
    shutil.rmtree(path, ignore_errors=True)
    return write_tree(path, files)


def pulled(server: Server | Group, work: Path, *flags: str) -> dict[str, bytes]:
    run("pull", work / "pulled", "--delete-anyway", *flags, server=server)
    return read_tree(work / "pulled")


def data_format(server: Server) -> int:
    """The format of the data directory, which rises with the feature level."""
    return int((server.data_dir / "format").read_text().split()[-1])


def history(server: Server | Group) -> list[dict[str, Any]]:
    """The versions of the default keyspace, oldest first."""
    return sorted(run_json("version", "log", server=server)["versions"], key=lambda each: each["version"])


@contextlib.contextmanager
def stalled_push(
    server: Server, source: Path, *flags: str, limit: int = 1_500_000, others: Sequence[str] = ()
) -> Iterator[tuple[BackgroundCommand, Hold]]:
    """A push that has sent `limit` bytes, of which the server has applied some. The end of the block kills it.

    `others` lists further servers for the client.
    """

    def applied() -> int:
        return int(status(server)["counters"]["operations_applied"])

    before = applied()
    hold = Hold(limit)
    with Proxy(server.address, hold) as proxy, hold.failover(proxy, others) as servers:
        arguments = ["push", source, "--json", *SMALL_MESSAGES, "--server", servers, *flags]
        with BackgroundCommand(source.parent, *arguments) as push:
            hold.wait()
            wait_until(lambda: applied() > before, 60, "the first operations of the push", pause=0.05)
            yield push, hold


def abandon_push(server: Server, source: Path, *flags: str, limit: int = 1_500_000) -> None:
    with stalled_push(server, source, *flags, limit=limit):
        pass


def result_of(push: BackgroundCommand) -> Any:
    require(push.process.wait(120) == 0, f"the push failed: {push.stderr.read_text()}")
    return push.lines()[0]


def observed_roots(server: Server | Group, work: Path) -> set[str]:
    """The roots that a pull, a snapshot and an export show."""
    roots = {run_json("pull", work / "observed", "--delete-anyway", server=server)["root"]}
    roots.add(snapshots.roots(run_json("snapshot", "create", server=server))["default"])
    (work / "observed.export").unlink(missing_ok=True)
    roots.add(snapshots.roots(run_json("snapshot", "export", work / "observed.export", server=server))["default"])
    return roots


def watched_states(watch: BackgroundCommand) -> list[dict[str, str]]:
    """The content of a plain keyspace at each progress line of a watch that began before the first push."""
    content: dict[str, str] = {}
    states = []
    for event in watch.lines():
        if event.get("progress"):
            states.append(dict(content))
        elif event.get("deleted"):
            content.pop(event["key"], None)
        else:
            content[event["key"]] = event["value"]
    return states


def entries(name: str, count: int = 40) -> dict[str, str]:
    """A release as NDJSON entries, with one key that only this release has."""
    return {key: value.hex() for key, value in release(name, count).items()} | {name: json.dumps(name)}
