"""Snapshot creation, its effect on puts, and export beside `etcdctl snapshot save`, on a single server.

tools/bench snapshot [--megabytes 100 1074] [--rounds 5]
"""

import argparse
import base64
import contextlib
import itertools
import json
import pathlib
import random
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))

from etcd_group import etcd_program
from replica_group import Group
from steady_writer import SteadyWriter, percentile
from streamdiff_grpc import stubs
from streamdiff_tools import Server, free_port, run, scratch, status, wait_until


def entries(megabytes: int) -> Iterator[tuple[bytes, bytes]]:
    """Values of 1,000 bytes, of which half are random hexadecimal digits."""
    source = random.Random(1)
    for number in range(megabytes * 1000):
        yield b"user/%08d" % number, source.randbytes(250).hex().encode() + b"%09d " % number * 50


def median_seconds(rounds: int, action: Callable[[], object]) -> float:
    times = []
    for _ in range(rounds):
        started = time.perf_counter()
        action()
        times.append(time.perf_counter() - started)
    return statistics.median(times)


def etcd_seconds(work: pathlib.Path, megabytes: int, rounds: int) -> float:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    command = [etcd_program(), f"--data-dir={work}/etcd", f"--quota-backend-bytes={8 << 30}", "--max-txn-ops=1000"]
    command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
    command += [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    control = ["etcdctl", f"--endpoints={client}"]
    with contextlib.ExitStack() as stack:
        stack.callback(stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL)).kill)
        wait_until(lambda: not subprocess.run([*control, "get", "k"], capture_output=True).returncode, 60, "etcd")
        encoded = ([base64.b64encode(part).decode() for part in entry] for entry in entries(megabytes))
        while puts := [{"requestPut": {"key": key, "value": value}} for key, value in itertools.islice(encoded, 1000)]:
            urllib.request.urlopen(f"{client}/v3/kv/txn", json.dumps({"success": puts}).encode()).close()
        save = [*control, "snapshot", "save", f"{work}/etcd.db"]
        return median_seconds(rounds, lambda: subprocess.run(save, check=True, capture_output=True))


def put_p99(group: Group, work: pathlib.Path, rounds: int) -> list[float]:
    """Milliseconds without and with one snapshot a second. The baseline starts a client just as often."""
    modules = stubs(work)
    samples: dict[str, list[float]] = {"list": [], "create": []}
    for command in list(samples) * rounds:

        def one_second(command: str = command) -> None:
            time.sleep(0.5)
            run("snapshot", command, server=group)
            time.sleep(0.5)

        samples[command] += SteadyWriter(group, modules).beside(one_second)[0]
    return [percentile(values, 0.99) for values in samples.values()]


def added_heap(server: Server, action: Callable[[], object]) -> float:
    samples = [status(server)["counters"]["heap_bytes_in_use"]]
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(action)
        while not running.done():
            samples.append(status(server)["counters"]["heap_bytes_in_use"])
        running.result()
    return float(max(samples) - samples[0]) / (1 << 20)


def judge(name: str, value: float, limit: float) -> bool:
    print(f"  {name}: {value:.2f} (limit {limit:g}){'' if value <= limit else '  MISSED'}", flush=True)
    return value <= limit


def measure(work: pathlib.Path, megabytes: int, rounds: int) -> tuple[float, bool]:
    """Returns the seconds of a creation, and whether the other limits hold."""
    print(f"{megabytes} MB", flush=True)
    with open(work / "source", "wb") as file:
        file.writelines(b'{"key":"%s","value":"%s"}\n' % entry for entry in entries(megabytes))
    with Group(work, count=1, arguments=["--snapshot-profile", "off"], election=None) as group:
        server = group.leader()
        run("push", work / "source", server=server)
        (work / "source").unlink()
        run("compact", server=server)

        def export() -> None:
            run("snapshot", "export", work / "backup", server=server)

        heap = added_heap(server, export)
        ours = median_seconds(rounds, export)
        creation = median_seconds(3 * rounds, lambda: run("snapshot", "create", server=server))
        quiet, busy = put_p99(group, work, 5 * rounds)
    theirs = etcd_seconds(work, megabytes, rounds)
    sizes = [(work / name).stat().st_size / 1e6 for name in ("backup", "etcd.db")]
    print(f"  create {creation * 1000:.0f} ms; export file {sizes[0]:.0f} MB, etcd's {sizes[1]:.0f} MB")
    results = [
        judge(f"put p99 {busy:.2f} ms with snapshots / {quiet:.2f} ms without", busy / quiet, 1.25),
        judge(f"export {ours:.2f} s / etcdctl {theirs:.2f} s", ours / theirs, 1),
        judge("MiB of heap that an export adds", heap, 64),
    ]
    return creation, all(results)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs=2, default=[100, 1074])
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with scratch() as small, scratch() as large:
        first, second = (
            measure(pathlib.Path(work), size, options.rounds)
            for work, size in zip((small, large), options.megabytes, strict=True)
        )
    scales = judge("creation at the larger size / the smaller", second[0] / first[0], 1.5)
    return 0 if scales and first[1] and second[1] else 1


if __name__ == "__main__":
    sys.exit(main())
