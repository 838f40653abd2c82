"""`tools/bench sync_links tree`: the time of a whole first push of a source tree, beside rsync."""

import argparse
import hashlib
import json
import os
import shutil
import statistics
import sys
import time
from pathlib import Path
from typing import NamedTuple

import adaptation
from arrivals import check_lab
from lab import Lab, served
from rsync import Rsync
from streamdiff_tools import BINARY, require, scratch, trees
from tables import header, row

# By link, the highest ratio to rsync's time.
TARGETS = {"zones": 0.8, "continent": 0.8, "mobile": 0.8, "satellite": 0.8, "rack": 1.5}
RSYNC_FLAGS = ("-az", "--zc=zstd")

# By path: the digest and mode of a file, or the target of a symbolic link.
Contents = dict[str, tuple[str, int] | str]


class Push(NamedTuple):
    # Of the whole program.
    seconds: float
    sent_bytes: int
    # What its socket ended with.
    congestion: str


def contents(tree: Path) -> Contents:
    found: Contents = {}
    for path in sorted(tree.rglob("*")):
        if path.is_symlink():
            found[str(path.relative_to(tree))] = os.readlink(path)
        elif path.is_file():
            found[str(path.relative_to(tree))] = hashlib.sha256(path.read_bytes()).hexdigest(), path.stat().st_mode
    return found


def require_arrived(tool: str, tree: Path, expected: Contents) -> None:
    found = contents(tree)
    wrong = sorted(name for name in expected.keys() | found.keys() if expected.get(name) != found.get(name))
    require(not wrong, f"{tool}: {len(wrong)} of {len(expected)} files are not what was sent, the first: {wrong[:3]}")


def push_ours(lab: Lab, work: Path, tree: Path, expected: Contents, trace: Path) -> Push:
    with served(lab, work / "state") as (_, remote):
        started = time.monotonic()
        summary = lab.left.run(BINARY, "push", tree, *remote, "--json", "--trace", trace, timeout=600)
        seconds = time.monotonic() - started
        lab.right.run(BINARY, "pull", work / "back", *remote, timeout=600)
        require_arrived("streamdiff", work / "back", expected)
    shutil.rmtree(work / "back")
    steps = map(json.loads, trace.read_text().splitlines())
    algorithms = [step["congestion"] for step in steps if step["kind"] == "decision" and "congestion" in step]
    return Push(seconds, json.loads(summary)["bytes_sent"], algorithms[-1])


def push_rsync(lab: Lab, daemon: Rsync, tree: Path, expected: Contents) -> Push:
    daemon.clear()
    seconds, sent_bytes = daemon.push(tree, *RSYNC_FLAGS)
    require_arrived("rsync", daemon.target, expected)
    return Push(seconds, sent_bytes, lab.ready["congestion"])


def measure(link: str, tree: Path, expected: Contents, options: argparse.Namespace) -> list[tuple[Push, Push]]:
    """Returns pairs of our push and rsync's. The two take turns to go first."""
    flags = adaptation.flags(link) + (["--congestion", options.congestion] if options.congestion else [])
    pairs = []
    with Lab(*flags) as lab, scratch() as directory:
        work = Path(directory)
        daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command)
        try:
            for number in range(options.repeats):
                trace = (options.traces or work) / f"sync_links-{link}-{number}.ndjson"
                earlier = push_rsync(lab, daemon, tree, expected) if number % 2 else None
                ours = push_ours(lab, work, tree, expected, trace)
                pairs.append((ours, earlier or push_rsync(lab, daemon, tree, expected)))
                text = ", ".join(f"{each.seconds:.2f} s {each.sent_bytes} B {each.congestion}" for each in pairs[-1])
                print(f"  {link} {number + 1}: ours and rsync's {text}", file=sys.stderr, flush=True)
            check_lab(lab, link, options.allow_unsound)
        finally:
            daemon.stop()
    return pairs


def bench(options: argparse.Namespace) -> str:
    _, tree, name = trees()
    expected = contents(tree)
    require(expected, f"nothing to push in {tree}")
    results = {link: measure(link, tree, expected, options) for link in options.links}
    print(f"{name}, {len(expected)} files, medians of {options.repeats} pairs; rsync {' '.join(RSYNC_FLAGS)}")
    details = ("MB sent", "congestion control")
    header("link", "ours, s", *details, "rsync, s", *details, "ratio", "at most", "holds")
    missed = []
    for link, pairs in results.items():
        ratio = statistics.median(ours.seconds / theirs.seconds for ours, theirs in pairs)
        cells = []
        for pushes in zip(*pairs, strict=True):
            seconds = statistics.median(each.seconds for each in pushes)
            algorithms = "/".join(sorted({each.congestion for each in pushes}))
            cells += [f"{seconds:.2f}", f"{pushes[-1].sent_bytes / 1e6:.2f}", algorithms]
        holds = ratio <= TARGETS[link]
        row(link, *cells, f"{ratio:.2f}", str(TARGETS[link]), "yes" if holds else "**no**")
        if not holds:
            missed.append(f"{link} {ratio:.2f}, wanted {TARGETS[link]}")
    require(not missed, f"slower than wanted: {'; '.join(missed)}")
    return f"{len(results)} links"
