"""tools/bench delta: bytes and time of an update, beside `rsync -az --checksum` and `zstd --patch-from`.

  files      each hop of an update to one large file, over 200 Mbit/s and 20 ms
  base       pushes of package trees with and without --base, over the same link
  trees      pushes and pulls of trees over 20 Mbit/s and 40 ms, with followers behind 40 Mbit/s
  huge       the change of the weights in a file of 4 GiB on loopback, with peak memory; needs 30 GB in TMPDIR
  models     each hop of an update to DistilBERT, which it downloads from huggingface.co, with CPU time and disk space
  mishaps    the bytes of a step of 100 MB of weights after each small mishap, on loopback
  long       that step at the end of a file of over 2^20 pieces, with peak memory; needs 35 GB in TMPDIR
  artifacts  pushes and pulls of a jar, a root, an image and more, over 100 Mbit/s and 20 ms, with CPU time

The default is files and base. All commands have default flags, and read every file, as rsync does. zstd shows what a
sender that holds both versions can reach. With --level-3, the part trees measures only the bytes of a push, on loopback
and at the compression level that rsync uses.
"""

import argparse
import contextlib
import json
import math
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from artifact_costs import ARTIFACTS, measure_routes, measure_rsync, measure_transfer
from follower_bytes import follower_cost
from lab import Lab, command, served
from large_updates import image, tar, weights
from memory import MIB, Sampler
from mishap_costs import measure_long_file, measure_mishaps
from published_repository import PublishedRepository
from real_models import UPDATES
from rsync import Rsync
from streamdiff_tools import BINARY, Server, main, processor_seconds, require, run_json, scratch, status
from tables import header, row
from transfer_cost import measure as measure_cpu
from update_data import Versions, database, fresh_copy, json_tree, libraries, renamed, source_tree

LEVEL_3 = ("--delta", "always", "--policy", "fixed", "--codec", "zstd", "--level", "3")
LINK = ("--rate", "20mbit", "--rtt", "40ms")
FAST_LINK = ("--rate", "200mbit", "--rtt", "20ms")
# Both followers share one link.
TWO_FAST_LINKS = ("--rate", "400mbit", "--rtt", "20ms")
UNLIMITED = ("--rate", "1000mbit", "--rtt", "2ms")


class Cost(NamedTuple):
    size: int
    seconds: float


class Change(NamedTuple):
    versions: Callable[[Path], Versions]
    # Targets for the bytes, as ratios to rsync's. That of a push is for --level-3.
    push: float
    pull: float
    follower: float
    # Where over half of the content gets another name.
    flags: tuple[str, ...] = ()


PULL_TIME = 0.6
CHANGES = {
    "json": Change(json_tree, 0.79, 0.35, 0.5),
    "source": Change(source_tree, 0.64, 0.35, 0.5),
    "libraries": Change(libraries, 0.9, 0.35, 0.5, ("--delete-anyway",)),
    "sqlite": Change(database, 0.2, 0.02, 0.1),
    "rename": Change(renamed, 0.05, 0.02, 0.1, ("--delete-anyway",)),
}
PACKAGES = ["json", "source", "libraries"]


class LargeFile(NamedTuple):
    title: str
    versions: Callable[[Path, float], Versions]
    # Targets in MB, and for the time of a pull as a ratio to rsync's.
    hop: float
    follower: float
    pull_time: float = math.inf


FILES = {
    "weights": LargeFile("generated bf16 weights, 0.74 % of them changed", weights, 6, 8, 0.5),
    "tar": LargeFile("tar of Django 5.1 and 5.2", tar, 0.7, 0.7),
    "image": LargeFile("ext4 image with the libraries of NumPy 2.1.3 and 2.2.0", image, 3, 3),
}
BASE_SHARE = 0.35
PUSH_SLOWDOWN = 1.25
REPEAT_SECONDS = 20
HUGE_BYTES = 4 << 30
HUGE_SHARE = 0.02
# The limit of `tools/bench fire` for either side.
HUGE_MEBIBYTES = 300
MISHAP_FACTOR = 2.5
LONG_PATCH_BYTES = 1_500_000
# A member gets at most this multiple of the client's bytes, and so many more.
MEMBER_BYTES = (3, 2_000_000)


