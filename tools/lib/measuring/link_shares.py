"""`tools/bench sync_links shares`: the share of a bad link that a first transfer gets, beside rsync."""

import argparse
import contextlib
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from arrivals import Arrival, Window, check_lab, measure_arrival, share_of_link
from hardware import processor
from host_models import HOSTS
from lab import Lab
from link_transfers import direct, random_files, relayed, with_rsync
from saved_results import save_results
from streamdiff_tools import ROOT, Failure, cache_directory, require, scratch
from tables import header, row


class Link(NamedTuple):
    mbit: int
    rtt_ms: int
    loss_percent: int
    # The least share, on hosts with our package.
    target: float
    # The default queue holds one round trip.
    queue: str = "default"

    @property
    def flags(self) -> list[str]:
        rate, rtt, loss = f"{self.mbit}mbit", f"{self.rtt_ms}ms", f"{self.loss_percent}%"
        return ["--rate", rate, "--rtt", rtt, "--loss", loss, "--queue", self.queue]

    @property
    def title(self) -> str:
        return f"{self.mbit} Mbit/s, {self.rtt_ms} ms, {f'{self.loss_percent} %' if self.loss_percent else 'no'} loss"


LINKS = {
    "long": Link(100, 600, 0, 0.85),
    "satellite": Link(20, 600, 1, 0.75),
    "ocean": Link(200, 150, 1, 0.7),
    "mobile": Link(5, 80, 2, 0.8, queue="1250KB"),
}
DIRECTIONS = ("pull", "push", "relay")
TOOLS = {"streamdiff": "StreamDiff", "rsync": "rsync", "rsync-bbr": "rsync with BBR"}
# The sum of `Cell.load` that may run at once on two cores.
LOAD_LIMIT = 190
RESULTS = ROOT / ".build/sync_links.json"


class Cell(NamedTuple):
    link: str
    direction: str
    tool: str
    host: str

    @classmethod
    def measured_for(cls, link: str, direction: str, tool: str, host: str) -> "Cell":
        """rsync has no relay, so its direct push stands beside ours."""
        if tool == "streamdiff":
            return cls(link, direction, tool, host)
        return cls(link, "pull" if direction == "pull" else "push", "rsync", "bbr" if tool == "rsync-bbr" else host)

    @property
    def name(self) -> str:
        return f"{self.link} {self.direction}, {self.tool}, host {self.host}"

    @property
    def load(self) -> float:
        """The CPU time that it may need, in Mbit/s of a direct transfer of ours."""
        link = LINKS[self.link]
        if self.tool == "streamdiff":
            return link.mbit * (3 if self.direction == "relay" else 1)
        # Random loss holds cubic to a few Mbit/s.
        return (min(link.mbit, 5) if link.loss_percent and self.host != "bbr" else link.mbit) / 2


def batches(cells: list[Cell], load_limit: float) -> list[list[Cell]]:
    """Packs cells by first fit, the heaviest first. A cell above the limit runs alone."""
    packed: list[list[Cell]] = []
    for cell in sorted(cells, key=lambda each: -each.load):
        fitting = [batch for batch in packed if sum(each.load for each in batch) + cell.load <= load_limit]
        if fitting:
            fitting[0].append(cell)
        else:
            packed.append([cell])
    return packed


def measure(cell: Cell, data: Path, window: Window, prepared: threading.Barrier, allows_unsound: bool) -> Arrival:
    """The cells of a batch start together, so that none is prepared during the window of another."""
    with contextlib.ExitStack() as stack:
        try:
            work = Path(stack.enter_context(scratch(directory=cache_directory())))
            lab = stack.enter_context(Lab(*LINKS[cell.link].flags))
            HOSTS[cell.host].apply(lab)
            if cell.direction == "relay":
                transfer = stack.enter_context(relayed(lab, work, data))
            else:
                prepare = direct if cell.tool == "streamdiff" else with_rsync
                transfer = stack.enter_context(prepare(lab, work, data, cell.direction == "pull"))
        finally:
            prepared.wait()
        arrival = measure_arrival(transfer, stack.enter_context(transfer.start()), window)
        check_lab(lab, cell.name, allows_unsound)
        return arrival


def share(cell: Cell, arrival: Arrival) -> float:
    return share_of_link(arrival.bits_per_second, LINKS[cell.link].mbit * 1e6)


def describe(cell: Cell, arrival: Arrival) -> str:
    value = share(cell, arrival)
    return f"{value:.{2 if value >= 0.1 else 3}f} ({arrival.congestion})"


def measure_all(cells: list[Cell], window: Window, options: argparse.Namespace) -> dict[Cell, Arrival]:
    """Reports each cell as it ends, and leaves out those that failed."""
    data = {link: random_files(LINKS[link].mbit * 1e6, window.end) for link in options.links}
    arrivals = {}
    for batch in batches(cells, 0 if options.serial else LOAD_LIMIT):
        prepared = threading.Barrier(len(batch))
        with ThreadPoolExecutor(len(batch)) as pool:
            runs = [
                pool.submit(measure, cell, data[cell.link], window, prepared, options.allow_unsound) for cell in batch
            ]
        for cell, outcome in zip(batch, runs, strict=True):
            try:
                arrivals[cell] = outcome.result()
                text = f"{describe(cell, arrivals[cell])}, {arrivals[cell].bits_per_second / 1e6:.2f} Mbit/s"
            except (Failure, subprocess.SubprocessError) as failure:
                text = f"failed: {failure}"
            print(f"  {cell.name}: {text}", file=sys.stderr, flush=True)
    return arrivals


def save(arrivals: dict[Cell, Arrival], window: Window) -> None:
    """Writes the results for `tools/bench chart`."""
    settings = {"processor": processor()[0], "cores": len(os.sched_getaffinity(0))}
    times = {"skip": window.skip, "seconds": window.seconds}
    shares = {cell.name: share(cell, arrival) for cell, arrival in arrivals.items()}
    save_results(RESULTS, settings | times | {"shares": shares})


def bench(options: argparse.Namespace) -> str:
    window = Window(options.skip, options.seconds)
    rows = {
        (link, host, direction): {tool: Cell.measured_for(link, direction, tool, host) for tool in options.tools}
        for host in options.hosts
        for link in options.links
        for direction in options.directions
    }
    cells = list(dict.fromkeys(cell for by_tool in rows.values() for cell in by_tool.values()))
    arrivals = measure_all(cells, window, options)
    save(arrivals, window)
    faults = [f"{cell.name} failed" for cell in cells if cell not in arrivals]
    print(f"Shares of the link over {window.seconds:g} s after the first {window.skip:g}")
    header("link", "hosts", "transfer", *(TOOLS[tool] for tool in dict.fromkeys(options.tools)), "target")
    for (link, host, direction), by_tool in rows.items():
        target = LINKS[link].target if host == "package" else None
        figures = [describe(cell, arrivals[cell]) if cell in arrivals else "failed" for cell in by_tool.values()]
        row(LINKS[link].title, host, direction, *figures, str(target or ""))
        ours = by_tool.get("streamdiff")
        if target and window == Window() and ours in arrivals and share(ours, arrivals[ours]) < target:
            faults.append(f"{ours.name} is below {target}")
    require(not faults, "; ".join(faults))
    return f"{len(cells)} transfers"
