"""tools/bench ship: the time from the start of `push --atomic` until a running follower has switched, beside rsync.

The client and the follower are behind a link with a round trip of 20 ms. SOURCE is updated in place, so that both
programs can skip unchanged files. rsync does the same two hops: `-az --delete` to a daemon, then `-az --link-dest` into
a new tree, each followed by `sync`. Each run starts from a new server, and ends with a comparison of the deployed tree.
No bulk data has crossed the link before, so the server does not know its rate.

  plain     push --atomic --tag stable --move
  base      the same with --base, a copy of the old version that the client has never scanned
  rollback  `version tag` moves the tag back, after the last of those modes

Without --rows and --links, it measures all rows but `step` and `json-large` at 200 Mbit/s, `libraries` at the other
rates, and a tenth of `files` and `weights`. The targets are for medians at 200 Mbit/s. `tools/bench chart` draws the
results.

A process's cell is CPU seconds (MB read / written by system calls), until the process is idle again. The MB of each hop
are the program's own count; those on the link include packet headers.
"""

import argparse
import json
import os
import statistics
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from delta import megabytes, over_target
from hardware import processor
from lab import Lab
from large_updates import edited_file, image, weights
from process_usage import Usage
from real_models import rounded_fine_tune, sparse_step
from shipping import ROLES, Pipeline, Profile, Shipment, ship_with_rsync, workspace
from streamdiff_tools import ROOT, main, require
from tables import header, row
from update_data import Versions, json_tree, json_tree_step, libraries, small_files, source_tree


class Row(NamedTuple):
    title: str
    # Takes a work directory and a scale.
    versions: Callable[[Path, float], Versions]
    # By mode, as ratios to rsync's time.
    targets: Mapping[str, float] = {}
    is_scalable: bool = False
    flags: tuple[str, ...] = ()


def fixed(versions: Callable[[Path], Versions]) -> Callable[[Path, float], Versions]:
    return lambda work, _: versions(work)


ROWS = {
    "django": Row("Source tree\nDjango 5.1 to 5.2", fixed(source_tree)),
    "json": Row("JSON tree\nbotocore 1.44.0 to 1.44.5", fixed(json_tree_step), {"plain": 1.0, "base": 0.75}),
    "json-large": Row("JSON tree\nbotocore 1.43.100 to 1.44.5", fixed(json_tree)),
    "libraries": Row(
        "Shared libraries\nNumPy 2.1.3 to 2.2.0",
        fixed(libraries),
        {"plain": 1.3, "base": 0.8},
        flags=("--delete-anyway",),
    ),
    "image": Row("ext4 image, 96 MiB\nwith those libraries", image, is_scalable=True),
    "files": Row("50,000 generated files\none of them changed", small_files, {"plain": 0.15}, is_scalable=True),
    "edit": Row("Random file, 1 GB\n1 MB overwritten", edited_file, {"plain": 0.65}, is_scalable=True),
    "weights": Row("Generated weights, 300 MB\n0.74 % of the values changed", weights, {"base": 0.3}, is_scalable=True),
    "model": Row("DistilBERT in bf16, 134 MB\nto its real SST-2 fine-tune", fixed(rounded_fine_tune)),
    "step": Row("DistilBERT in bf16, 134 MB\na generated sparse step", fixed(sparse_step)),
}
MAIN_ROWS = [name for name in ROWS if name not in ("step", "json-large")]
ROW_ON_ALL_LINKS = "libraries"
SCALED_ROWS = ("files", "weights")
MODES = ("plain", "base")
# In Mbit/s.
MAIN_LINK = 200
LINKS = (MAIN_LINK, 20, 1000)
# What a link carries in a second.
BYTES_PER_MBIT = 125_000
RESULTS = ROOT / ".build/ship.json"

# The bounds for the weights with a base.
SERVER_READS_MB = 1200
SERVER_WRITES_MB = 750
FOLLOWER_WRITE_CALLS = 1999
# Ten times the data may take so many times as long.
GROWTH = 11


class Case(NamedTuple):
    row: str
    link: int
    # A tenth of the row's data, which is measured without rsync and the rollback.
    is_tenth: bool = False

    @property
    def name(self) -> str:
        return f"{self.row}{'/10' if self.is_tenth else ''}"


# The repeats of each run: a mode, `rollback` or `rsync`.
Results = dict[Case, dict[str, list[Shipment]]]


def plan(options: argparse.Namespace) -> list[Case]:
    if options.rows or options.links:
        cases = [Case(name, link) for name in options.rows or MAIN_ROWS for link in options.links or [MAIN_LINK]]
        scaled = [case for case in cases if options.scaling and ROWS[case.row].is_scalable]
    else:
        cases = [Case(name, link) for name in MAIN_ROWS for link in LINKS]
        cases = [case for case in cases if case.link == MAIN_LINK or case.row == ROW_ON_ALL_LINKS]
        scaled = [case for case in cases if case.row in SCALED_ROWS]
    return cases + [case._replace(is_tenth=True) for case in scaled]


def measure(case: Case, versions: Versions, options: argparse.Namespace) -> dict[str, Shipment]:
    def profile(run: str) -> Profile | None:
        name = f"{case.name.replace('/', '-')}-{case.link}-{run}-{options.perf}.perf"
        return Profile(options.perf, options.output.with_name(name)) if options.perf else None

    runs = {}
    with Lab("--rate", f"{case.link}mbit", "--rtt", "20ms") as lab:
        for mode in options.modes:
            with workspace() as work, Pipeline(work, versions, lab, ROWS[case.row].flags) as pipeline:
                pipeline.start(case.link * BYTES_PER_MBIT if options.known_link else 0)
                runs[mode] = pipeline.update(mode == "base", profile(mode))
                if mode == options.modes[-1] and not (options.no_rollback or case.is_tenth):
                    runs["rollback"] = pipeline.roll_back(profile("rollback"))
        if not (options.no_rsync or case.is_tenth):
            with workspace() as work:
                runs["rsync"] = ship_with_rsync(work, versions, lab)
    return runs


