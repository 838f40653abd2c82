"""tools/bench real_releases [SERIES…]: publishes successive releases from PyPI, and broken builds of them.

A release must pass without a warning, unless it drops most of its content, changes its layout, or adds a key. Its
dry run, which has no local cache, must end like the real one, which may send a patch. A broken build must be refused
wherever the former release refuses it. Each program has a server and a cache of its own.
"""

import argparse
import itertools
import os
import random
import re
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from registry_releases import SERIES, Series
from streamdiff_tools import BINARY, Server, main, require, scratch
from tables import header, row
from versions import former_binary

REFUSED = 5
SERIES_AT_ONCE = 2
DOWNLOADS_AT_ONCE = 4
# A site, a package and an sdist, whose layouts no other project here has.
OTHER_PROJECTS = (SERIES["mkdocs-material"], SERIES["tornado"], SERIES["tzdata-sdist"])
# A warning may continue on indented lines.
WARNING = re.compile(r"^streamdiff: warning: (.*(?:\n .*)*)", re.MULTILINE)
COLUMNS = (
    "updates",
    "refused",
    "falsely",
    "falsely by the former",
    "refused keys",
    "false warnings",
    "broken builds",
    "broken refused",
    "by the former",
    "only by the former",
)


class Verdict(NamedTuple):
    is_refused: bool
    stderr: str
    warnings: list[str]
    # The lines of an ignore file that the refusal offers. The former release begins them with "!".
    patterns: list[str]


@dataclass
class Publisher:
    """One program with its server, its keyspace and its local cache."""

    server: Server
    keyspace: str
    cache: Path

    def publish(self, source: Path, *flags: str, cache: Path | None = None) -> Verdict:
        command = [self.server.binary, "publish", source, self.keyspace, "--json", "--server", self.server.address]
        environment = os.environ | {"STREAMDIFF_CACHE_DIR": str(cache or self.cache)}
        done = subprocess.run([*command, *flags], capture_output=True, text=True, env=environment, timeout=300)
        require(done.returncode in (0, REFUSED), f"{self.keyspace}: exit {done.returncode}: {done.stderr}")
        patterns = [line for line in done.stderr.splitlines() if line.startswith(("/", "!"))]
        return Verdict(done.returncode == REFUSED, done.stderr.strip(), WARNING.findall(done.stderr), patterns)

    def dry_run(self, source: Path) -> Verdict:
        with scratch(directory=self.cache.parent) as empty_cache:
            return self.publish(source, "--dry-run", cache=Path(empty_cache))

    def release(self, source: Path) -> Verdict:
        """Overrides a refusal afterwards, so that the next release follows this one."""
        verdict = self.publish(source)
        if verdict.is_refused:
            flags = ["--allow=secrets"] if verdict.patterns else []
            forced = self.publish(source, "--delete-anyway", *flags)
            require(not forced.is_refused, f"{self.keyspace}: refused despite --delete-anyway: {forced.stderr}")
        return verdict


def thirds(build: Path, seed: str) -> Iterator[tuple[str, list[Path]]]:
    """Yields the files that remain of `build` after a failure, each time with a description."""
    sizes = {path: path.stat().st_size for path in sorted(build.rglob("*")) if path.is_file()}
    files, total = list(sizes), sum(sizes.values())
    count = len(files) // 3
    sums = itertools.accumulate(sizes.values())
    choices = {
        "the first third of the files": files[:count],
        "the last third of the files": files[len(files) - count :],
        "a random third of the files": random.Random(seed).sample(files, count),
        "the first third of the bytes": [path for path, end in zip(files, sums, strict=True) if end <= total / 3],
    }
    for name, kept in choices.items():
        if kept:
            share = sum(sizes[path] for path in kept) / total
            yield f"{name} ({len(kept)} of {len(files)} files, {share:.0%} of the bytes)", kept


