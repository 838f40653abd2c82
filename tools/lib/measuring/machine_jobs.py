"""The parts of `tools/bench ship` that are no update: first copies for new machines, and the switch of a rollback."""

import statistics
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path

from lab import Lab
from new_machines import Arrival, with_nginx, with_rsync, with_streamdiff
from shipping import Pipeline, workspace
from slowdowns import Slowdowns, in_turns
from tables import header, row
from update_data import json_tree, small_files, source_tree

# Each figure with its bound.
Figures = dict[str, tuple[float, float]]

LINK = ("--rate", "200mbit", "--rtt", "20ms")
ALONE, TEN, LATER = "one machine", "ten at once", "one more after those"
SERVER_CPU = {TEN: 3.0, LATER: 0.06}
# For a rollback after a pause, and one as soon as `publish` has returned.
SWITCH_CPU = {"Django": (0.08, 0.25), "50,000 files": (0.25, 0.4)}


def measure_first_copies(programs: Mapping[str, Path], repeats: int, slowdowns: Slowdowns) -> Figures:
    """`programs` has this build first."""
    tree = json_tree(Path())[1]
    runs: dict[tuple[str, str], list[Arrival]] = defaultdict(list)
    for repeat in range(repeats):
        for name, binary in in_turns(programs.items(), repeat):
            for cases, waves in (([ALONE], [1]), ([TEN, LATER], [10, 1])):
                with Lab(*LINK) as lab, workspace() as work:
                    for case, arrival in zip(cases, with_streamdiff(work, tree, lab, waves, binary), strict=True):
                        runs[case, name].append(arrival)
        for name, peer in (("rsync", with_rsync), ("nginx", with_nginx)):
            for case, machines in ((ALONE, 1), (TEN, 10)):
                with Lab(*LINK) as lab, workspace() as work:
                    runs[case, name].append(peer(work, tree, lab, machines))
    medians = {key: Arrival._make(map(statistics.median, zip(*each, strict=True))) for key, each in runs.items()}
    header("first copy of the JSON tree", "program", "s", "server, CPU s", "MB for each machine")
    for case in (ALONE, TEN, LATER):
        for name in (name for other, name in medians if other == case):
            seconds, cpu, carried = medians[case, name]
            row(case, name, f"{seconds:.2f}", f"{cpu:.2f}", f"{carried / 1e6:.1f}")
    own, *others = programs
    for case in (ALONE, TEN, LATER) if others else ():
        slowdowns.add(f"first copy, {case}", medians[case, own].seconds, medians[case, others[0]].seconds)
    return {f"{case}: the server's CPU s": (medians[case, own].server_cpu, most) for case, most in SERVER_CPU.items()}


def measure_rollbacks(programs: Mapping[str, Path], repeats: int) -> Figures:
    figures = {}
    header("a machine's CPU s until its rollback has switched", *programs)
    for title, targets in SWITCH_CPU.items():
        with workspace() as data, Lab(*LINK) as lab:
            versions = source_tree(data) if title == "Django" else small_files(data, 1)
            for at_once, most in zip((False, True), targets, strict=True):
                runs = defaultdict(list)
                for repeat in range(repeats):
                    for name, binary in in_turns(programs.items(), repeat):
                        with workspace() as work, Pipeline(work, versions, lab, 1, binary) as pipeline:
                            pipeline.start()
                            runs[name].append(pipeline.cpu_until_rollback(at_once))
                medians = [statistics.median(runs[name]) for name in programs]
                case = f"{title}, {'at once' if at_once else 'after a pause'}"
                row(case, *(f"{each:.2f}" for each in medians))
                figures[f"rollback of {case}: CPU s"] = (medians[0], most)
    return figures
