"""tools/bench repo: repositories beside restic, on MinIO and nginx over loopback.

  update   bytes and requests to store and to fetch Django 5.1 to 5.2
  bulk     time and memory to back up and restore 1 GB
  resume   what a push of 1 GB uploads after it was killed at two thirds, and the CPU time of a push of new data
  rounds   a round of ten changed keys in a small and a large keyspace
  pollers  a release to 10 and to 1,000 pollers behind two caches: the load on the bucket and on a site's link

Both programs encrypt in `bulk`. Every result is compared with its source. Exits with 1 if a target is missed.
"""

import argparse
import collections
import contextlib
import json
import os
import random
import resource
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1].glob("lib/*/"))
from background_command import BackgroundCommand
from faulty_proxy import FaultyProxy
from head_pollers import HeadPollers
from memory import MIB, Sampler, write_files
from object_stores import Bucket, CachingNginx, MinIO, WebRequest, required_program
from streamdiff_tools import BINARY, Server, keyspace, main, ndjson, require, run, scratch, wait_until
from update_data import fresh_copy, source_tree

Command = Sequence[str | Path]
REAL_MACHINES = 5
POLL_SECONDS = 1


class Traffic(NamedTuple):
    requests: int
    uploaded: int
    fetched: int


class Cost(NamedTuple):
    seconds: float
    peak: int


def report(what: str, ours: float, unit: str, limit: float | None = None, restic: float | None = None) -> bool:
    """Prints one figure, and returns whether it meets its target."""
    is_met = limit is None or ours <= limit
    peer = f"restic {restic:8.4g} ({ours / restic:.2f}x)" if restic else ""
    target = "" if limit is None else f"at most {limit:.4g}: {'met' if is_met else 'MISSED'}"
    print(f"{what:<44} {ours:8.4g} {unit:<9} {peer:<26} {target}".rstrip(), flush=True)
    return is_met


def execute(command: Command, directory: Path | None = None) -> Cost:
    """Runs a command. The peak is that of its anonymous memory."""
    start = time.monotonic()
    process = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    with Sampler(process.pid) as memory:
        errors = process.communicate()[1]
        seconds = time.monotonic() - start
    require(process.returncode == 0, f"{command}: exit {process.returncode}: {errors}")
    return Cost(seconds, memory.peak)


def restic(endpoint: str, bucket: Bucket, cache: Path) -> Command:
    return [required_program("restic"), "--repo", f"s3:{endpoint}/{bucket.name}", "--cache-dir", cache, "--quiet"]


def require_equal(tree: Path, copy: Path) -> None:
    require(subprocess.run(["diff", "-rq", tree, copy]).returncode == 0, f"{copy} differs from {tree}")


@contextlib.contextmanager
def machine(folder: Path) -> Iterator[None]:
    """Gives the commands in the block a cache of their own, so that a reader cannot use a writer's."""
    former = os.environ["STREAMDIFF_CACHE_DIR"]
    os.environ["STREAMDIFF_CACHE_DIR"] = str(folder)
    try:
        yield
    finally:
        os.environ["STREAMDIFF_CACHE_DIR"] = former


def signing_key(work: Path) -> list[str | Path]:
    run("repo", "keygen", work / "sign.key")
    return ["--sign-key", work / "sign.key"]


