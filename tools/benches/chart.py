"""tools/bench chart: draws a chart of the README from the results that `ship` or `sync_links` has saved."""

import argparse
import json
import statistics
import sys
from pathlib import Path
from typing import Any

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import link_shares
import links_picture
from manual_pages import MANUAL
from ship import LINKS, MAIN_LINK, MAIN_ROWS, RESULTS, ROW_ON_ALL_LINKS, ROWS
from streamdiff_tools import main, require
from updates_picture import Update, save


def medians(name: str, link: int, runs: list[Any]) -> Update:
    seconds, megabytes = [], []
    for run in ("laptop", "fresh", "rsync"):
        wanted = {"row": name, "link": link, "is_tenth": False, "setting": "one", "run": run}
        repeats = [each for each in runs if wanted.items() <= each.items()]
        require(repeats, f"the results lack the run {run} of {name} at {link} Mbit/s; run `tools/bench ship --all`")
        seconds.append(statistics.median(each["seconds"] for each in repeats))
        megabytes.append(statistics.median(each["push_bytes"] + each["pull_bytes"] for each in repeats) / 1e6)
    title = ROWS[name].title if link == MAIN_LINK else f"The same update\nat {link:,} Mbit/s"
    return Update(title, seconds, megabytes)


def draw_updates(results: dict[str, Any], png: Path) -> None:
    require(results["scale"] == 1, "the results are of a trial with --scale; run `tools/bench ship` without it")
    caption = (
        f"Publisher and machine are behind {MAIN_LINK} Mbit/s and 20 ms, "
        f"and share {results['cores']} {results['processor']} cores with the server."
    )
    updates = [
        medians(name, link, results["runs"])
        for name in MAIN_ROWS
        for link in (LINKS if name == ROW_ON_ALL_LINKS else [MAIN_LINK])
    ]
    save(updates, caption, png)


def draw_links(results: dict[str, Any], png: Path) -> None:
    def shares(link: str, direction: str) -> list[float]:
        names = [link_shares.Cell.measured_for(link, direction, tool, "package").name for tool in link_shares.TOOLS]
        for name in names:
            require(name in results["shares"], f"the results lack {name}; run `tools/bench sync_links`")
        return [results["shares"][name] for name in names]

    rows = [
        links_picture.Shares(link.title, pull=shares(name, "pull"), push=shares(name, "push"))
        for name, link in link_shares.LINKS.items()
    ]
    caption = (
        f"A first copy of random bytes, over {results['seconds']:g} s after the first {results['skip']:g}, "
        f"on {results['cores']} {results['processor']} cores."
    )
    links_picture.save(rows, caption, png)


CHARTS = {"updates": (RESULTS, draw_updates), "links": (link_shares.RESULTS, draw_links)}


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench chart", description=__doc__)
    parser.add_argument("chart", choices=CHARTS)
    parser.add_argument("results", nargs="?", type=Path, metavar="JSON", help="(the bench's file in .build)")
    parser.add_argument("-o", "--output", type=Path, metavar="PNG", help="(the picture in the manual)")
    options = parser.parse_args()
    saved, draw = CHARTS[options.chart]
    results = options.results or saved
    output = options.output or MANUAL / f"{options.chart}.png"
    require(results.is_file(), f"{results} does not exist; run `tools/bench {saved.stem}`")
    draw(json.loads(results.read_text()), output)
    return str(output)


if __name__ == "__main__":
    main(bench)
