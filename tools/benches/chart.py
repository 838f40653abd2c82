"""tools/bench chart: draws the README's chart from the results that `tools/bench ship` has saved."""

import argparse
import json
import statistics
import sys
from pathlib import Path
from typing import Any

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from ship import MAIN_LINK, MAIN_ROWS, MODES, RESULTS, ROWS
from streamdiff_tools import ROOT, main, require
from updates_picture import Update, save

PICTURE = ROOT / "Sources/streamdiff/CommandLine.docc/updates.png"


def medians(name: str, runs: list[Any]) -> Update:
    seconds, megabytes = [], []
    for run in (*MODES, "rsync"):
        wanted = {"row": name, "link": MAIN_LINK, "is_tenth": False, "run": run}
        repeats = [each for each in runs if wanted.items() <= each.items()]
        require(repeats, f"the results lack the run {run} of {name} at {MAIN_LINK} Mbit/s; run `tools/bench ship`")
        seconds.append(statistics.median(each["seconds"] for each in repeats))
        megabytes.append(statistics.median(each["push_bytes"] + each["pull_bytes"] for each in repeats) / 1e6)
    return Update(ROWS[name].title, seconds, megabytes)


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench chart", description=__doc__)
    parser.add_argument("results", nargs="?", type=Path, default=RESULTS, metavar="JSON", help="(.build/ship.json)")
    parser.add_argument("-o", "--output", type=Path, default=PICTURE, metavar="PNG")
    options = parser.parse_args()
    require(options.results.is_file(), f"{options.results} does not exist; run `tools/bench ship`")
    results = json.loads(options.results.read_text())
    require(results["scale"] == 1, "the results are of a trial with --scale; run `tools/bench ship` without it")
    caption = (
        f"Client and follower are behind {MAIN_LINK} Mbit/s and 20 ms, "
        f"and share {results['cores']} {results['processor']} cores with the server."
    )
    save([medians(name, results["runs"]) for name in MAIN_ROWS], caption, options.output)
    return str(options.output)


if __name__ == "__main__":
    main(bench)
