"""tools/bench chart: draws a chart of the manual from the saved results of `ship`, `sync_links` or `controller`."""

import argparse
import json
import statistics
import sys
from collections.abc import Callable
from operator import itemgetter
from pathlib import Path
from typing import Any

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import controller_picture
import controller_results
import link_shares
import links_picture
from manual_pages import MANUAL
from ship import CHART_ROWS, MAIN_LINK, RESULTS, ROWS
from streamdiff_tools import main, require
from updates_picture import Panel, save

SETTING_TITLES = {
    "one": f"One machine\nat {MAIN_LINK} Mbit/s",
    "uplink": "One machine, and an\nuplink of 20 Mbit/s",
    "ten": f"Ten machines that\nshare {MAIN_LINK} Mbit/s",
}


def medians(runs: list[Any], name: str, setting: str, figure: Callable[[Any], float]) -> list[float]:
    """One median for each bar of a group."""
    values = []
    for run in ("laptop", "fresh", "rsync"):
        wanted = {"row": name, "link": MAIN_LINK, "is_tenth": False, "setting": setting, "run": run}
        repeats = [each for each in runs if wanted.items() <= each.items()]
        require(repeats, f"the results lack the run {run} of {name}/{setting}; run `tools/bench ship --all`")
        values.append(statistics.median(map(figure, repeats)))
    return values


def draw_updates(results: dict[str, Any], png: Path) -> None:
    def panel(title: str, unit: str, setting: str, figure: Callable[[Any], float]) -> Panel:
        return Panel(title, unit, [medians(results["runs"], name, setting, figure) for name in CHART_ROWS])

    def megabytes(run: Any) -> float:
        return float(run["push_bytes"] + run["pull_bytes"]) / 1e6

    require(results["scale"] == 1, "the results are of a trial with --scale; run `tools/bench ship` without it")
    panels = [panel(title, "s", setting, itemgetter("seconds")) for setting, title in SETTING_TITLES.items()]
    panels.append(panel("Bytes of both hops,\nfor one machine", "MB", "one", megabytes))
    caption = (
        "Time from publish to the last machine's switch, with a round trip of 20 ms. "
        f"All hosts share {results['cores']} {results['processor']} cores."
    )
    save([ROWS[name].title for name in CHART_ROWS], panels, caption, png)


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


def draw_controller(results: dict[str, Any], png: Path) -> None:
    controller_picture.save(controller_results.Results.from_json(results), png)


# The saved results, the function that draws them, and the picture in the manual.
CHARTS = {
    "updates": (RESULTS, draw_updates, "updates.png"),
    "links": (link_shares.RESULTS, draw_links, "links.png"),
    "controller": (controller_results.RESULTS, draw_controller, "controller-times.png"),
}


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench chart", description=__doc__)
    parser.add_argument("chart", choices=CHARTS)
    parser.add_argument("results", nargs="?", type=Path, metavar="JSON", help="(the bench's file in .build)")
    parser.add_argument("-o", "--output", type=Path, metavar="PNG", help="(the picture in the manual)")
    options = parser.parse_args()
    saved, draw, picture = CHARTS[options.chart]
    results = options.results or saved
    output = options.output or MANUAL / picture
    require(results.is_file(), f"{results} does not exist; run `tools/bench {saved.stem}`")
    draw(json.loads(results.read_text()), output)
    return str(output)


if __name__ == "__main__":
    main(bench)