def timed(lab: Lab | None, *arguments: object) -> tuple[str, float]:
    start = time.monotonic()
    done = subprocess.run(command(lab, *arguments), capture_output=True, text=True)
    require(done.returncode == 0, f"{arguments}: exit {done.returncode}: {done.stderr}{done.stdout[:1000]}")
    return done.stdout, time.monotonic() - start


def median(costs: list[Cost]) -> Cost:
    return Cost(int(statistics.median(each.size for each in costs)), statistics.median(each.seconds for each in costs))


class Updates:
    """Both programs' servers, which update one keyspace or directory from the old version to the new one."""

    def __init__(self, work: Path, versions: Versions, lab: Lab | None, server: Sequence[str], daemon: Rsync) -> None:
        self.work, self.lab, self.server, self.daemon = work, lab, server, daemon
        self.old, self.new = versions
        self.remote = daemon.url

    def ours(self, *arguments: object) -> tuple[Cost, Any]:
        output, seconds = timed(self.lab, BINARY, *arguments, *self.server, "--json")
        summary = json.loads(output)
        return Cost(summary["bytes_sent"] + summary["bytes_received"], seconds), summary

    def seed(self, *flags: str) -> Cost:
        """Pushes the old version without a cache, so that the next push does not find it as its base."""
        line = ("env", "STREAMDIFF_CACHE_DIR=", BINARY, "push", self.old, *flags, *self.server, "--json")
        output, seconds = timed(self.lab, *line)
        summary = json.loads(output)
        return Cost(summary["bytes_sent"] + summary["bytes_received"], seconds)

    def theirs(self, source: str, destination: str) -> Cost:
        start = time.monotonic()
        size = self.daemon.copy("-az", "--checksum", "--delete", source, destination)
        return Cost(size, time.monotonic() - start)

    def push(self, flags: Sequence[str]) -> tuple[Cost, Cost]:
        if self.lab:
            self.lab.set(*UNLIMITED)
        self.seed()
        if self.lab:
            self.lab.set(*LINK)
        fresh_copy(self.old, self.daemon.target)
        return self.ours("push", self.new, *flags)[0], self.theirs(f"{self.new}/", self.remote)

    def pull(self, flags: Sequence[str], needs_patch: bool = True) -> tuple[Cost, Cost]:
        """Each pull gets a new copy, so it has no scan cache and reads every file, as rsync does."""
        copy = fresh_copy(self.old, self.work / "copy")
        own, summary = self.ours("pull", copy, "--delete", *flags)
        require(summary["patches"] > 0 or not needs_patch, f"the pull used no patch: {summary}")
        timed(None, "diff", "-r", self.new, copy)
        return own, self.theirs(self.remote, f"{fresh_copy(self.old, copy)}/")


@contextlib.contextmanager
def updates(work: Path, versions: Versions, lab: Lab | None) -> Iterator[Updates]:
    daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command) if lab else Rsync(work)
    try:
        with served(lab, work / "state") as (_, server):
            yield Updates(work, versions, lab, server, daemon)
    finally:
        daemon.stop()


def zstd_patch_bytes(work: Path, versions: Versions) -> int:
    archives = [work / "old.tar", work / "new.tar"]
    for tree, archive in zip(versions, archives, strict=True):
        timed(None, "tar", "--sort=name", "--mtime=@0", "-cf", archive, "-C", tree, ".")
    timed(None, "zstd", "-q", "-3", "--long=28", f"--patch-from={archives[0]}", archives[1], "-o", work / "patch")
    return (work / "patch").stat().st_size


