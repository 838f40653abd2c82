"""Atomic pushes that stop half way, and the contents that they replace."""

import contextlib
import random
from collections.abc import Callable, Iterator
from pathlib import Path

from background_command import SMALL_MESSAGES, BackgroundCommand
from proxy_faults import Hold
from streamdiff_tools import Server, observe, require, run_json, wait_until
from tcp_proxy import Proxy


def edition(number: int, count: int = 70, size: int = 2000) -> dict[str, str]:
    """Each edition changes most values, adds a key and deletes one. Every other value fits in an undo record."""
    choice = random.Random(number)
    changed = {f"key-{each:03}": choice.randbytes(20 if each % 2 else size).hex() for each in range(count)}
    return {"constant": "value", f"a-{number}": "added"} | changed


def scanned(server: object, *flags: str) -> dict[str, str]:
    return {entry["key"]: entry["value"] for entry in run_json("scan", *flags, server=server)["entries"]}


@contextlib.contextmanager
def held_draft(server: Server, source: Path, *flags: str, budget: int = 50_000) -> Iterator[Callable[[], None]]:
    """An atomic push that has replaced some stored entries, and is killed at the end of the block.

    Calling the result lets it complete, unless the server has given it up after 30 s.
    """

    def applied() -> int:
        return int(observe(server)["counters"]["operations_applied"])

    before = applied()
    hold = Hold(budget)
    with Proxy(server.port, hold) as proxy:
        arguments = ["push", source, "--atomic", *SMALL_MESSAGES, *flags, "--server", proxy.address]
        with BackgroundCommand(source.parent, *arguments) as push:

            def complete() -> None:
                hold.resume()
                require(push.process.wait(90) == 0, f"the push failed: {push.stderr.read_text()}")

            push.wait_until(lambda: hold.is_holding, "the proxy to hold the push")
            wait_until(lambda: applied() >= before + 2, 60, "the first operations of the draft", pause=0.05)
            yield complete
