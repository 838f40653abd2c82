"""tools/bench ship: the time from the start of `publish` until a running `deploy` has switched.

It runs this build, the former release and rsync. The client and the followers are behind a link with a round trip of
20 ms, and use tokens of a server from `init`. rsync does the same two hops without TLS, from a SOURCE that is updated
in place: `-az --delete` to a daemon, then `-az --link-dest` into a new tree, each followed by `sync`. Each run starts
from a new server, sends the first version over the link, and ends with a comparison of the deployed trees.

  laptop    `publish` from a SOURCE that is updated in place, with a warm cache
  fresh     `publish` from a fresh checkout, with an empty cache
  base      as laptop, with --base: a copy of the old version that the client has never scanned
  rollback  `rollback` after the last of those modes

By default it measures `line`, both JSON trees, `django`, `libraries` and `jar` at 200 Mbit/s. The targets are for
`--repeats 5`. --all adds the larger rows, `libraries` at the other rates, a tenth of `files` and `weights`, and the
rows of `tools/bench chart` in the other settings:

  one       one machine; the targets are for its medians at 200 Mbit/s
  uplink    the client uploads at 20 Mbit/s
  ten       ten machines share the link
  unknown   the server has restarted, so nobody knows the link's rate when the update begins

On a slow link and to ten machines, an update may send at most a tenth more than with the former release. The rows that
have targets against that release may also need at most a tenth more memory.

--jobs selects the tables. `updates` is the one above. `new-machines` has first copies for one and ten machines, beside
`rsync -az --zc=zstd` and nginx with a `.tar.zst`, both without TLS. `switches` has a machine's CPU time until a
rollback has switched, and is left out by default.

A process's cell is CPU seconds (MB read / written by system calls), until the process is idle again. The server's
seconds are also split: `encodes` is all that it uses while an encoder runs, and `receives` is the rest. The MB of each
hop are the program's own count; those on the link include packet headers.
"""

import argparse
import os
import statistics
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from delta import over_target
from hardware import processor
from lab import Lab
from large_updates import edited_file, image, weights
from machine_jobs import measure_first_copies, measure_rollbacks
from process_usage import Usage
from real_artifacts import earlier_fat_jar, fat_jar
from real_models import rounded_fine_tune, sparse_step
from saved_results import save_results
from shipping import MODES, ROLES, Pipeline, Profile, Shipment, ship_with_rsync, workspace
from slowdowns import MAX_SLOWDOWN, Slowdowns, add_former_flag, builds, in_turns
from streamdiff_tools import ROOT, main, require
from tables import header, row
from update_data import (
    Versions,
    json_tree,
    json_tree_step,
    libraries,
    one_line,
    pandas_libraries,
    small_files,
    source_tree,
)
from versions import FORMER_RELEASE


class CPUTarget(NamedTuple):
    """Some CPU seconds of one mode, which may be `MAX_SLOWDOWN` times those of the former release."""

    title: str
    mode: str
    seconds: Callable[[Shipment], float]


LAPTOP_TOTAL = CPUTarget("all three processes", "laptop", lambda run: run.total_cpu)
LAPTOP_TARGETS = (CPUTarget("the publisher", "laptop", lambda run: run.usage["client"].cpu), LAPTOP_TOTAL)
TREE_TARGETS = (*LAPTOP_TARGETS, CPUTarget("all three processes", "fresh", lambda run: run.total_cpu))
JAR_TARGETS = (CPUTarget("all three processes", "base", lambda run: run.total_cpu),)


class Row(NamedTuple):
    title: str
    # Takes a work directory and a scale.
    versions: Callable[[Path, float], Versions]
    # By mode, as ratios to rsync's time.
    targets: Mapping[str, float] = {}
    # By mode, as ratios to the former release's time.
    gains: Mapping[str, float] = {}
    # By mode, the bytes of both hops as a ratio to those of rsync.
    byte_targets: Mapping[str, float] = {}
    is_scalable: bool = False
    cpu_targets: tuple[CPUTarget, ...] = ()