def measure(name: str, work: Path, repeats: int) -> list[str]:
    """Prints the row of one change, and returns the targets that it misses."""
    change = CHANGES[name]
    versions = change.versions(work)
    with Lab(*LINK) as lab, updates(work, versions, lab) as both:
        push, rsync_push = both.push(change.flags)
        pairs = [both.pull(change.flags) for _ in range(repeats)]
    pull, rsync = (median([pair[side] for pair in pairs]) for side in (0, 1))
    follower = follower_cost(work, *versions, push_flags=change.flags)
    ratios = {
        "push bytes": (push.size / rsync_push.size, 1.0),
        "push time": (push.seconds / rsync_push.seconds, math.inf),
        "pull bytes": (pull.size / rsync.size, change.pull),
        "pull time": (pull.seconds / rsync.seconds, PULL_TIME),
        "follower bytes": (follower.size / rsync.size, change.follower),
        "zstd": (zstd_patch_bytes(work, versions) / rsync.size, math.inf),
    }
    cells = " | ".join(f"{ratio:.3f}" for ratio, _ in ratios.values())
    print(f"| {name} | {rsync.size / 1e6:.2f} MB, {rsync.seconds:.2f} s | {cells} |", flush=True)
    return [f"{name} {what}" for what, (ratio, target) in ratios.items() if ratio > target]


def measure_level_3(name: str, work: Path) -> list[str]:
    change = CHANGES[name]
    with updates(work, change.versions(work), None) as both:
        own, rsync = both.push(LEVEL_3 + change.flags)
    print(f"| {name} | {rsync.size / 1e6:.2f} MB | {own.size / rsync.size:.3f} |", flush=True)
    return [f"{name} push bytes"] if own.size / rsync.size > change.push else []


def megabytes(size: float) -> str:
    return f"{size / 1e6:.{0 if size >= 1e8 else 2}f}"


def over_target(name: str, figures: dict[str, tuple[float, float]]) -> list[str]:
    return [f"{name} {what} ({value:.3g} > {most:.3g})" for what, (value, most) in figures.items() if value > most]


class Pushes(NamedTuple):
    plain: Cost
    without_deltas: Cost
    with_base: Cost

    @property
    def slowdown(self) -> float:
        return self.plain.seconds / self.without_deltas.seconds


def pushes(both: Updates, repeats: int, *flags: str) -> Pushes:
    """Pushes the new version over the old one in three ways. Only quick pushes are repeated, for their median."""
    assert both.lab
    lab = both.lab
    seeded: list[Cost] = []

    def push(*more: object) -> Cost:
        lab.set(*UNLIMITED)
        if seeded:
            timed(lab, BINARY, "drop", "default", "--yes", *both.server)
        seeded.append(both.seed(*flags))
        lab.set(*FAST_LINK)
        return both.ours("push", both.new, "--checksum", "--delete-anyway", *flags, *more)[0]

    start = time.monotonic()
    pairs = [(push(), push("--delta", "never"))]
    while len(pairs) < repeats and time.monotonic() - start < REPEAT_SECONDS:
        pairs.append((push(), push("--delta", "never")))
    plain, without_deltas = (median([pair[side] for pair in pairs]) for side in (0, 1))
    return Pushes(plain, without_deltas, push("--base", both.old))


def repository_bytes(work: Path, versions: Versions) -> tuple[int, int]:
    """Returns what the writer downloads with --base, and what a reader of the old version downloads."""
    old, new = versions
    repository = PublishedRepository(work / "publisher")

    def transfer(*arguments: object) -> Any:
        return json.loads(timed(None, *arguments, "--delete-anyway", "--json")[0])

    transfer(BINARY, "push", old, "--repo", repository.url, *repository.writing)
    pushed = transfer(BINARY, "push", new, "--base", old, "--repo", repository.url, *repository.writing)
    # The reader must not find the writer's indexes.
    reader = ("env", f"STREAMDIFF_CACHE_DIR={work / 'reader'}", BINARY)
    pulled = transfer(*reader, "pull", fresh_copy(old, work / "copy"), "--delete", *repository.reading)
    require(pulled["root"] == pushed["root"], f"the reader has another root than the writer: {pulled}")
    shutil.rmtree(repository.directory)
    return pushed["bytes_received"], pulled["bytes_received"]