def update(work: Path, minio: MinIO, _: argparse.Namespace) -> list[bool]:
    ours, theirs, key = minio.new_bucket(), minio.new_bucket(), signing_key(work)
    with FaultyProxy(minio.port) as proxy, Server(work / "data") as server:
        os.environ["AWS_ENDPOINT_URL"] = proxy.url

        def traffic(command: Command, directory: Path | None = None) -> Traffic:
            proxy.arm()
            execute(command, directory)
            return Traffic(len(proxy.requests), sum(each.size for each in proxy.requests), proxy.bytes_returned)

        writer, reader = restic(proxy.url, theirs, work / "writer"), restic(proxy.url, theirs, work / "reader")
        execute([*writer, "init"])
        run("repo", "init", ours.url, *key)
        for tree in source_tree(work):
            run("push", tree, server=server)
            stored = traffic([BINARY, "repo", "backup", ours.url, "--all", "--server", server.address, *key])
            peer_stored = traffic([*writer, "backup", "."], fresh_copy(tree, work / "source"))
            with machine(work / "client"):
                fetched = traffic([BINARY, "pull", work / "ours", "--repo", ours.url, "--trust", work / "sign.key.pub"])
            peer_fetched = traffic([*reader, "restore", "latest", "--target", work / "theirs", "--delete"])
            require_equal(tree, work / "ours")
            require_equal(tree, work / "theirs")
    return [
        report("update: uploaded", stored.uploaded / 1e6, "MB", 2.4, peer_stored.uploaded / 1e6),
        report("update: downloaded by the writer", stored.fetched / 1e6, "MB", restic=peer_stored.fetched / 1e6),
        report("update: requests of the writer", stored.requests, "", restic=peer_stored.requests),
        report("update: fetched by a client", fetched.fetched / 1e6, "MB", 0.45, peer_fetched.fetched / 1e6),
        report("update: requests of a client", fetched.requests, "", 4, peer_fetched.requests),
    ]


def bulk(work: Path, minio: MinIO, options: argparse.Namespace) -> list[bool]:
    """Half of the files compress. Our backup reads a server and our restore makes one; restic uses files."""
    ours, theirs = minio.new_bucket(), minio.new_bucket()
    run("repo", "keygen", work / "encrypt.key", "--encryption")
    keys = [*signing_key(work), "--encrypt-key", work / "encrypt.key"]
    write_files(work / "source", options.megabytes, 1_000_000)
    peer = restic(minio.url, theirs, work / "cache")
    execute([*peer, "init"])
    run("repo", "init", ours.url, *keys)

    def settled(command: Command, directory: Path | None = None) -> Cost:
        os.sync()
        return execute(command, directory)

    with Server(work / "data") as server:
        run("push", work / "source", server=server)
        root = keyspace(server)["root"]
        backup = settled([BINARY, "repo", "backup", ours.url, "--all", "--server", server.address, *keys])
    shutil.rmtree(work / "data")
    peer_backup = settled([*peer, "backup", "."], work / "source")
    with machine(work / "client"):
        restore = settled([BINARY, "repo", "restore", ours.url, "--data-dir", work / "restored", *keys])
    peer_restore = settled([*peer, "restore", "latest", "--target", work / "theirs"])
    require_equal(work / "source", work / "theirs")
    with Server(work / "restored") as server:
        require(keyspace(server)["root"] == root, "the restored root differs")
    results = []
    for step, cost, peer_cost in (("backup", backup, peer_backup), ("restore", restore, peer_restore)):
        what = f"bulk: {step} of {options.megabytes:,} MB"
        results.append(report(what, cost.seconds, "s", peer_cost.seconds, peer_cost.seconds))
        results.append(report(f"{what}, memory", cost.peak / MIB, "MiB", 256, peer_cost.peak / MIB))
    return results


def resume(work: Path, minio: MinIO, options: argparse.Namespace) -> list[bool]:
    """No file compresses. The last push replaces 30 MB by unrelated data, for which no patch can pay."""
    bucket, source, size = minio.new_bucket(), work / "source", options.megabytes * 1_000_000
    source.mkdir()
    for number in range(options.megabytes):
        (source / f"{number:05d}").write_bytes(random.Random(number).randbytes(1_000_000))
    with FaultyProxy(minio.port) as proxy:
        os.environ["AWS_ENDPOINT_URL"] = proxy.url
        run("repo", "init", bucket.url)

        def uploaded() -> int:
            return sum(each.size for each in proxy.requests)

        with BackgroundCommand(work, "push", source, "--repo", bucket.url) as killed:
            killed.wait_until(lambda: uploaded() > size * 2 / 3, "two thirds of the upload")
        require(uploaded() < size * 0.75, "the push was killed too late")
        proxy.arm()
        execute([BINARY, "push", source, "--repo", bucket.url])
        share = uploaded() / size
    os.environ["AWS_ENDPOINT_URL"] = minio.url
    with machine(work / "client"):
        execute([BINARY, "pull", work / "copy", "--repo", bucket.url])
    require_equal(source, work / "copy")
    (work / "new").mkdir()
    for seed in (-1, -2):
        (work / "new/data").write_bytes(random.Random(f"new {seed}").randbytes(30_000_000))
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        execute([BINARY, "push", work / "new", "--repo", bucket.url, "--keyspace", "new"])
        seconds = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
    return [
        report("resume: uploaded by the second push", 100 * share, "%", 50),
        report("resume: CPU time to replace 30 MB", seconds, "s"),
    ]


