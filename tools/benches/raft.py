"""tools/bench raft: puts to a group of three beside etcd's, in one run, on one disk, every member on this machine.

usage: raft.py [LOAD…] [--rounds N] [--requests N] [--entries N]     LOAD: one-key, random

one-key  h2load sends puts of 100 bytes to the leaders, in turn. An answer counts only where its 2xx and the rise of the
         applied index agree.
random   peers/puts.c sends puts of 100 bytes to distinct keys of a million, in random order, all of which both stores have.

Prints medians of the ratios, the processor time and the memory of all members. Fails below the throughput wanted.
"""

import argparse
import contextlib
import pathlib
import re
import statistics
import subprocess
import sys
import time

sys.path += map(str, pathlib.Path(__file__).resolve().parents[1].glob("lib/*/"))
from etcd_group import Etcd
from peers import c_peer
from replica_group import Group
from streamdiff_tools import main, processor_seconds, require, rss_anon, scratch, wait_until
from unary import field, framed

# Clients and streams of each: the throughput wanted, as a multiple of etcd's.
ONE_KEY = {(1, 1): None, (8, 16): 2, (16, 64): 2}
RANDOM = {(16, 64): 1}


class Ours:
    path = "/streamdiff.v1.KeyValue/Put"
    key_field = 2

    def __init__(self, directory, flags=()):
        self.group = Group(directory, arguments=flags, election=None).__enter__()
        self.first = self.group.leader()
        self.leader = self.first.address

    def applied(self):
        return self.group.status(self.first)["applied"]

    @property
    def pids(self):
        return [replica.pid for replica in self.group.replicas]

    def stop(self):
        self.group.__exit__()


def cpu(pids):
    """Seconds of processor time, and bytes of anonymous memory."""
    return sum(map(processor_seconds, pids)), sum(map(rss_anon, pids))


@contextlib.contextmanager
def applied(store, requests):
    """So many puts have to raise the applied index by as much."""
    before = store.applied()
    yield
    # A member that follows applies a moment later than the leader answers.
    wait_until(lambda: store.applied() >= before + requests, 30, f"{requests} puts to be applied")
    rise = store.applied() - before
    require(rise <= requests * 1.01 + 20, f"{requests} puts raised the applied index by {rise}")


class OneKey:
    """Puts of h2load. Each load gives requests a second, and the 50th and 99th percentile in milliseconds."""

    def __init__(self, work):
        self.log, self.body = work / "log", work / "body"

    def __call__(self, store, requests, clients, streams):
        message = field(store.key_field, b"user/000000001") + field(store.key_field + 1, b"v" * 100)
        self.body.write_bytes(framed(message))
        self.log.unlink(missing_ok=True)
        command = ["h2load", "-n", str(requests), "-c", str(clients), "-m", str(streams), "-t", "1", "-d", str(self.body)]
        command += ["-H", "content-type: application/grpc", "-H", "te: trailers", "--log-file", str(self.log)]
        with applied(store, requests):
            done = subprocess.run([*command, f"http://{store.leader}{store.path}"], capture_output=True, text=True, check=True)
        rate = float(re.search(r"finished in [\d.]+\w+, ([\d.]+) req/s", done.stdout)[1])
        succeeded = int(re.search(r"(\d+) 2xx", done.stdout)[1])
        require(succeeded == requests, f"{succeeded} of {requests} puts to {store.leader} succeeded")
        taken = sorted(int(line.split()[2]) / 1000 for line in self.log.read_text().splitlines())
        return rate, taken[len(taken) // 2], taken[len(taken) * 99 // 100]


class RandomKeys:
    """Puts of peers/puts.c to `entries` keys. It gives the same figures."""

    def __init__(self, entries):
        self.program, self.entries, self.seed = c_peer("puts", "libnghttp2", "libssl"), entries, 0

    def put(self, store, requests, clients, streams):
        self.seed += 7919
        numbers = (store.key_field, requests, clients, streams, self.entries, self.seed)
        command = [self.program, *store.leader.split(":"), store.path, *map(str, numbers)]
        return subprocess.run(command, capture_output=True, text=True)

    def fill(self, store):
        """Puts all keys. A store that elects another leader under this load may miss a few."""
        done = self.put(store, self.entries, 16, 64)
        failed = re.match(r"puts: (\d+) of", done.stderr)
        missing = int(failed[1]) if failed else 0
        require(done.stdout and missing <= self.entries // 100, f"puts to {store.leader}: {done.stderr}")
        rate = float(done.stdout.split()[0])
        print(f"{type(store).__name__} has {self.entries - missing} entries, at {rate:.0f} puts a second", flush=True)

    def __call__(self, store, requests, clients, streams):
        with applied(store, requests):
            done = self.put(store, requests, clients, streams)
            require(done.returncode == 0, f"puts to {store.leader}: {done.stderr}")
        return tuple(map(float, done.stdout.split()))


def compare(stores, load, rounds, what):
    """Loads the stores in turn. Prints medians, and returns that of the ratios of throughput."""
    results = {kind: [] for kind in stores}
    for number in range(rounds + 1):
        for kind, store in list(stores.items())[:: 1 if number % 2 else -1]:
            result = load(store)
            if number:  # the first round warms up
                results[kind].append(result)
    pairs = list(zip(results[Ours], results[Etcd], strict=True))
    ratios = [statistics.median(ours[each] / theirs[each] for ours, theirs in pairs) for each in range(3)]
    medians = [[statistics.median(result[each] for result in results[kind]) for each in range(3)] for kind in (Ours, Etcd)]
    ours, theirs = (f"{rate:.0f}/s, p50 {p50:.2f} ms, p99 {p99:.2f} ms" for rate, p50, p99 in medians)
    print(f"{what}: {ours}; etcd {theirs}; ratios " + " ".join(f"{ratio:.2f}" for ratio in ratios), flush=True)
    return ratios[0]


def law():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help="of one-key, random (default: both)")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--requests", type=int, default=60_000)
    parser.add_argument("--entries", type=int, default=1_000_000)
    options = parser.parse_args()
    chosen = options.loads or ["one-key", "random"]
    require(set(chosen) <= {"one-key", "random"}, f"no such load: {' '.join(chosen)}")
    missed = []
    with scratch() as work:
        work = pathlib.Path(work)
        stores = {}
        try:
            for kind in (Ours, Etcd):
                stores[kind] = kind(work)
            time.sleep(3)  # spare segments are filled in the first idle seconds
            for name, load, table in (("one-key", OneKey(work), ONE_KEY), ("random", RandomKeys(options.entries), RANDOM)):
                if name not in chosen:
                    continue
                if name == "random":
                    for store in stores.values():
                        load.fill(store)
                for (clients, streams), wanted in table.items():
                    requests = options.requests if clients > 1 else options.requests // 20
                    what = f"{name}, -c {clients} -m {streams}"
                    ratio = compare(stores, lambda store: load(store, requests, clients, streams), options.rounds, what)
                    if wanted and ratio < wanted:
                        missed.append(f"{ratio:.2f} times etcd's throughput with {what}; wanted {wanted}")
            for kind, store in stores.items():
                seconds, memory = cpu(store.pids)
                print(f"{kind.__name__}: {seconds:.1f} s of processor time, {memory / 1e6:.0f} MB of memory in all members")
        finally:
            for store in stores.values():
                store.stop()
    require(not missed, "; ".join(missed))


if __name__ == "__main__":
    main(law)