def measure_file(name: str, work: Path, options: argparse.Namespace, times: list[list[str]]) -> list[str]:
    """Prints the bytes of each hop, adds a row to `times`, and returns the targets that it misses."""
    file = FILES[name]
    versions = file.versions(work, options.scale)
    with Lab(*FAST_LINK) as lab, updates(work, versions, lab) as both:
        push = pushes(both, options.repeats, "--atomic")
        fresh_copy(versions[1], both.daemon.target)
        pull, rsync = both.pull(("--delete-anyway",), needs_patch=False)
    follower = follower_cost(
        work, *versions, ("--atomic",), link=TWO_FAST_LINKS, update_flags=("--base", str(versions[0]))
    )
    writer, reader = repository_bytes(work, versions)
    sizes = [rsync.size, zstd_patch_bytes(work, versions), push.plain.size, push.with_base.size, follower.size]
    row(file.title, *map(megabytes, [*sizes, pull.size, reader, writer]))
    ratio = pull.seconds / rsync.seconds
    seconds = [f"{cost.seconds:.1f}" for cost in (*push, pull, rsync)]
    times.append([name, *seconds, f"{push.slowdown:.2f}", f"{ratio:.2f}"])
    return over_target(
        name,
        {
            "push --base, MB": (push.with_base.size / 1e6, file.hop),
            "follower, MB": (follower.size / 1e6, file.follower),
            "pull, MB": (pull.size / 1e6, file.hop),
            "repository reader, MB": (reader / 1e6, file.hop),
            "push time": (push.slowdown, PUSH_SLOWDOWN),
            "pull time": (ratio, file.pull_time),
        },
    )


def measure_base(name: str, work: Path, repeats: int) -> list[str]:
    with Lab(*FAST_LINK) as lab, updates(work, CHANGES[name].versions(work), lab) as both:
        push = pushes(both, repeats)
        fresh_copy(both.old, both.daemon.target)
        rsync = both.theirs(f"{both.new}/", both.remote)
    share = push.with_base.size / rsync.size
    row(name, megabytes(rsync.size), f"{push.plain.size / rsync.size:.3f}", f"{share:.3f}", f"{push.slowdown:.2f}")
    return over_target(name, {"push --base": (share, BASE_SHARE), "push time": (push.slowdown, PUSH_SLOWDOWN)})