def wait_for_line(backup: BackgroundCommand, seen: int) -> None:
    backup.wait_until(lambda: len(backup.lines()) > seen, "the next version")


def median_round(work: Path, bucket: Bucket, keys: int, count: int) -> float:
    """The median time that `backup --follow` reports for a round."""
    work.mkdir()
    numbers = random.Random(keys)
    ndjson(work / "all.ndjson", keys)
    run("repo", "init", bucket.url)
    with Server(work / "data") as server:
        run("push", work / "all.ndjson", server=server)
        follow = ["repo", "backup", bucket.url, "--all", "--follow", "--interval", "1s", "--json"]
        with BackgroundCommand(work, *follow, server=server) as backup:
            wait_for_line(backup, 0)
            for _ in range(count):
                seen = len(backup.lines())
                changes = [
                    {"key": f"user/{n:09d}", "value": numbers.randbytes(30).hex()}
                    for n in numbers.sample(range(keys), 10)
                ]
                (work / "ten.ndjson").write_text("".join(json.dumps(each) + "\n" for each in changes))
                run("push", work / "ten.ndjson", "--no-delete", server=server)
                wait_for_line(backup, seen)
            return float(statistics.median(line["seconds"] for line in backup.lines()[1:]))


def rounds(work: Path, minio: MinIO, options: argparse.Namespace) -> list[bool]:
    few, many = options.keys
    small, large = (median_round(work / str(keys), minio.new_bucket(), keys, options.rounds) for keys in (few, many))
    return [
        report(f"rounds: ten of {few:,} keys", small * 1e3, "ms"),
        report(f"rounds: ten of {many:,} keys", large * 1e3, "ms", 2 * small * 1e3),
    ]


class FleetLoad(NamedTuple):
    """The requests during one release, and the time around it."""

    clients: list[WebRequest]
    site_link: list[WebRequest]
    bucket: list[WebRequest]
    seconds_to_switch: float


def is_poll(request: WebRequest) -> bool:
    return request.path.endswith("/head")


def deploying_machine(home: Path, url: str, trusted: Path) -> BackgroundCommand:
    home.mkdir()
    own = ["env", f"STREAMDIFF_CACHE_DIR={home}/cache", f"XDG_STATE_HOME={home}/state"]
    flags: Command = ["--repo", url, "--trust", trusted, f"--interval={POLL_SECONDS}s", "--json"]
    return BackgroundCommand(home, "deploy", "app", home / "app", *flags, prefix=own)