def fixed(versions: Callable[[Path], Versions]) -> Callable[[Path, float], Versions]:
    return lambda work, _: versions(work)


def json_row(releases: str, versions: Callable[[Path], Versions]) -> Row:
    return Row(
        f"JSON tree\nbotocore {releases}",
        fixed(versions),
        {"laptop": 0.65, "fresh": 0.8},
        {"laptop": 0.85, "fresh": 0.7},
        BYTE_TARGETS,
        cpu_targets=TREE_TARGETS,
    )


BYTE_TARGETS = {"laptop": 0.5, "fresh": 1.0}
ROWS = {
    "line": Row("Site of 20 pages\none line added", fixed(one_line), {"laptop": 0.55, "fresh": 0.55}),
    "django": Row(
        "Source tree\nDjango 5.1 to 5.2",
        fixed(source_tree),
        {"laptop": 0.5, "fresh": 0.55},
        {"laptop": 0.7, "fresh": 0.7},
        BYTE_TARGETS,
        cpu_targets=(LAPTOP_TOTAL,),
    ),
    "json": json_row("1.43.100 to 1.44.5", json_tree),
    "json-step": json_row("1.44.0 to 1.44.5", json_tree_step),
    "libraries": Row(
        "Shared libraries\nNumPy 2.1.3 to 2.2.0",
        fixed(libraries),
        {"laptop": 0.55, "fresh": 0.75},
        {"laptop": 0.75, "fresh": 0.6},
        BYTE_TARGETS,
        cpu_targets=TREE_TARGETS,
    ),
    "pandas": Row("Shared libraries\npandas 2.2.2 to 2.2.3", fixed(pandas_libraries), cpu_targets=TREE_TARGETS),
    "jar": Row(
        "Fat jar\nOpenAPI Generator 7.14 to 7.15",
        lambda *_: fat_jar(),
        {"laptop": 0.45, "fresh": 0.8},
        {"laptop": 0.6, "fresh": 0.6},
        BYTE_TARGETS,
        cpu_targets=JAR_TARGETS,
    ),
    "jar-earlier": Row(
        "Fat jar\nOpenAPI Generator 7.13 to 7.14", lambda *_: earlier_fat_jar(), cpu_targets=JAR_TARGETS
    ),
    "image": Row("ext4 image, 96 MiB\nwith NumPy's libraries", image, is_scalable=True),
    "files": Row("50,000 generated files\none of them changed", small_files, {"laptop": 0.15}, is_scalable=True),
    "edit": Row("Random file, 1 GB\n1 MB overwritten", edited_file, {"laptop": 0.65}, is_scalable=True),
    "weights": Row(
        "Generated weights, 300 MB\n0.74 % of the values changed",
        weights,
        {"laptop": 0.45, "fresh": 0.9},
        byte_targets={"laptop": 0.01},
        is_scalable=True,
        cpu_targets=LAPTOP_TARGETS,
    ),
    "model": Row("DistilBERT in bf16, 134 MB\nto its real SST-2 fine-tune", fixed(rounded_fine_tune)),
    "step": Row("DistilBERT in bf16, 134 MB\na generated sparse step", fixed(sparse_step)),
}
JOBS = ("updates", "new-machines", "switches")
DEFAULT_ROWS = ("line", "json", "json-step", "django", "libraries", "jar")
SECOND_PAIRS = {"libraries": "pandas", "jar": "jar-earlier"}
MAIN_ROWS = [name for name in ROWS if name not in ("pandas", "jar-earlier", "step")]
ROW_ON_ALL_LINKS = "libraries"
SCALED_ROWS = ("files", "weights")
# In Mbit/s.
MAIN_LINK = 200
LINKS = (MAIN_LINK, 20, 1000)
CHART_ROWS = ("django", "json", "libraries", "jar")
RESULTS = ROOT / ".build/ship.json"

# The bounds for the weights with a base.
SERVER_READS_MB = 1200
SERVER_WRITES_MB = 750
FOLLOWER_WRITE_CALLS = 1999
# Ten times the data may take so many times as long.
GROWTH = 11
# Where bytes decide the time, an update may send so many times the bytes of the former release.
MAX_BYTES_OVER_FORMER = 1.1
MAX_MEMORY_OVER_FORMER = 1.1


