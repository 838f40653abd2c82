"""tools/bench controller: the default settings beside fixed zstd levels and other programs, on each path of bulk data.

Each run has a new link and new servers, and ends with a comparison of the copy. Runs never overlap. The links have a
round trip of 20 ms, or 1 ms at 1 Gbit/s, and the hosts have the network settings of the Debian package. The falling
link changes after 20 MB, which is about half of the copy. On busy hosts, six endless loops compete for each processor.

  default  no flags
  fixed    each level of the row, with `--policy fixed`; the table shows the quickest, and level 3
  LEVEL    one zstd level, which the row need not list; `none` is no compression
  rsync    `rsync -az --zc=zstd` to a daemon, then `sync`; only for first copies, and without proxy or mirror
  tar      `tar | zstd --adapt` over one TCP connection, then `sync`; likewise
  former   the former release without flags; for patches, and for every row if it is named

  code         Django 5.2 without its translations, 8 MB
  source tree  all of Django 5.2, 23 MB
  JSON         botocore 1.44.5, 127 MB
  libraries    those of PyArrow 18.1, 122 MB
  packages     Django 5.1 to 5.2, and the libraries of NumPy 2.1.3 to 2.2.0 and pandas 2.2.2 to 2.2.3, 90 MB

For example, `controller deploy-20 --contenders default 9 --traces DIR` makes two runs, and keeps their traces for
`tools/bench plot`; only `publish` and a server that answers a pull write any. `tools/bench chart controller` draws the
saved results.
"""

import argparse
import functools
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
import bulk_paths
from arrivals import check_lab
from bulk_paths import Sender, Site
from bulk_peers import copy_with_rsync, copy_with_tar
from bulk_trial import Cost, Link, RateChange, new_trial
from controller_results import DEFAULT, FORMER, NAMED, NO_CODEC, RESULTS, RSYNC, TAR, Results, RowResult, cell, show
from lab import why_not
from real_artifacts import cached_pair
from slowdowns import in_turns
from streamdiff_tools import BINARY, main, require
from update_data import Versions, json_tree, libraries, pandas_libraries, source_tree, wheel
from versions import FORMER_RELEASE, former_binary

FIXED = "fixed"
LEVELS = (NO_CODEC, *(str(level) for level in range(-7, 20) if level))
PEERS = {RSYNC: copy_with_rsync, TAR: copy_with_tar}
# A selection of rows or contenders does not overwrite the results of a whole pass.
PARTIAL_RESULTS = RESULTS.with_stem("controller-partial")
# From this rate on, in Mbit/s, a fixed level gets the largest chunks. The usual 64 KiB would cost it processor time.
LARGE_CHUNKS_FROM = 200


class Data(NamedTuple):
    title: str
    # Returns a tree, or the two versions for a patch.
    fetch: Callable[[], Any]


def python_code() -> Path:
    def build(whole: Path, tree: Path) -> None:
        shutil.copytree(whole, tree, ignore=shutil.ignore_patterns("locale"), dirs_exist_ok=True)

    return cached_pair("django-code", build, *source_tree(Path()))[1]


def updated_packages() -> Versions:
    """No package alone has a patch of 3 MB in which most of the content is reused."""

    def build(packages: tuple[Path, ...], tree: Path) -> None:
        for package in packages:
            shutil.copytree(package, tree, dirs_exist_ok=True)

    old, new = zip(*(pair(Path()) for pair in (source_tree, libraries, pandas_libraries)), strict=True)
    return cached_pair("packages", build, old, new)


CODE = Data("code", python_code)
SOURCE = Data("source tree", lambda: source_tree(Path())[1])
JSON = Data("JSON", lambda: json_tree(Path())[1])
LIBRARIES = Data("libraries", lambda: wheel("pyarrow", "18.1.0", r"\.so\b"))
UPDATE = Data("packages", updated_packages)


class Row(NamedTuple):
    title: str
    path: Callable[[Site, Any], None]
    data: Data
    link: Link
    levels: tuple[str, ...]

    @property
    def is_patch(self) -> bool:
        return self.path is bulk_paths.publish_patch


