"""Real replicas beside kill -9, pauses and partitions: clients cannot tell them from one, and nothing acknowledged is lost."""

import argparse
import os
import pathlib
import random
import signal
import subprocess
import tempfile
import threading
import time

from file_trees import read_tree
from group_client import GroupClient
from member_patches import FORCED, ChangingTree, DamagingNetwork, counters
from replica_group import Group
from streamdiff_grpc import stubs
from streamdiff_tools import BINARY, Failure, Server, freeze, require, require_data, run, scratch, wait_until

import grpc

# Calls of one key: more would take the check too long.
CALLS = 40
FAULTS = ["kill", "kill all", "pause", "isolate", "isolate leader", "one way"]


class History:
    """Keys in use, and what clients did to them: (key, kind, value, begin, end), in microseconds."""

    def __init__(self, seed):
        self.lock, self.random = threading.Lock(), random.Random(seed)
        self.counts, self.lines, self.next_value = {}, [], 0
        self.known = self.unknown = 0

    def begin(self):
        """A key and a value that nobody else writes."""
        with self.lock:
            keys = [key for key, count in self.counts.items() if count < CALLS][:8]
            key = self.random.choice(keys) if len(keys) == 8 else f"key{len(self.counts):05}"
            self.counts[key] = self.counts.get(key, 0) + 1
            self.next_value += 1
            return key, self.next_value, self.random.random() < 0.4

    def end(self, key, reads, value, begin, end):
        with self.lock:
            self.lines.append(f"{key} {'r' if reads else 'w'} {value or '-'} {begin} {end or '?'}")
            if end:
                self.known += 1
            else:
                self.unknown += 1

    @property
    def share(self):
        """Of the calls that may have done something: how many have a known result."""
        return self.known / max(1, self.known + self.unknown)

    def check(self):
        """Fails unless some order of the calls explains what clients saw."""
        command = [BINARY.parent / "simulate", "linearizable"]
        done = subprocess.run(command, input="\n".join(self.lines) + "\n", capture_output=True, text=True)
        require_data(done.returncode == 0, f"{done.stdout}{done.stderr}")
        return done.stdout.strip()


