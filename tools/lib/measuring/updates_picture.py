"""Draws the bytes and the time of updates as pairs of bars."""

import importlib
from pathlib import Path
from typing import Any, NamedTuple

PROGRAMS = {"StreamDiff": "#1f6fb2", "rsync -az --checksum": "#b4b9bf"}
BAR_HEIGHT = 0.36
NOTE = "The first pull waits while the server encodes the patch, and later ones reuse it. Each pair has its own scale."


class Update(NamedTuple):
    title: str
    # Both in the order of PROGRAMS.
    megabytes: tuple[float, float]
    seconds: tuple[float, float]
    # Of the pull that waits while the server encodes the patch.
    first_seconds: float


def number(value: float) -> str:
    return f"{value:.{0 if value >= 100 else 1 if value >= 0.1 else 2}f}"


def draw(axis: Any, pairs: list[tuple[float, float]], unit: str, notes: list[str], width: float) -> None:
    """The updates differ a hundredfold, so the longer bar of each pair has length 1. `notes` follow our bars."""
    for side, (program, colour) in enumerate(PROGRAMS.items()):
        positions = [index + (side - 0.5) * BAR_HEIGHT for index in range(len(pairs))]
        widths = [pair[side] / max(pair) for pair in pairs]
        bars = axis.barh(positions, widths, BAR_HEIGHT, color=colour, label=program)
        labels = [f"{number(pair[side])} {unit}{'' if side else note}" for pair, note in zip(pairs, notes, strict=True)]
        axis.bar_label(bars, labels, padding=3, fontsize=9)
    axis.set_xlim(0, width)
    axis.set_xticks([])
    axis.tick_params(left=False)
    axis.spines[["top", "right", "bottom"]].set_visible(False)


def save(updates: list[Update], caption: str, png: Path) -> None:
    # Only `tools/setup bench` installs Matplotlib, and tools/check must pass without it.
    figure = importlib.import_module("matplotlib.figure").Figure(figsize=(9, 3.7), dpi=110, layout="constrained")
    sizes, times = figure.subplots(1, 2, sharey=True)
    draw(sizes, [update.megabytes for update in updates], "MB", [""] * len(updates), 1.25)
    firsts = [f" (first pull {number(update.first_seconds)} s)" for update in updates]
    draw(times, [update.seconds for update in updates], "s", firsts, 1.75)
    sizes.set_title("Bytes on the wire", loc="left", fontsize=11)
    times.set_title("Time", loc="left", fontsize=11)
    sizes.set_yticks(range(len(updates)), [update.title for update in updates], fontsize=9)
    sizes.invert_yaxis()
    figure.legend(*sizes.get_legend_handles_labels(), loc="outside upper left", ncols=2, frameon=False)
    figure.supxlabel(f"{caption}\n{NOTE}", fontsize=8, color="#555555")
    figure.savefig(png, metadata={"Software": None})