OFFICE = Link(20)
RACK = Link(1000, rtt_milliseconds=1)
BUSY_RACK = RACK._replace(busy_loops=6)
FALLING = Link(200, change=RateChange(after_bytes=20_000_000, megabits=40))
OFFICE_LEVELS = ("3", "9", "12")
RACK_LEVELS = (NO_CODEC, "-1", "1", "3")
ROWS = {
    "publish-2": Row("`publish`", bulk_paths.first_publish, CODE, Link(2), ("3", "12", "17")),
    "publish-50": Row("`publish`", bulk_paths.first_publish, JSON, Link(50), ("3", "6", "9")),
    "publish-1000": Row("`publish`", bulk_paths.first_publish, JSON, RACK, RACK_LEVELS),
    "publish-busy": Row("`publish`", bulk_paths.first_publish, JSON, BUSY_RACK, (NO_CODEC, "1")),
    "deploy-20": Row("`deploy`", bulk_paths.first_deploy, SOURCE, OFFICE, OFFICE_LEVELS),
    "deploy-1000": Row("`deploy`", bulk_paths.first_deploy, LIBRARIES, RACK, RACK_LEVELS),
    "deploy-falling": Row("`deploy`", bulk_paths.first_deploy, LIBRARIES, FALLING, ("3", "6", "9")),
    "snapshot": Row("pull of a snapshot", bulk_paths.pull_snapshot, LIBRARIES, Link(200), ("1", "3", "6")),
    "follower": Row("follower", bulk_paths.replicate, SOURCE, OFFICE, OFFICE_LEVELS),
    "mirror-source": Row("mirror at its source", bulk_paths.mirror_at_source, SOURCE, OFFICE, OFFICE_LEVELS),
    "mirror-target": Row("mirror at its target", bulk_paths.mirror_at_target, SOURCE, OFFICE, OFFICE_LEVELS),
    "haproxy-tcp": Row("`deploy`, HAProxy with TCP", bulk_paths.behind_tcp_proxy, SOURCE, OFFICE, OFFICE_LEVELS),
    "haproxy-h2": Row("`deploy`, HAProxy with HTTP/2", bulk_paths.behind_h2_proxy, SOURCE, OFFICE, OFFICE_LEVELS),
    "patch-2": Row("`publish` of a patch", bulk_paths.publish_patch, UPDATE, Link(2), ("3", "17")),
    "patch-200": Row("`publish` of a patch", bulk_paths.publish_patch, UPDATE, Link(200), ("3", "9")),
}


def contenders_of(row: Row, chosen: list[str] | None) -> list[str]:
    names = chosen or [DEFAULT, FIXED, *([FORMER] if row.is_patch else PEERS)]
    expanded = [each for name in names for each in (row.levels if name == FIXED else [name])]
    return [name for name in dict.fromkeys(expanded) if not (row.is_patch and name in PEERS)]


def sender_of(contender: str, link: Link, traces: Path | None) -> Sender:
    if contender == DEFAULT:
        return Sender(BINARY, (), traces)
    if contender == FORMER:
        return Sender(former_binary(), (), traces)
    fixed = ("--policy", "fixed", "--chunk", "1MiB" if link.megabits >= LARGE_CHUNKS_FROM else "64KiB")
    if contender == NO_CODEC:
        return Sender(BINARY, (*fixed, "--codec", "none"), traces)
    return Sender(BINARY, (*fixed, "--codec", "zstd", "--level", contender, "--level-max", contender), traces)


@functools.cache
def measure_peer(contender: str, data: Data, link: Link, repeat: int) -> Cost:
    """Rows with the same data and link share each repeat, because the other programs have only one path."""
    with new_trial(link) as trial:
        PEERS[contender](trial, data.fetch())
        check_lab(trial.lab, contender, allows_unsound=True)
    return trial.cost


def measure(name: str, contender: str, repeat: int, all_traces: Path | None) -> Cost:
    row = ROWS[name]
    if contender in PEERS:
        return measure_peer(contender, row.data, row.link, repeat)
    traces = all_traces and all_traces.resolve() / f"{name}_{contender}_{repeat + 1}"
    if traces:
        shutil.rmtree(traces, ignore_errors=True)
        traces.mkdir(parents=True)
    with new_trial(row.link) as trial:
        row.path(Site(trial, sender_of(contender, row.link, traces)), row.data.fetch())
        check_lab(trial.lab, name, allows_unsound=True)
    return trial.cost


def measure_row(name: str, options: argparse.Namespace) -> RowResult:
    row = ROWS[name]
    costs: dict[str, list[Cost]] = {contender: [] for contender in contenders_of(row, options.contenders)}
    for repeat in range(options.repeats):
        for contender in in_turns(costs, repeat):
            cost = measure(name, contender, repeat, options.traces)
            costs[contender].append(cost)
            print(f"  {name}, {contender}: {cell(cost)}", file=sys.stderr, flush=True)
    return RowResult(row.title, row.data.title, row.link.title, costs)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/bench controller", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"of {', '.join(ROWS)} (all)")
    parser.add_argument("--contenders", nargs="+", choices=[*NAMED, FIXED, *LEVELS], metavar="NAME", help="(all)")
    parser.add_argument("--repeats", type=int, default=1, help="runs of each contender, of which the median counts (1)")
    parser.add_argument("--traces", type=Path, metavar="DIR", help="keep each run's traces in DIR/ROW_CONTENDER_REPEAT")
    saved = f"(.build/{RESULTS.name}, or {PARTIAL_RESULTS.name} for a selection)"
    parser.add_argument("-o", "--output", type=Path, metavar="JSON", help=saved)
    options = parser.parse_args()
    for name in options.rows:
        if name not in ROWS:
            parser.error(f"there is no row '{name}'; choose from {', '.join(ROWS)}")
    if options.repeats < 1:
        parser.error("--repeats must be at least 1")
    options.output = options.output or (PARTIAL_RESULTS if options.rows or options.contenders else RESULTS)
    return options


def bench() -> str:
    options = parse_options()
    reason = why_not()
    require(reason is None, f"no lab on this machine: {reason}")
    results = Results.on_this_host(options.repeats, FORMER_RELEASE)
    for name in options.rows or ROWS:
        results.rows.append(measure_row(name, options))
        results.save(options.output)
    show(results)
    print()
    return f"results in {options.output}"


if __name__ == "__main__":
    main(bench)