class Client(threading.Thread):
    """Puts and gets until it is told to end."""

    def __init__(self, client, history, spreads_reads=False, pause=0):
        super().__init__(daemon=True)
        self.spreads_reads, self.pause = spreads_reads, pause
        self.client, self.history, self.ends = client, history, False

    def run(self):
        while not self.ends:
            key, value, reads = self.history.begin()
            self.call(key, value, reads)
            time.sleep(self.pause)

    def call(self, key, value, reads):
        begin = time.monotonic_ns() // 1000
        try:
            if reads:
                if self.spreads_reads:
                    self.client.turn()
                answer = self.client.get(key.encode())
                value = int(answer.value) if answer.found else None
            else:
                self.client.put(key.encode(), b"%d" % value)
            self.history.end(key, reads, value, begin, time.monotonic_ns() // 1000)
            return True
        except grpc.RpcError as error:
            trailers = dict(error.trailing_metadata() or ())
            refused = error.code() == grpc.StatusCode.UNAVAILABLE and "failed to connect" in (error.details() or "")
            if not reads and trailers.get("streamdiff-applied") != "no" and not refused:
                self.history.end(key, False, value, begin, None)
            time.sleep(0.02)
            return False


class Pusher(threading.Thread):
    """Pushes changes of a directory until it is told to end, and counts what followers do with their patches."""

    KEYSPACE = ("--keyspace", "damaged")

    def __init__(self, group: Group, work: pathlib.Path, seed: int, pause: float = 0) -> None:
        super().__init__(daemon=True)
        self.pause = pause
        self.group, self.tree = group, ChangingTree(work / "tree", seed)
        self.ends, self.pushes = False, 0
        self.failure: Exception | None = None
        self.patches = self.fallbacks = 0

    def run(self) -> None:
        try:
            while not self.ends:
                self.tree.change()
                if self.tree.random.random() < 0.2:
                    self.tree.rename()
                if run("push", self.tree.path, *self.KEYSPACE, "--delete-anyway", server=self.group, codes=None).returncode == 0:
                    self.pushes += 1
                    # A fault may prevent the comparison, but must not change its result.
                    compared = run("verify", self.tree.path, *self.KEYSPACE, server=self.group, codes=None)
                    require_data(compared.returncode != 3, f"an acknowledged push differs: {compared.stdout}{compared.stderr}")
                time.sleep(self.pause)
        except Exception as error:
            self.failure = error

    def count(self, member: Server) -> None:
        """Adds a member's counters. Call it once for each of its processes, before that ends."""
        received = counters(member, "received")
        self.patches += received.patches
        self.fallbacks += received.fallbacks

    def finish(self, network: DamagingNetwork) -> str:
        """Checks the pushed content on every member, and that followers have both rebuilt and missed patches."""

        def has_patched() -> bool:
            return self.pushes > 1 and any([self.patches, *(counters(each, "received").patches for each in self.group.replicas)])

        wait_until(lambda: self.failure or has_patched(), 120, "two pushes, and a patch that a follower rebuilds")
        self.ends = True
        self.join()
        if self.failure:
            raise self.failure
        run("push", self.tree.path, *self.KEYSPACE, "--delete-anyway", server=self.group)

        def missed() -> int:
            return self.fallbacks + sum(counters(member, "received").fallbacks for member in self.group.replicas)

        def misses_a_damaged_patch() -> bool:
            network.share = 0.6
            self.tree.change()
            run("push", self.tree.path, *self.KEYSPACE, server=self.group)
            return missed() > 0

        during = missed()
        # In a short run, the faults may have kept every damaged patch from its follower.
        if not during:
            wait_until(misses_a_damaged_patch, 120, "a follower to miss a damaged patch")
        self.group.agreed(60)
        for member in self.group.replicas:
            self.count(member)
            run("verify", "--deep", server=member)
        copy = self.tree.path.with_name("copy")
        run("pull", copy, *self.KEYSPACE, server=self.group)
        require_data(read_tree(copy) == read_tree(self.tree.path), "the pulled directory differs")
        require(self.patches and self.fallbacks, f"{self.patches} patches were rebuilt, {self.fallbacks} missed")
        return f"{self.pushes} pushes, {self.patches} patches rebuilt, {self.fallbacks} missed ({during} beside the faults)"


def check_isolated_leader(group, leader, modules, history):
    """Waits until a successor acknowledges a write, and then reads that key from the isolated leader."""
    # This client follows no redirect to a replica that it was not given.
    writer = Client(GroupClient([replica for replica in group.replicas if replica is not leader], modules), history)
    key = None

    def is_acknowledged():
        nonlocal key
        key, value, _ = history.begin()
        return writer.call(key, value, False)

    wait_until(is_acknowledged, 60, f"a successor of the isolated node {leader.number} to acknowledge a write")
    reader = Client(GroupClient([leader], modules), history)
    require_data(not reader.call(key, None, True), f"the isolated node {leader.number} answered a linearizable read of {key}")


def befall(group, network, chance, kind, modules, history, pusher):
    """One fault, and its end."""
    victim = group.leader() if kind == "isolate leader" or chance.random() < 0.6 else chance.choice(group.replicas)
    lasts = chance.uniform(0.2, 2.5)
    if kind.startswith("kill"):
        victims = group.replicas if kind == "kill all" else [victim]
        for replica in victims:
            pusher.count(replica)
            replica.kill()
        time.sleep(lasts / 3)
        for replica in victims:
            replica.start()
            network.pids[replica.number] = replica.pid
    elif kind == "pause":
        freeze(victim.pid)
        time.sleep(lasts * 2)
        os.kill(victim.pid, signal.SIGCONT)
    else:
        if kind.startswith("isolate"):
            network.isolate(victim.number)
        else:
            other = chance.choice([replica for replica in group.replicas if replica is not victim])
            network.cut(victim.number, other.number)
        if kind == "isolate leader":
            check_isolated_leader(group, victim, modules, history)
        else:
            time.sleep(lasts)
        wait_until(lambda: network.held, 60, f"the partition ({kind}) to hold back traffic")
        network.heal()
    time.sleep(chance.uniform(0, 1))


def disturb(work, options, history):
    """Clients at work beside faults. At the end each key is read once more, and all replicas have to agree.

    Returns the faults, and a summary of the pushes.
    """
    chance, network, modules = random.Random(options.seed), DamagingNetwork(), stubs(work)
    with Group(work, count=options.replicas, arguments=FORCED, network=network, election=None) as group:
        network.pids = {replica.number: replica.pid for replica in group.replicas}
        group.leader()
        clients = [
            Client(GroupClient(group.replicas, modules, number, redirects=number > 0), history, number % 2 == 0, options.pause)
            for number in range(options.clients)
        ]
        for client in clients:
            client.start()
        pusher = Pusher(group, pathlib.Path(work), options.seed, 10 * options.pause)
        pusher.start()
        # Every kind comes once before any repeats, so that a short run has them all.
        kinds = (chance.sample(FAULTS, len(FAULTS)) + chance.choices(FAULTS, k=options.rounds))[: options.rounds]
        for kind in kinds:
            # Faults alone rarely cause a miss: entries that are sent again have no patches.
            network.share = 0.6
            befall(group, network, chance, kind, modules, history, pusher)
        for client in clients:
            client.ends = True
        for client in clients:
            client.join()
        group.leader()
        pushed = pusher.finish(network)
        for key in list(history.counts):
            tries = 0
            while not clients[0].call(key, None, True):
                tries += 1
                require(tries < 500, f"{key} cannot be read")
        group.agreed()
        require(any(group.status(replica)["counters"]["follower_reads"] for replica in group.replicas), "no follower served a read")
    return kinds, pushed


def law(description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--clients", type=int, default=8)
    # On a busy machine calls are few, and each fault still leaves some of every client without a result.
    parser.add_argument("--share", type=float, default=0.5, help="of the calls, which must have a known result")
    parser.add_argument("--replicas", type=int, default=3)
    parser.add_argument("--pause", type=float, default=0, help="seconds between a client's calls; pushes wait ten times as long")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    history = History(options.seed)
    try:
        with scratch() as work:
            kinds, pushed = disturb(work, options, history)
        checked = history.check()
        require(history.share >= options.share, f"only {history.share:.1%} of {history.known + history.unknown} calls have a known result")
    except Failure as failure:
        kept = pathlib.Path(tempfile.gettempdir()) / f"streamdiff-history-{options.seed}.txt"
        kept.write_text("\n".join(history.lines) + "\n")
        raise type(failure)(f"{failure}; the history is in {kept}") from None
    faults = ", ".join(f"{kinds.count(kind)} × {kind}" for kind in sorted(set(kinds)))
    return f"{faults}; {history.known} calls, {history.share:.1%} with a known result; {pushed}; {checked}"