class Setting(NamedTuple):
    machines: int = 1
    link_flags: tuple[str, ...] = ()
    restarts_server: bool = False


SETTINGS = {
    "one": Setting(),
    "uplink": Setting(link_flags=("--up", "rate=20mbit")),
    "ten": Setting(machines=10),
    "unknown": Setting(restarts_server=True),
}


class Case(NamedTuple):
    row: str
    link: int
    # A tenth of the row's data, which is measured without rsync and the rollback.
    is_tenth: bool = False
    setting: str = "one"

    @property
    def needs_few_bytes(self) -> bool:
        return self.link < MAIN_LINK or self.setting in ("uplink", "ten")

    @property
    def name(self) -> str:
        return f"{self.row}{'/10' if self.is_tenth else ''}{'' if self.setting == 'one' else f'/{self.setting}'}"


# The repeats of each run: a mode or `rollback`, `former` of either, or `rsync`.
Results = dict[Case, dict[str, list[Shipment]]]


def former(mode: str) -> str:
    """The name of the former release's run."""
    return f"{mode}, {FORMER_RELEASE}"


def plan(options: argparse.Namespace) -> list[Case]:
    names = list(MAIN_ROWS if options.all else options.rows)
    if options.second_pairs:
        names += [SECOND_PAIRS[name] for name in names if name in SECOND_PAIRS]
    if options.cpu_ratios:
        names = [name for name in names if ROWS[name].cpu_targets]
    cases = [
        Case(name, link, setting=setting)
        for name in dict.fromkeys(names)
        for link in options.links
        for setting in options.settings
    ]
    if options.all:
        others = [setting for setting in SETTINGS if setting not in options.settings]
        cases += [Case(name, MAIN_LINK, setting=setting) for name in CHART_ROWS for setting in others]
        cases += [Case(ROW_ON_ALL_LINKS, link) for link in LINKS if link not in options.links]
    if options.scaling:
        scaled = [case for case in cases if ROWS[case.row].is_scalable]
    else:
        scaled = [case for case in cases if options.all and case.row in SCALED_ROWS]
    return cases + [case._replace(is_tenth=True) for case in scaled]


def measure(case: Case, versions: Versions, options: argparse.Namespace, repeat: int) -> dict[str, Shipment]:
    def profile(run: str) -> Profile | None:
        name = f"{case.name.replace('/', '-')}-{case.link}-{run}-{options.perf}.perf"
        return Profile(options.perf, options.output.with_name(name)) if options.perf else None

    modes = options.modes
    if options.cpu_ratios:
        modes = sorted({each.mode for each in ROWS[case.row].cpu_targets})
    runs = {}
    machines, link_flags, restarts_server = SETTINGS[case.setting]
    with Lab("--rate", f"{case.link}mbit", "--rtt", "20ms", *link_flags) as lab:
        for turn, mode in enumerate(modes, repeat):
            for run, binary in in_turns(zip((mode, former(mode)), builds(options), strict=False), turn):
                is_former = run != mode
                with workspace() as work, Pipeline(work, versions, lab, machines, binary) as pipeline:
                    pipeline.start()
                    if restarts_server:
                        pipeline.restart_server()
                    runs[run] = pipeline.update(mode, None if is_former else profile(mode))
                    if mode == modes[-1] and not (options.no_rollback or case.is_tenth):
                        rollback = former("rollback") if is_former else "rollback"
                        runs[rollback] = pipeline.roll_back(None if is_former else profile("rollback"))
        if not (options.no_rsync or case.is_tenth):
            with workspace() as work:
                runs["rsync"] = ship_with_rsync(work, versions, lab, machines)
    return runs


def target(case: Case, run: str, scale: float) -> float | None:
    return ROWS[case.row].targets.get(run) if case == Case(case.row, MAIN_LINK) and scale == 1 else None


