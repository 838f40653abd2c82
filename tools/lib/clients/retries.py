"""Repeats a command that a group may refuse for a while."""

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from streamdiff_tools import BINARY, TimedOut, run, wait_until


def eventually(
    *command: object,
    server: Any = None,
    codes: tuple[int, ...] = (0,),
    until: Callable[[subprocess.CompletedProcess[str]], object] | None = None,
    seconds: float = 90,
    binary: Path = BINARY,
) -> subprocess.CompletedProcess[str]:
    """Returns the first run that exits with one of `codes` and satisfies `until`. Assert on that very run.

    Use it where a refusal is expected: during an election or a repair, or before members know each other's release.
    """
    last = None

    def is_accepted() -> bool:
        nonlocal last
        last = run(*command, server=server, codes=None, binary=binary)
        return last.returncode in codes and bool(until is None or until(last))

    try:
        wait_until(is_accepted, seconds, " ".join(map(str, command)))
    except TimedOut as timeout:
        raise TimedOut(f"{timeout}; the last run: {last}") from None
    assert last is not None
    return last
