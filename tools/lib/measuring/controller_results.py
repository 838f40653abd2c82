"""The results of `tools/bench controller`: their file, their medians and their table."""

import os
import statistics
from pathlib import Path
from typing import Any, NamedTuple, Self

from bulk_trial import Cost
from hardware import processor
from saved_results import save_results
from streamdiff_tools import ROOT
from tables import header, row

RESULTS = ROOT / ".build/controller.json"
# Every other contender is a fixed setting: a zstd level, or NO_CODEC.
DEFAULT, RSYNC, TAR, FORMER = NAMED = ("default", "rsync", "tar", "former")
NO_CODEC = "none"
USUAL_LEVEL = "3"


class RowResult(NamedTuple):
    path: str
    data: str
    # In Mbit/s.
    link: str
    # The repeats of each contender.
    costs: dict[str, list[Cost]]

    def median(self, contender: str | None) -> Cost | None:
        if contender not in self.costs:
            return None
        seconds, sizes = zip(*self.costs[contender], strict=True)
        return Cost(statistics.median(seconds), round(statistics.median(sizes)))

    @property
    def best_level(self) -> str | None:
        """The quickest of the fixed settings that were measured."""
        levels = [each for each in self.costs if each not in NAMED]
        return min(levels, key=lambda level: statistics.median(run.seconds for run in self.costs[level]), default=None)


class Results(NamedTuple):
    processor: str
    cores: int
    repeats: int
    former_release: str
    rows: list[RowResult]

    @classmethod
    def on_this_host(cls, repeats: int, former_release: str) -> Self:
        return cls(processor()[0], len(os.sched_getaffinity(0)), repeats, former_release, [])

    @classmethod
    def from_json(cls, saved: dict[str, Any]) -> Self:
        rows = []
        for each in saved["rows"]:
            costs = {contender: [Cost(*run) for run in runs] for contender, runs in each["costs"].items()}
            rows.append(RowResult(each["path"], each["data"], each["link"], costs))
        return cls(saved["processor"], saved["cores"], saved["repeats"], saved["former_release"], rows)

    def save(self, file: Path) -> None:
        save_results(file, self._asdict() | {"rows": [each._asdict() for each in self.rows]})

    @property
    def conditions(self) -> str:
        runs = "Single runs" if self.repeats == 1 else f"Medians of {self.repeats} runs"
        return f"{runs} on {self.cores} cores ({self.processor})."


def level_title(level: str) -> str:
    return "no codec" if level == NO_CODEC else f"level {level}"


def cell(cost: Cost | None, default: Cost | None = None) -> str:
    if cost is None:
        return ""
    figures = f"{cost.seconds:.2f} s, {cost.link_bytes / 1e6:.1f} MB"
    return f"**{default.seconds / cost.seconds:.2f}** ({figures})" if default else figures


def show(results: Results) -> None:
    titles = {
        USUAL_LEVEL: level_title(USUAL_LEVEL),
        RSYNC: "rsync",
        TAR: "`tar`, `zstd --adapt`",
        FORMER: f"release {results.former_release}",
    }
    others = [name for name in titles if any(name in result.costs for result in results.rows)]
    print(f"\n{results.conditions} In bold is the default's time over that of the column; above 1, the default loses.")
    print("The MB are those on the link, in both directions and with packet headers.")
    header("path", "data", "Mbit/s", "default", "best fixed level", *(titles[name] for name in others))
    for result in results.rows:
        default, level = result.median(DEFAULT), result.best_level
        best = f"{cell(result.median(level), default)}, {level_title(level)}" if level else ""
        cells = [cell(result.median(name), default) for name in others]
        row(result.path, result.data, result.link, cell(default), best, *cells)
