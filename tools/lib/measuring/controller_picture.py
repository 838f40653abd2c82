"""Draws the default's time over that of each other contender, for every row of `tools/bench controller`."""

import importlib
from pathlib import Path
from typing import Any

from controller_results import DEFAULT, RSYNC, TAR, USUAL_LEVEL, Results, RowResult

WIN_COLOUR, LOSS_COLOUR = "#1f6fb2", "#d9822b"
# The ends of the logarithmic axis. A bar beyond them is cut, and its label has the figure.
LOWEST, HIGHEST = 0.5, 2
NOTE = "Blue: the default is quicker. Orange: it is slower. Bars end at half and at twice the time."


def ratio(result: RowResult, contender: str | None) -> float | None:
    default, other = result.median(DEFAULT), result.median(contender)
    return default.seconds / other.seconds if default and other else None


def draw(axis: Any, title: str, ratios: list[float | None]) -> None:
    for position, value in enumerate(ratios):
        if value is None:
            continue
        is_loss = round(value, 2) > 1
        length = min(max(value, LOWEST), HIGHEST) - 1
        axis.barh(position, length, 0.6, left=1, color=LOSS_COLOUR if is_loss else WIN_COLOUR)
        # The label stands on the side that the bar leaves free.
        offset, alignment = (-4, "right") if is_loss else (4, "left")
        axis.annotate(
            f"{value:.2f}", (1, position), (offset, 0), textcoords="offset points", ha=alignment, va="center", size=8
        )
    axis.axvline(1, color="black", linewidth=0.7)
    axis.set_title(title, fontsize=10)
    axis.set_xscale("log")
    axis.set_xlim(LOWEST, HIGHEST)
    axis.set_xticks([])
    axis.minorticks_off()
    axis.tick_params(left=False)
    axis.spines[:].set_visible(False)


def save(results: Results, png: Path) -> None:
    rows = results.rows
    panels = {
        "the best\nfixed level": [ratio(each, each.best_level) for each in rows],
        f"fixed\nlevel {USUAL_LEVEL}": [ratio(each, USUAL_LEVEL) for each in rows],
        "rsync\nwith zstd": [ratio(each, RSYNC) for each in rows],
        "tar and\nzstd --adapt": [ratio(each, TAR) for each in rows],
    }
    size = (9.5, 1.6 + 0.28 * len(rows))
    # tools/check must pass without Matplotlib.
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=size, dpi=110, layout="constrained")
    axes = figure.subplots(1, len(panels), sharey=True)
    for axis, (title, ratios) in zip(axes, panels.items(), strict=True):
        draw(axis, title, ratios)
    labels = [f"{each.path}: {each.data}, {each.link} Mbit/s".replace("`", "") for each in rows]
    axes[0].set_yticks(range(len(rows)), labels, fontsize=9)
    axes[0].set_ylim(len(rows) - 0.5, -0.5)
    figure.suptitle("The time with default settings, over that of", fontsize=11)
    figure.supxlabel(f"{NOTE}\n{results.conditions}", fontsize=8, color="#555555")
    figure.savefig(png, metadata={"Software": None})
