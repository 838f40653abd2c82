"""tools/bench chart: draws the README's chart of what it costs to pull an update, beside `rsync -az --checksum`.

The link has 200 Mbit/s and 20 ms. Both programs have default flags and read every file of the old version. Each figure
is the median of alternating pulls. The time of the first pull, which waits for the patch to be encoded, is shown too.
"""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from delta import FAST_LINK, UNLIMITED, header, median, megabytes, row, updates
from lab import Lab
from large_updates import image, weights
from loopback import processor
from streamdiff_tools import ROOT, main, scratch
from update_data import Versions, database, fresh_copy, json_tree, source_tree
from updates_picture import Update, save

PICTURE = ROOT / "Sources/streamdiff/CommandLine.docc/updates.png"
PAIRS: dict[str, Callable[[Path], Versions]] = {
    "Generated model weights, 300 MB\n0.74 % of the values changed": lambda work: weights(work, 1),
    "Disk image, 96 MiB\nNumPy 2.1.3 to 2.2.0": lambda work: image(work, 1),
    "Generated SQLite file\n1 % of the rows changed": database,
    "JSON tree\nbotocore 1.43.100 to 1.44.5": json_tree,
    "Source tree\nDjango 5.1 to 5.2": source_tree,
}


def measure(title: str, work: Path, repeats: int) -> Update:
    with Lab(*UNLIMITED) as lab, updates(work, PAIRS[title](work), lab) as both:
        for version in (both.old, both.new):
            both.ours("push", version, "--atomic", "--delete-anyway")
        fresh_copy(both.new, both.daemon.target)
        lab.set(*FAST_LINK)
        pairs = [both.pull(("--delete-anyway",)) for _ in range(repeats)]
    own, rsync = (median([pair[side] for pair in pairs]) for side in (0, 1))
    seconds = [f"{cost.seconds:.2f}" for cost in (own, pairs[0][0], rsync)]
    row(title.replace("\n", ": "), megabytes(own.size), megabytes(rsync.size), *seconds)
    return Update(title, (own.size / 1e6, rsync.size / 1e6), (own.seconds, rsync.seconds), pairs[0][0].seconds)


def bench() -> None:
    parser = argparse.ArgumentParser(prog="tools/bench chart", description=__doc__)
    parser.add_argument("--repeats", type=int, default=3, help="pairs of pulls, of which the median counts")
    parser.add_argument("-o", "--output", type=Path, default=PICTURE, metavar="PNG")
    options = parser.parse_args()
    header("update", "MB", "rsync's MB", "s", "first pull's s", "rsync's s")
    measured: list[Update] = []
    for title in PAIRS:
        with scratch() as work:
            measured.append(measure(title, Path(work), options.repeats))
    caption = f"One pull over 200 Mbit/s and 20 ms; both ends share two {processor()[0]} cores. Shorter is better."
    save(measured, caption, options.output)
    print(options.output)


if __name__ == "__main__":
    main(bench)
