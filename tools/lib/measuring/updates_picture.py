"""Draws the time and the bytes of updates as groups of bars."""

import importlib
from pathlib import Path
from typing import Any, NamedTuple

PROGRAMS = {"publish from a laptop": "#1f6fb2", "publish from a fresh checkout": "#7db4e0", "rsync -az": "#b4b9bf"}
BAR_HEIGHT = 0.27
NOTE = (
    "A laptop updates its source in place and keeps its cache; a fresh checkout has an empty cache.\n"
    "rsync copies to a daemon, and from there into a new tree. Each group has its own scale; shorter is better."
)


class Update(NamedTuple):
    title: str
    # Both in the order of PROGRAMS.
    seconds: list[float]
    megabytes: list[float]


def number(value: float) -> str:
    return f"{value:.{0 if value >= 100 else 1 if value >= 10 else 2 if value >= 0.01 else 3}f}"


def draw(axis: Any, title: str, groups: list[list[float]], unit: str) -> None:
    """The updates differ a hundredfold, so the longest bar of each group has length 1."""
    for side, (program, colour) in enumerate(PROGRAMS.items()):
        positions = [index + (side - 1) * BAR_HEIGHT for index in range(len(groups))]
        widths = [group[side] / max(group) for group in groups]
        bars = axis.barh(positions, widths, BAR_HEIGHT, color=colour, label=program)
        axis.bar_label(bars, [f"{number(group[side])} {unit}" for group in groups], padding=3, fontsize=8)
    axis.set_title(title, loc="left", fontsize=11)
    axis.set_xlim(0, 1.2)
    axis.set_xticks([])
    axis.tick_params(left=False)
    axis.spines[["top", "right", "bottom"]].set_visible(False)


def save(updates: list[Update], caption: str, png: Path) -> None:
    # Only `tools/setup bench` installs Matplotlib, and tools/check must pass without it.
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=(9, 8.5), dpi=110, layout="constrained")
    times, sizes = figure.subplots(1, 2, sharey=True)
    draw(times, "Time from publish to the switch", [update.seconds for update in updates], "s")
    draw(sizes, "Bytes on the wire, both hops", [update.megabytes for update in updates], "MB")
    times.set_yticks(range(len(updates)), [update.title for update in updates], fontsize=9)
    times.set_ylim(len(updates) - 0.5, -0.5)
    figure.legend(*times.get_legend_handles_labels(), loc="outside upper left", ncols=len(PROGRAMS), frameon=False)
    figure.supxlabel(f"{caption}\n{NOTE}", fontsize=8, color="#555555")
    figure.savefig(png, metadata={"Software": None})