def show(case: Case, runs: dict[str, Shipment], scale: float) -> None:
    def cell(used: Usage, run: str) -> str:
        return f"{used.cpu:.2f}" + ("" if run == "rsync" else f" ({used.read / 1e6:,.0f} / {used.written / 1e6:,.0f})")

    for run, each in runs.items():
        ratio = ""
        if "rsync" in runs and run not in ("rsync", "rollback", former("rollback")):
            ratio = f"{each.seconds / runs['rsync'].seconds:.2f}"
        details = [f"{each.receiving_cpu:.2f}", f"{each.encoding_cpu:.2f}", f"{each.usage['follower'].writes:,}"]
        if run == "rsync":
            details = [""] * len(details)
        row(
            case.name, str(case.link), run, f"{each.seconds:.2f}", f"{each.exit_seconds:.2f}", ratio,
            str(target(case, run, scale) or ""),
            *(f"{size / 1e6:.3f}" for size in (each.push_bytes, each.pull_bytes, each.link_bytes)),
            *(cell(each.usage[role], run) for role in ROLES), f"{each.total_cpu:.2f}", *details,
        )  # fmt: skip


def median_seconds(repeats: list[Shipment]) -> float:
    return statistics.median(each.seconds for each in repeats)


def median_bytes(repeats: list[Shipment]) -> float:
    return statistics.median(each.push_bytes + each.pull_bytes for each in repeats)


def median_memory(repeats: list[Shipment], role: str) -> float:
    return statistics.median(each.memory[role] for each in repeats)


def bounds(results: Results, scale: float) -> dict[str, tuple[float, float]]:
    """Each figure that has a bound, with that bound."""
    figures = {}
    for case, runs in results.items():
        for mode in (mode for mode in MODES if mode in runs):
            name, seconds = f"{case.name}, {case.link} Mbit/s, {mode}:", median_seconds(runs[mode])
            if "rsync" in runs and (most := target(case, mode, scale)):
                figures[f"{name} time over rsync's"] = (seconds / median_seconds(runs["rsync"]), most)
            if "rsync" in runs and (most := ROWS[case.row].byte_targets.get(mode)):
                figures[f"{name} bytes over rsync's"] = (median_bytes(runs[mode]) / median_bytes(runs["rsync"]), most)
            if before := runs.get(former(mode)):
                if case == Case(case.row, MAIN_LINK) and (most := ROWS[case.row].gains.get(mode)):
                    figures[f"{name} time over {FORMER_RELEASE}'s"] = (seconds / median_seconds(before), most)
                    for role in ROLES:
                        ratio = median_memory(runs[mode], role) / median_memory(before, role)
                        figures[f"{name} the {role}'s memory over {FORMER_RELEASE}'s"] = (ratio, MAX_MEMORY_OVER_FORMER)
                if case.needs_few_bytes:
                    ratio = median_bytes(runs[mode]) / median_bytes(before)
                    figures[f"{name} bytes over {FORMER_RELEASE}'s"] = (ratio, MAX_BYTES_OVER_FORMER)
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


def cpu_ratios(results: Results) -> dict[str, tuple[float, float]]:
    """Each ratio to the former release's CPU time, with its bound."""
    figures = {}
    for case, runs in results.items():
        for title, mode, seconds in ROWS[case.row].cpu_targets:
            if case != Case(case.row, MAIN_LINK) or former(mode) not in runs:
                continue
            now, before = (statistics.median(map(seconds, runs[run])) for run in (mode, former(mode)))
            require(now > 0 and before > 0, f"{case.row}: no CPU time was measured for {title}")
            name = f"{case.row}, {mode}: {title}, {now:.2f} CPU s over {before:.2f} of {FORMER_RELEASE}"
            figures[name] = (now / before, MAX_SLOWDOWN)
    return figures


