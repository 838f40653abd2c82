"""Draws the shares of bad links as groups of bars."""

import importlib
from pathlib import Path
from typing import Any, NamedTuple

from updates_picture import BAR_HEIGHT

PROGRAMS = {"StreamDiff": "#1f6fb2", "rsync": "#b4b9bf", "rsync, after making BBR the host's default": "#6f757c"}
NOTE = "Both hosts have the network settings of StreamDiff's Debian package. Longer is better."


class Shares(NamedTuple):
    title: str
    # Both in the order of PROGRAMS.
    pull: list[float]
    push: list[float]


def draw(axis: Any, title: str, groups: list[list[float]]) -> None:
    for side, (program, colour) in enumerate(PROGRAMS.items()):
        positions = [index + (side - 1) * BAR_HEIGHT for index in range(len(groups))]
        percents = [100 * group[side] for group in groups]
        bars = axis.barh(positions, percents, BAR_HEIGHT, color=colour, label=program)
        axis.bar_label(bars, [f"{each:.{0 if each >= 10 else 1}f} %" for each in percents], padding=3, fontsize=8)
    axis.set_title(title, loc="left", fontsize=11)
    axis.set_xlim(0, 115)
    axis.set_xticks([])
    axis.tick_params(left=False)
    axis.spines[["top", "right", "bottom"]].set_visible(False)


def save(links: list[Shares], caption: str, png: Path) -> None:
    # tools/check must pass without Matplotlib.
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=(9, 3.5), dpi=110, layout="constrained")
    pulls, pushes = figure.subplots(1, 2, sharey=True)
    draw(pulls, "Share of the link that a pull uses", [link.pull for link in links])
    draw(pushes, "Share of the link that a push uses", [link.push for link in links])
    pulls.set_yticks(range(len(links)), [link.title for link in links], fontsize=9)
    pulls.set_ylim(len(links) - 0.5, -0.5)
    figure.legend(*pulls.get_legend_handles_labels(), loc="outside upper left", ncols=len(PROGRAMS), frameon=False)
    figure.supxlabel(f"{caption}\n{NOTE}", fontsize=8, color="#555555")
    figure.savefig(png, metadata={"Software": None})