def measure_huge(work: Path, scale: float) -> list[str]:
    old, new = weights(work, scale, HUGE_BYTES)
    size = (old / "weights.bin").stat().st_size
    repository = PublishedRepository(work / "publisher")
    missed = []

    def measure_hop(name: str, *arguments: object, server: Server | None = None) -> Any:
        line = command(None, BINARY, *arguments, "--delete-anyway", "--json")
        start = time.monotonic()
        with contextlib.ExitStack() as stack:
            process = stack.enter_context(subprocess.Popen(line, stdout=subprocess.PIPE))
            samplers = [stack.enter_context(Sampler(each.pid)) for each in (process, server) if each]
            output = process.communicate()[0]
        require(process.returncode == 0, f"{line}: exit {process.returncode}")
        summary = json.loads(output)
        # A repository stores the whole file again, so only its downloads count.
        share = (summary["bytes_received"] + (summary["bytes_sent"] if server else 0)) / size
        peaks = [sampler.peak // MIB for sampler in samplers]
        row(name, f"{share:.2%}", f"{time.monotonic() - start:.0f}", ", ".join(map(str, peaks)))
        missed.extend(over_target(f"huge {name}", {"share": (share, HUGE_SHARE), "MiB": (max(peaks), HUGE_MEBIBYTES)}))
        return summary["root"]

    header(f"{size / 2**30:.2f} GiB of generated weights", "share of the file", "s", "peak MiB: client, server")
    with Server(work / "state") as server:
        remote = ("--server", server.address)
        timed(None, BINARY, "push", old, "--atomic", *remote)
        roots = {measure_hop("push --base", "push", new, "--base", old, *remote, server=server)}
        roots.add(measure_hop("pull", "pull", fresh_copy(old, work / "copy"), "--delete", *remote, server=server))
    for directory in ("state", "copy"):
        shutil.rmtree(work / directory)
    writing = ("--repo", repository.url, *repository.writing)
    timed(None, BINARY, "push", old, *writing)
    roots.add(measure_hop("push --repo --base, download", "push", new, "--base", old, *writing))
    shutil.rmtree(new)
    roots.add(measure_hop("repository reader", "pull", old, "--delete", *repository.reading))
    require(len(roots) == 1, f"the hops ended at different roots: {roots}")
    return missed


def measure_model(name: str, work: Path, times: list[list[str]]) -> list[str]:
    """Prints the bytes of each hop, adds a row to `times`, and returns the targets that it misses."""
    title, make, target = UPDATES[name]
    old, new = versions = make(work)
    sizes: list[int] = []
    with Server(work / "state") as server:

        def hop(*arguments: object) -> str:
            def client() -> None:
                summary = run_json(*arguments, "--delete-anyway", server=server)
                sizes.append(summary["bytes_sent"] + summary["bytes_received"])

            cost = measure_cpu(client, lambda: processor_seconds(server.pid))
            return f"{cost.client_cpu:.1f} + {cost.server_cpu:.1f}"

        def stored() -> int:
            space = status(server)["space"][0]
            return int(space["content_bytes"] + space["history_bytes"])

        run_json("push", old, "--atomic", server=server)
        before = stored()
        seconds = [hop("push", new, "--base", old), hop("pull", fresh_copy(old, work / "copy"), "--delete")]
        timed(None, "diff", "-r", new, work / "copy")
        times.append([title, *seconds, megabytes(stored() - before)])
    shutil.rmtree(work / "state")
    daemon = Rsync(work)
    try:
        fresh_copy(old, daemon.target)
        rsync = daemon.push(new, "-az", "--checksum", "--delete")[1]
    finally:
        daemon.stop()
    flags = ("--atomic", "--delete-anyway")
    member = follower_cost(work, *versions, flags, link=TWO_FAST_LINKS, update_flags=("--base", str(old))).size
    size = sum(path.stat().st_size for path in new.rglob("*") if path.is_file())
    push, pull = sizes
    reader = repository_bytes(work, versions)[1]
    row(title, *map(megabytes, [size, rsync, zstd_patch_bytes(work, versions), push, member, pull, reader]))
    limits = {"push": (push, target * 1e6), "pull": (pull, target * 1e6), "repository": (reader, target * 1e6)}
    return over_target(name, limits | {"member": (member, MEMBER_BYTES[0] * push + MEMBER_BYTES[1])})


def measure_artifact(name: str, work: Path, times: list[list[str]]) -> list[str]:
    """Prints the bytes of each route, adds a row to `times`, and returns the targets that it misses."""
    artifact = ARTIFACTS[name]
    versions = artifact.versions()
    routes = measure_routes(work, versions, artifact.flags)
    rsync = measure_rsync(work, versions)
    zstd = measure_transfer(lambda: zstd_patch_bytes(work, versions))
    size = sum(path.lstat().st_size for path in versions[1].rglob("*") if path.is_file())
    row(artifact.title, megabytes(size), *(megabytes(each.size) for each in (*routes, rsync, zstd)))
    seconds = [f"{cost.client_cpu:.1f} + {cost.server_cpu:.1f} ({cost.seconds:.1f})" for _, cost in (*routes, rsync)]
    times.append([name, *seconds, f"{zstd.cost.cpu:.1f}"])
    return over_target(
        name,
        {
            "push, MB": (routes.push.size / 1e6, artifact.push_megabytes),
            "push over rsync": (routes.push.size / rsync.size, artifact.push_over_rsync),
            "push --base, MB": (routes.push_with_base.size / 1e6, artifact.patch_megabytes),
            "pull, MB": (routes.pull.size / 1e6, artifact.patch_megabytes),
        },
    )


def for_each(names: Sequence[str], measure_one: Callable[[str, Path], list[str]]) -> list[str]:
    missed = []
    for name in names:
        with scratch() as directory:
            missed += measure_one(name, Path(directory))
    return missed


def files_part(options: argparse.Namespace) -> list[str]:
    times: list[list[str]] = []
    header(
        "MB", "rsync", "zstd --patch-from", "push", "push --base", "each follower, with --base", "pull",
        "repository reader", "download of push --repo --base",
    )  # fmt: skip
    missed = for_each(options.files, lambda name, work: measure_file(name, work, options, times))
    header(
        "seconds", "push", "push --delta never", "push --base", "pull", "rsync's pull", "push over --delta never",
        "pull over rsync",
    )  # fmt: skip
    for cells in times:
        row(*cells)
    return missed


def base_part(options: argparse.Namespace) -> list[str]:
    header("package tree", "rsync, MB", "push over rsync", "push --base over rsync", "push time over --delta never")
    return for_each(options.changes or PACKAGES, lambda name, work: measure_base(name, work, options.repeats))


def trees_part(options: argparse.Namespace) -> list[str]:
    names = options.changes or list(CHANGES)
    columns = ["change", "rsync", "push, bytes"]
    if options.level_3:
        header(*columns)
        return for_each(names, measure_level_3)
    header(*columns, "push, time", "pull, bytes", "pull, time", "each follower, bytes", "zstd --patch-from")
    return for_each(names, lambda name, work: measure(name, work, options.repeats))


def huge_part(options: argparse.Namespace) -> list[str]:
    with scratch() as directory:
        return measure_huge(Path(directory), options.scale)


def models_part(options: argparse.Namespace) -> list[str]:
    times: list[list[str]] = []
    header("MB", "size", "rsync", "zstd --patch-from", "push --base", "each member", "pull", "repository reader")
    missed = for_each(options.models, lambda name, work: measure_model(name, work, times))
    header("update", "CPU s of push --base, client + server", "of the pull", "MB more on the server's disk")
    for cells in times:
        row(*cells)
    return missed


def mishaps_part(options: argparse.Namespace) -> list[str]:
    header("mishap", "MB", "over the undisturbed pull")
    missed, clean = [], 0
    with scratch() as directory:
        for name, size in measure_mishaps(Path(directory), options.scale):
            clean = clean or size
            row(name, megabytes(size), f"{size / clean:.2f}")
            missed += over_target(name, {"over the undisturbed pull": (size / clean, MISHAP_FACTOR)})
    return missed


def long_part(options: argparse.Namespace) -> list[str]:
    header("a file of over 2^20 pieces", "MB", "peak MiB: client, server")
    missed = []
    with scratch() as directory:
        for name, size, peaks in measure_long_file(Path(directory), options.scale):
            row(name, megabytes(size), ", ".join(map(str, peaks)))
            missed += over_target(name, {"bytes": (size, LONG_PATCH_BYTES), "MiB": (max(peaks), HUGE_MEBIBYTES)})
    return missed


def artifacts_part(options: argparse.Namespace) -> list[str]:
    times: list[list[str]] = []
    transfers = ("push", "push --base", "pull", "rsync -azHcy")
    header("MB", "size", *transfers, "zstd --patch-from")
    missed = for_each(options.artifacts, lambda name, work: measure_artifact(name, work, times))
    header("CPU s, client + server (elapsed s)", *transfers, "tar and zstd --patch-from")
    for cells in times:
        row(*cells)
    return missed


PARTS = {
    "files": files_part,
    "base": base_part,
    "trees": trees_part,
    "huge": huge_part,
    "models": models_part,
    "mishaps": mishaps_part,
    "long": long_part,
    "artifacts": artifacts_part,
}


def bench() -> None:
    parser = argparse.ArgumentParser(
        prog="tools/bench delta", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--parts", nargs="+", choices=list(PARTS))
    parser.add_argument("--files", nargs="+", choices=list(FILES), default=list(FILES), help="rows of the part files")
    parser.add_argument("--models", nargs="+", choices=list(UPDATES), default=list(UPDATES), help="rows of models")
    parser.add_argument(
        "--artifacts", nargs="+", choices=list(ARTIFACTS), default=list(ARTIFACTS), help="rows of the part artifacts"
    )
    parser.add_argument("--changes", nargs="+", choices=list(CHANGES), help="rows of the parts base and trees")
    parser.add_argument("--scale", type=float, default=1.0, help="shrinks the large files for a trial without targets")
    parser.add_argument("--repeats", type=int, default=3, help="pairs of timed runs, of which the median counts")
    parser.add_argument("--level-3", action="store_true", help="measure pushes at a fixed level, without a link")
    options = parser.parse_args()
    if not 0 < options.scale <= 1:
        parser.error("--scale must be above 0 and at most 1")
    missed = []
    for part in options.parts or (["trees"] if options.level_3 else ["files", "base"]):
        missed += PARTS[part](options)
    require(not missed or options.scale < 1, f"targets missed: {', '.join(missed)}")


if __name__ == "__main__":
    main(bench)
