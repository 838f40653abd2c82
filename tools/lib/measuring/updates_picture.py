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


class Panel(NamedTuple):
    title: str
    unit: str
    # One group for each update, in the order of PROGRAMS.
    groups: list[list[float]]


def number(value: float) -> str:
    return f"{value:.{0 if value >= 100 else 1 if value >= 10 else 2 if value >= 0.01 else 3}f}"


def draw(axis: Any, panel: Panel) -> None:
    """The updates differ widely, so the longest bar of each group has length 1."""
    title, unit, groups = panel
    for side, (program, colour) in enumerate(PROGRAMS.items()):
        positions = [index + (side - 1) * BAR_HEIGHT for index in range(len(groups))]
        widths = [group[side] / max(group) for group in groups]
        bars = axis.barh(positions, widths, BAR_HEIGHT, color=colour, label=program)
        axis.bar_label(bars, [f"{number(group[side])} {unit}" for group in groups], padding=3, fontsize=8)
    axis.set_title(title, loc="left", fontsize=10)
    axis.set_xlim(0, 1.4)
    axis.set_xticks([])
    axis.tick_params(left=False)
    axis.spines[["top", "right", "bottom"]].set_visible(False)


def save(updates: list[str], panels: list[Panel], caption: str, png: Path) -> None:
    # Only `tools/setup bench` installs Matplotlib, and tools/check must pass without it.
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=(9.5, 4.2), dpi=110, layout="constrained")
    axes = figure.subplots(1, len(panels), sharey=True)
    for axis, panel in zip(axes, panels, strict=True):
        draw(axis, panel)
    axes[0].set_yticks(range(len(updates)), updates, fontsize=9)
    axes[0].set_ylim(len(updates) - 0.5, -0.5)
    figure.legend(*axes[0].get_legend_handles_labels(), loc="outside upper left", ncols=len(PROGRAMS), frameon=False)
    figure.supxlabel(f"{caption}\n{NOTE}", fontsize=8, color="#555555")
    figure.savefig(png, metadata={"Software": None})