def target(case: Case, run: str, scale: float) -> float | None:
    return ROWS[case.row].targets.get(run) if case == Case(case.row, MAIN_LINK) and scale == 1 else None


def show(case: Case, runs: dict[str, Shipment], scale: float) -> None:
    def cell(used: Usage, run: str) -> str:
        return f"{used.cpu:.2f}" + ("" if run == "rsync" else f" ({used.read / 1e6:,.0f} / {used.written / 1e6:,.0f})")

    for run, each in runs.items():
        ratio = f"{each.seconds / runs['rsync'].seconds:.2f}" if run in MODES and "rsync" in runs else ""
        row(
            case.name, str(case.link), run, f"{each.seconds:.2f}", f"{each.push_seconds:.2f}", ratio,
            str(target(case, run, scale) or ""), *map(megabytes, (each.push_bytes, each.pull_bytes, each.link_bytes)),
            *(cell(each.usage[role], run) for role in ROLES),
            "" if run == "rsync" else f"{each.usage['follower'].writes:,}",
        )  # fmt: skip


def median_seconds(repeats: list[Shipment]) -> float:
    return statistics.median(each.seconds for each in repeats)


def bounds(results: Results, scale: float) -> dict[str, tuple[float, float]]:
    """Each figure that has a bound, with that bound."""
    figures = {}
    for case, runs in results.items():
        for mode in (mode for mode in MODES if mode in runs):
            name, seconds = f"{case.row}, {case.link} Mbit/s, {mode}:", median_seconds(runs[mode])
            if "rsync" in runs and (most := target(case, mode, scale)):
                figures[f"{name} time over rsync's"] = (seconds / median_seconds(runs["rsync"]), most)
            if not case.is_tenth and (tenth := results.get(case._replace(is_tenth=True))):
                figures[f"{name} time over that of a tenth"] = (seconds / median_seconds(tenth[mode]), GROWTH)
            if (case.name, mode, scale) == ("weights", "base", 1):
                used = [each.usage for each in runs[mode]]
                for what, values, most in (
                    ("MB that the server reads", [each["server"].read / 1e6 for each in used], SERVER_READS_MB),
                    ("MB that the server writes", [each["server"].written / 1e6 for each in used], SERVER_WRITES_MB),
                    ("write calls of the follower", [each["follower"].writes for each in used], FOLLOWER_WRITE_CALLS),
                ):
                    figures[f"{name} {what}"] = (statistics.median(values), most)
    return figures


def save(results: Results, options: argparse.Namespace) -> None:
    runs = [
        case._asdict()
        | {"run": run}
        | each._asdict()
        | {"usage": {role: used._asdict() for role, used in each.usage.items()}}
        for case, by_run in results.items()
        for run, repeats in by_run.items()
        for each in repeats
    ]
    machine = {"processor": processor()[0], "cores": len(os.sched_getaffinity(0))}
    settings = {"scale": options.scale, "known_link": options.known_link}
    options.output.write_text(json.dumps(machine | settings | {"runs": runs}, indent=1) + "\n")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/bench ship", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", nargs="+", choices=list(ROWS))
    parser.add_argument("--links", nargs="+", type=int, choices=LINKS, help=f"in Mbit/s ({MAIN_LINK})")
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES)
    parser.add_argument("--repeats", type=int, default=1, help="runs of each kind, of which the median counts (1)")
    parser.add_argument("--no-rsync", action="store_true")
    parser.add_argument("--no-rollback", action="store_true")
    parser.add_argument("--known-link", action="store_true", help="an earlier push shows the server the link's rate")
    parser.add_argument("--scaling", action="store_true", help="also ship a tenth of each generated row")
    parser.add_argument("--scale", type=float, default=1.0, help="shrinks generated rows for a trial without targets")
    parser.add_argument("--perf", choices=ROLES, help="record this process in each timed run, beside the results")
    parser.add_argument("-o", "--output", type=Path, default=RESULTS, metavar="JSON", help="(.build/ship.json)")
    options = parser.parse_args()
    if not 0 < options.scale <= 1:
        parser.error("--scale must be above 0 and at most 1")
    if options.repeats < 1:
        parser.error("--repeats must be at least 1")
    return options


def bench() -> str:
    options = parse_options()
    options.output.parent.mkdir(parents=True, exist_ok=True)
    header(
        "update", "Mbit/s", "run", "s", "push, s", "over rsync", "target", "push, MB", "pull, MB", "link, MB", *ROLES,
        "follower's write calls",
    )  # fmt: skip
    results: Results = {}
    for case in plan(options):
        results[case] = defaultdict(list)
        with workspace() as work:
            versions = ROWS[case.row].versions(work, options.scale / (10 if case.is_tenth else 1))
            for _ in range(options.repeats):
                runs = measure(case, versions, options)
                show(case, runs, options.scale)
                for run, shipment in runs.items():
                    results[case][run].append(shipment)
        save(results, options)
    figures = bounds(results, options.scale)
    if figures:
        header("figure", "median", "at most")
    for name, (value, most) in figures.items():
        row(name, f"{value:,.{0 if value >= 100 else 2}f}", f"{most:,}")
    missed = over_target("-", figures)
    require(not missed or options.scale < 1, "\n".join(["targets missed:", *missed]))
    return f"results in {options.output}"


if __name__ == "__main__":
    main(bench)
