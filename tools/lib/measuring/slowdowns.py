"""Compares this build with the former release, which a bench runs in turns with it."""

import argparse
from collections.abc import Iterable
from pathlib import Path
from typing import TypeVar

from streamdiff_tools import BINARY
from tables import header, row
from versions import FORMER_RELEASE, former_binary

Run = TypeVar("Run")

# A row may take so many times as long as with the former release.
MAX_SLOWDOWN = 1.1


def add_former_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--no-former",
        action="store_true",
        help=f"leave out release {FORMER_RELEASE}; otherwise a row fails if it takes over {MAX_SLOWDOWN} times as long",
    )


def builds(options: argparse.Namespace) -> list[Path]:
    """This build, followed by the former release unless the options leave it out."""
    return [BINARY] if options.no_former else [BINARY, former_binary()]


def in_turns(runs: Iterable[Run], repeat: int) -> list[Run]:
    """Reverses every other repeat, so that no run always comes first."""
    return list(runs)[:: -1 if repeat % 2 else 1]


class Slowdowns:
    """The time of each row with this build and with the former release."""

    def __init__(self, unit: str = "seconds") -> None:
        self.unit = unit
        self.times: list[tuple[str, float, float]] = []

    def add(self, name: str, now: float, before: float) -> None:
        self.times.append((name, now, before))

    def show(self) -> None:
        if self.times:
            header(self.unit, "this build", FORMER_RELEASE, f"ratio, at most {MAX_SLOWDOWN}")
        for name, now, before in self.times:
            row(name, f"{now:,.2f}", f"{before:,.2f}", f"{now / before:.2f}")

    @property
    def missed(self) -> list[str]:
        return [
            f"{name} takes {now / before:.2f} times as long as with {FORMER_RELEASE}"
            for name, now, before in self.times
            if now / before > MAX_SLOWDOWN
        ]