def fleet_load(work: Path, minio: MinIO, trees: Sequence[Path], count: int, seconds: int) -> FleetLoad:
    """The real machines and half of the other pollers are behind the site's cache. The rest ask the CDN."""
    work.mkdir()
    bucket, key = minio.new_bucket("app"), signing_key(work)
    bucket.make_public()
    destination: Command = ["app", "--repo", f"s3://{bucket.name}", *key]
    homes = [work / f"machine-{number}" for number in range(REAL_MACHINES)]
    run("publish", trees[0], *destination)
    with contextlib.ExitStack() as stack:
        cdn = stack.enter_context(CachingNginx(work / "cdn", minio.url))
        site = stack.enter_context(CachingNginx(work / "site", cdn.url))
        url = f"{site.url}/{bucket.name}"
        machines = [stack.enter_context(deploying_machine(home, url, work / "sign.key.pub")) for home in homes]
        for each in machines:
            wait_for_line(each, 0)
        ports = [(site.port, cdn.port)[number % 2] for number in range(count - REAL_MACHINES)]
        others = stack.enter_context(HeadPollers(ports, f"/{bucket.name}/app/head", POLL_SECONDS))
        wait_until(others.have_polled, 60, "the first polls")
        for cache in (site, cdn):
            cache.take_requests()
            cache.take_origin_requests()

        end = time.monotonic() + seconds
        run("publish", trees[1], *destination)
        published = time.monotonic()
        for each in machines:
            wait_for_line(each, 1)
        seconds_to_switch = time.monotonic() - published
        clients = site.take_requests()
        others.update = sorted({each.path for each in clients if not is_poll(each)})
        wait_until(others.are_updated, 120, "the downloads of all pollers")
        require(time.monotonic() < end, f"the release took over {seconds} s; raise --seconds")
        time.sleep(max(0, end - time.monotonic()))
        reached_bucket, site_link = cdn.take_origin_requests(), site.take_origin_requests()
        clients += site.take_requests() + cdn.take_requests()
    for home in homes:
        require_equal(trees[1], home / "app/current")
    return FleetLoad(clients, site_link, reached_bucket, seconds_to_switch)


def pollers(work: Path, minio: MinIO, options: argparse.Namespace) -> list[bool]:
    """The tree is Django's `db` package. Each fleet has its own bucket and caches."""
    trees = [tree / "django/db" for tree in source_tree(work)]
    results: list[bool] = []
    most_requests: float | None = None
    most_kilobytes: float | None = None
    for count in options.pollers:
        load = fleet_load(work / f"fleet-{count}", minio, trees, count, options.seconds)
        kilobytes = sum(each.body_bytes for each in load.bucket) / 1e3
        downloads = [each for each in load.site_link if not is_poll(each)]
        crossings = collections.Counter(each.path for each in downloads)
        what = f"{count:,} pollers:"
        results += [
            report(f"{what} requests to the caches", len(load.clients) / options.seconds, "a second"),
            report(f"{what} sent by the caches", sum(each.body_bytes for each in load.clients) / 1e6, "MB"),
            report(f"{what} requests to the bucket", len(load.bucket), f"in {options.seconds} s", most_requests),
            report(f"{what} of these, for the head", sum(map(is_poll, load.bucket)), ""),
            report(f"{what} sent by the bucket", kilobytes, "kB", most_kilobytes),
            report(f"{what} update on the site's link", sum(each.body_bytes for each in downloads) / 1e3, "kB"),
            report(f"{what} each object crossed it", max(crossings.values()), "times", 1),
            report(f"{what} last real machine switched", load.seconds_to_switch, "s"),
        ]
        # One more expiry of the head may fall into the period, and manifests differ by a few bytes.
        most_requests = len(load.bucket) + 1
        most_kilobytes = kilobytes * 1.01
    return results


PARTS: dict[str, Callable[[Path, MinIO, argparse.Namespace], list[bool]]] = {
    part.__name__: part for part in (update, bulk, resume, rounds, pollers)
}


def bench() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--keys", type=int, nargs=2, default=[100_000, 1_000_000])
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument(
        "--pollers", type=int, nargs=2, default=[10, 1000], help=f"{REAL_MACHINES} of them run `deploy`"
    )
    parser.add_argument("--seconds", type=int, default=48, help="how long each fleet of pollers is observed")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"no part {', '.join(sorted(unknown))}; choose from {', '.join(PARTS)}")
    results: list[bool] = []
    for name in options.parts or PARTS:
        with scratch() as work, MinIO(Path(work, "minio")) as minio:
            os.environ.update(minio.environment, RESTIC_PASSWORD="bench")
            results += PARTS[name](Path(work), minio, options)
    require(all(results), f"{results.count(False)} targets were missed")


if __name__ == "__main__":
    main(bench)