@dataclass
class Trial:
    """Runs one series with both programs, and collects the results."""

    series: Series
    present: Publisher
    former: Publisher
    work: Path
    counts: Counter[str] = field(default_factory=Counter)
    notes: list[str] = field(default_factory=list)
    misses: list[str] = field(default_factory=list)

    def run(self, wrong_sources: dict[str, Path]) -> None:
        """Tries the broken forms of each release against the one before, and those of the first against itself."""
        project = self.work / "project"
        first = self.series.versions[0]
        for previous, version in itertools.pairwise(("", *self.series.versions)):
            shutil.rmtree(project, ignore_errors=True)
            build = self.series.unpack(version, project / "dist")
            (project / "README.md").write_text("The build is in dist.\n")
            if previous:
                self.try_broken_forms(build, version, previous)
            self.release(build, version, is_update=bool(previous))
            if not previous:
                self.try_broken_forms(build, first, first)
                for name, source in wrong_sources.items():
                    self.try_broken(source, f"{name} after {first}")

    def release(self, build: Path, version: str, is_update: bool) -> None:
        label = f"{self.series.name} {version}"
        dry_run = self.present.dry_run(build)
        verdict = self.present.release(build)
        former = self.former.release(build)
        reason = self.series.refusable.get(version)
        if key := self.series.new_keys.get(version):
            reason = f"adds the key {key}"
            self.counts["refused keys"] += len(verdict.patterns)
            if not any(line.endswith(key) for line in verdict.patterns):
                self.misses.append(f"{label} gets no line for {key}: {verdict.stderr}")
        self.counts["updates"] += is_update
        self.counts["refused"] += verdict.is_refused
        if reason:
            self.notes.append(f"{label} {reason}: {'refused' if verdict.is_refused else 'accepted'}")
        else:
            self.counts["falsely by the former"] += former.is_refused
            if verdict.is_refused:
                self.miss("falsely", f"{label} is refused: {verdict.stderr}")
        if dry_run.is_refused != verdict.is_refused:
            self.misses.append(f"{label}: only the {'dry' if dry_run.is_refused else 'real'} run is refused")
        for warning in dict.fromkeys(verdict.warnings + dry_run.warnings):
            self.miss("false warnings", f"{label} gets a false warning: {warning}")

    def try_broken_forms(self, build: Path, version: str, published: str) -> None:
        label = f"{version} after {published}"
        self.try_broken(build.parent, f"{label}: the parent directory")
        for name, files in thirds(build, f"{self.series.name} {version}"):
            with scratch(directory=self.work) as part:
                for file in files:
                    link = Path(part, file.relative_to(build))
                    link.parent.mkdir(parents=True, exist_ok=True)
                    link.hardlink_to(file)
                self.try_broken(Path(part), f"{label}: {name}")

    def try_broken(self, source: Path, label: str) -> None:
        present, former = (publisher.dry_run(source).is_refused for publisher in (self.present, self.former))
        self.counts["broken builds"] += 1
        self.counts["broken refused"] += present
        self.counts["by the former"] += former
        if former and not present:
            self.miss("only by the former", f"{self.series.name} {label} is refused only by the former")

    def miss(self, column: str, message: str) -> None:
        self.counts[column] += 1
        self.misses.append(message)


def download(chosen: list[Series]) -> None:
    # Series may share an archive, which two threads must not download at once.
    wanted = [(series, version) for series in chosen for version in series.versions]
    wanted += [(series, series.versions[0]) for series in OTHER_PROJECTS]
    distinct = {(series.package, version, series.form == "sdist"): (series, version) for series, version in wanted}
    with ThreadPoolExecutor(DOWNLOADS_AT_ONCE) as pool:
        list(pool.map(lambda release: release[0].archive(release[1]), distinct.values()))


def run_trials(chosen: list[Series], work: Path) -> Iterator[Trial]:
    """Yields each trial when it is complete."""
    empty = work / "empty"
    empty.mkdir()
    others = [(other, other.unpack(other.versions[0], work / "others" / other.name)) for other in OTHER_PROJECTS]
    with (
        Server(work / "present", binary=BINARY) as present,
        Server(work / "former", binary=former_binary()) as former,
        ThreadPoolExecutor(SERIES_AT_ONCE) as pool,
    ):

        def run_trial(series: Series) -> Trial:
            wrong_sources = {
                f"the project {other.name}": tree for other, tree in others if other.package != series.package
            }
            with scratch(directory=work) as own:
                trial = Trial(
                    series,
                    Publisher(present, series.name, Path(own, "present-cache")),
                    Publisher(former, series.name, Path(own, "former-cache")),
                    Path(own),
                )
                trial.run({"an empty directory": empty} | wrong_sources)
            return trial

        yield from pool.map(run_trial, chosen)


def bench() -> str:
    parser = argparse.ArgumentParser(prog="tools/bench real_releases")
    parser.add_argument("series", nargs="*", metavar="SERIES", help=f"the default is all: {', '.join(SERIES)}")
    names = parser.parse_args().series or SERIES
    if unknown := [name for name in names if name not in SERIES]:
        parser.error(f"there is no series {unknown[0]}; choose from {', '.join(SERIES)}")
    chosen = [series for name, series in SERIES.items() if name in names]
    download(chosen)

    start = time.monotonic()
    trials = []
    header("series", "bundler", *COLUMNS)
    with scratch() as work:
        for trial in run_trials(chosen, Path(work)):
            trials.append(trial)
            row(trial.series.name, trial.series.bundler or "", *(str(trial.counts[column]) for column in COLUMNS))
    totals = sum((trial.counts for trial in trials), Counter[str]())
    row("total", "", *(str(totals[column]) for column in COLUMNS))

    misses = [f"MISS {miss}" for trial in trials for miss in trial.misses]
    print("", *(note for trial in trials for note in trial.notes), *misses, sep="\n", flush=True)
    of_sites = sum(trial.counts["updates"] for trial in trials if trial.series.bundler)
    summary = (
        f"{totals['updates']} updates, {of_sites} of them of sites with hashed names, "
        f"and {totals['broken builds']} broken builds in {time.monotonic() - start:.0f} s"
    )
    require(not misses, f"{summary}; misses: {len(misses)}")
    return summary


if __name__ == "__main__":
    main(bench)