def slowdowns_of(results: Results) -> Slowdowns:
    slowdowns = Slowdowns()
    for case, runs in results.items():
        for run in runs:
            if former(run) in runs:
                name = f"{case.name}, {case.link} Mbit/s, {run}"
                slowdowns.add(name, median_seconds(runs[run]), median_seconds(runs[former(run)]))
    return slowdowns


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
    settings = {"scale": options.scale}
    save_results(options.output, machine | settings | {"runs": runs})


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/bench ship", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    rows = parser.add_mutually_exclusive_group()
    rows.add_argument("--rows", nargs="+", choices=list(ROWS), default=DEFAULT_ROWS)
    rows.add_argument("--all", action="store_true", help="also the large rows and the other links")
    parser.add_argument("--jobs", nargs="+", choices=JOBS, default=JOBS[:2], help="(updates new-machines)")
    parser.add_argument("--second-pairs", action="store_true", help="add another set of libraries and another jar")
    parser.add_argument("--cpu-ratios", action="store_true", help="only the runs that the targets for CPU time need")
    add_former_flag(parser)
    parser.add_argument(
        "--links", nargs="+", type=int, choices=LINKS, default=[MAIN_LINK], help=f"in Mbit/s ({MAIN_LINK})"
    )
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES)
    parser.add_argument("--repeats", type=int, default=1, help="runs of each kind, of which the median counts (1)")
    parser.add_argument("--no-rsync", action="store_true")
    parser.add_argument("--no-rollback", action="store_true")
    parser.add_argument("--settings", nargs="+", choices=SETTINGS, default=["one"])
    parser.add_argument("--scaling", action="store_true", help="also ship a tenth of each generated row")
    parser.add_argument("--scale", type=float, default=1.0, help="shrinks generated rows for a trial without targets")
    parser.add_argument("--perf", choices=ROLES, help="record this process in each timed run, beside the results")
    parser.add_argument("-o", "--output", type=Path, default=RESULTS, metavar="JSON", help="(.build/ship.json)")
    options = parser.parse_args()
    if not 0 < options.scale <= 1:
        parser.error("--scale must be above 0 and at most 1")
    if options.repeats < 1:
        parser.error("--repeats must be at least 1")
    if options.cpu_ratios:
        if options.no_former:
            parser.error("--cpu-ratios needs the former release; remove --no-former")
        options.no_rsync = options.no_rollback = True
        options.jobs = ["updates"]
        if not any(case.link == MAIN_LINK for case in plan(options)):
            parser.error(f"--cpu-ratios needs a tree, weights or a jar at {MAIN_LINK} Mbit/s")
    return options


def measure_updates(options: argparse.Namespace) -> Results:
    options.output.parent.mkdir(parents=True, exist_ok=True)
    header(
        "update", "Mbit/s", "run", "s", "exit, s", "over rsync", "target", "push, MB", "pull, MB", "link, MB", *ROLES,
        "all, CPU s", "server receives", "server encodes", "follower's write calls",
    )  # fmt: skip
    results: Results = {}
    for case in plan(options):
        results[case] = defaultdict(list)
        with workspace() as work:
            versions = ROWS[case.row].versions(work, options.scale / (10 if case.is_tenth else 1))
            for repeat in range(options.repeats):
                runs = measure(case, versions, options, repeat)
                show(case, runs, options.scale)
                for run, shipment in runs.items():
                    results[case][run].append(shipment)
        save(results, options)
    return results


def bench() -> str:
    options = parse_options()
    results = measure_updates(options) if "updates" in options.jobs else {}
    slowdowns = slowdowns_of(results)
    figures = bounds(results, options.scale) | cpu_ratios(results)
    programs = dict(zip(("this build", FORMER_RELEASE), builds(options), strict=False))
    if "new-machines" in options.jobs:
        figures |= measure_first_copies(programs, options.repeats, slowdowns)
    if "switches" in options.jobs:
        figures |= measure_rollbacks(programs, options.repeats)
    slowdowns.show()
    if figures:
        header("figure", "median", "at most")
    for name, (value, most) in figures.items():
        row(name, f"{value:,.{0 if value >= 100 else 2}f}", f"{most:,}")
    missed = over_target("-", figures) + [f"- {each}" for each in slowdowns.missed]
    require(not missed or options.scale < 1, "\n".join(["targets missed:", *missed]))
    return f"results in {options.output}" if results else "all targets are met"


if __name__ == "__main__":
    main(bench)
