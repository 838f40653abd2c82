"""Checks of `tools/bench mixed_versions`: no mix of releases moves more bytes than the former release alone.

A peer that misses a capability reports no error, and sends more. Some capabilities only save time, or matter for files
of gigabytes, so the checks also compare what each end announces.
"""

import functools
import itertools
import json
import os
import random
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from atomic_pushes import tree
from capabilities import SESSION_FIELDS, Recording
from file_trees import read_tree
from generated_archives import gnu_gzip, revised, source_text
from generated_weights import fine_tuned, numbers, stepped
from member_patches import FORCED, counters, lead
from mirrors import mirror_command
from peer_network import PeerNetwork
from replica_group import Group
from repository_fleet import RepositoryFleet
from streamdiff_tools import Server, keyspace, require, require_data, run
from tcp_proxy import Proxy

SIZE = 300_000
RELEASES = 8
BEHIND = (3, 7)
# A step may take so many times the bytes of the former release, plus some for messages that depend on timing.
MAX_GROWTH = 1.05
SLACK_BYTES = 1500
# With these, the speed of the machine does not decide what is sent.
STEADY = ("--delta=always", "--policy=fixed", "--codec=zstd")


def _model(change: Callable[..., bytes]) -> Callable[[int], dict[str, bytes]]:
    return lambda number: {"model": change(numbers(1, SIZE), seed=number)}


def _copies(number: int) -> dict[str, bytes]:
    """Two equal new files. More than a frame lies between them, so that zstd cannot find the first from the second.

    An encoder only holds pieces if the copies are a sixteenth of the change.
    """
    copy = random.Random(f"copy {number}").randbytes(400_000)
    return {"a": copy, "b": b"".join(b"%d %-4000d" % (number, line) for line in range(1100)), "c": copy}


def _text(number: int) -> dict[str, bytes]:
    """A word changes in nearly every piece."""
    words = source_text(1, SIZE).split()
    words[::500] = [b"%d" % number] * len(words[::500])
    return {"text": b" ".join(words)}


# Each makes the files of a release. Its updates are only cheap with the feature that it is named for.
CONTENTS = {
    "dense": _model(stepped),
    "words": _model(fine_tuned),
    "deflate": lambda number: {"app.gz": gnu_gzip(revised(1, SIZE, number))},
    "held": _copies,
    "deltas": _text,
}


def _release(content: str, number: int) -> dict[str, bytes]:
    files = CONTENTS[content](number) | {"same": random.Random(0).randbytes(SIZE)}
    return {f"part/{name}": value for name, value in files.items()} | {"number": b"%d" % number}


class Cost(NamedTuple):
    size: int
    capabilities: frozenset[tuple[str, str]] = frozenset()


Costs = dict[str, Cost]


def _cost(server: Server, client: Path, *words: object) -> Cost:
    recording = Recording()
    with Proxy(server.address, recording) as proxy:
        run(*words, server=proxy, binary=client)
        return Cost(proxy.carried, frozenset(recording.found(SESSION_FIELDS)))


def _require_files(dest: Path, files: dict[str, bytes]) -> None:
    require_data(read_tree(dest) == files, f"{dest} has other files")


def transfer_costs(work: Path, client: Path, serving: Path) -> Costs:
    costs = {}
    with Server(work / "data", *STEADY, binary=serving) as server:
        for name, (number, step) in itertools.product(CONTENTS, enumerate(("first", "update"))):
            files, own = _release(name, number), work / name
            source = tree(own / "source", files)
            plain = f"--keyspace=plain-{name}"
            commands: dict[str, tuple[object, ...]] = {
                "publish": ("publish", source, name, "--no-wait"),
                "deploy": ("deploy", name, own / "deployed", "--once"),
                "pull --path": ("pull", own / "partial", "--keyspace", name, "--path=part"),
                "pull over an edit": ("pull", tree(own / "edited", _edited(name)), "--keyspace", name, "--delete"),
                "plain push": ("push", source, plain, *STEADY),
                "plain pull": ("pull", own / "pulled", plain),
            }
            for title, words in commands.items():
                costs[f"{title}, {name}, {step}"] = _cost(server, client, *words)
            for dest in ("deployed/current", "edited", "pulled"):
                _require_files(own / dest, files)
            del files["number"]
            _require_files(own / "partial", files)
    announced = {name for cost in costs.values() for _, name in cost.capabilities}
    require(announced == set(SESSION_FIELDS.values()), f"no hello had {set(SESSION_FIELDS.values()) - announced}")
    return costs


def _edited(content: str) -> dict[str, bytes]:
    return _release(content, 0) | {"number": b"edited"}


def mirror_costs(work: Path, sending: Path, client: Path, receiving: Path) -> Costs:
    costs = {}
    with (
        Server(work / "east", *STEADY, binary=sending) as source,
        Server(work / "west", *STEADY, binary=receiving) as target,
    ):
        for name, (number, step) in itertools.product(CONTENTS, enumerate(("first", "update"))):
            run("publish", tree(work / "source", _release(name, number)), name, server=source, binary=sending)
            with Proxy(target.address) as proxy:
                run(*mirror_command(source, proxy, f"{name}:stable"), binary=client)
                costs[f"{name}, {step}"] = Cost(proxy.carried)
            require_data(
                keyspace(source, name)["root"] == keyspace(target, name)["root"], f"the roots of {name} differ"
            )
    return costs


def member_costs(work: Path, leading: Path, following: Path) -> Costs:
    """What two followers get from their leader."""
    costs = {}
    network, recording = PeerNetwork(), Recording()
    group = Group(work, arguments=[*FORCED, "--policy=fixed"], network=network)
    leader, *followers = group.replicas
    for member in group.replicas:
        member.binary = leading if member is leader else following
        network.proxies[member.number].faults.append(recording)
    with group:
        lead(group, leader)
        for name in ("dense", "words"):
            for number in range(2):
                before = recording.bulk_bytes()
                run("publish", tree(work / "source", _release(name, number)), name, server=leader, binary=leading)
                group.agreed()
            costs[name] = Cost(recording.bulk_bytes() - before)
        for follower in followers:
            received = counters(follower, "received")
            require(received.saved_bytes > SIZE and not received.fallbacks, f"a follower received {received}")
    return costs


def repository_costs(work: Path, first: Path, later: Path, reading: Path) -> Costs:
    """`later` continues the repository of `first`. Machines then catch up from several releases."""
    costs = {}
    with RepositoryFleet(work, work / "bucket") as fleet:

        def deploy(name: str, number: int) -> Cost:
            done = run("deploy", "app", work / name, "--once", "--json", *fleet.reading, binary=reading)
            _require_files(work / name / "current", _history(number))
            return Cost(json.loads(done.stdout)["bytes_received"])

        for number in range(RELEASES):
            writer = first if number < RELEASES // 2 else later
            run("publish", tree(fleet.build, _history(number)), "app", *fleet.writing, binary=writer)
            costs[f"release {number}" if number else "first"] = deploy("following", number)
            if RELEASES - 1 - number in BEHIND:
                deploy(f"behind-{RELEASES - 1 - number}", number)
        for count in BEHIND:
            costs[f"{count} behind"] = deploy(f"behind-{count}", RELEASES - 1)
        costs["first copy of the last release"] = deploy("late", RELEASES - 1)
        run("repo", "verify", fleet.url, binary=reading)
    return costs


@functools.cache
def _history(number: int) -> dict[str, bytes]:
    """Only the last release has a large patch, so that a chain of all patches pays."""
    steps = {"dense": number, "deflate": number, "words": 0}
    if number == RELEASES - 1:
        steps |= {"words": 1, "held": 1}
    return {f"{name}/{path}": value for name, step in steps.items() for path, value in CONTENTS[name](step).items()}


def check_costs(work: Path, old: Path, new: Path, measure: Callable[..., Costs], roles: int) -> None:
    """Gives each role of `measure` to either release, in every combination."""

    def attempt(binaries: tuple[Path, ...]) -> Costs:
        own = Path(tempfile.mkdtemp(dir=work))
        with mock.patch.dict(os.environ, STREAMDIFF_CACHE_DIR=str(own / "cache")):
            return measure(own, *binaries)

    results: list[tuple[str, Costs]] = []
    for binaries in itertools.product((old, new), repeat=roles):
        costs = attempt(binaries)
        # On a busy machine, a receiver may stop waiting for its patch. A lost capability shows in every attempt.
        if results and _faults(costs, results[0][1]):
            costs = attempt(binaries)
        results.append((", ".join("old" if each == old else "new" for each in binaries), costs))
    (_, baseline), *others = results
    lines = [f"{'bytes':36}" + "".join(f"{mix:>15}" for mix, _ in results)]
    lines += [f"{step:36}" + "".join(f"{costs[step].size:15,}" for _, costs in results) for step in baseline]
    print("\n".join(lines), flush=True)
    faults = [f"{mix}: {fault}" for mix, costs in others for fault in _faults(costs, baseline)]
    require(not faults, "\n".join(faults))


def _faults(costs: Costs, baseline: Costs) -> list[str]:
    faults = []
    for step, before in baseline.items():
        if costs[step].size > before.size * MAX_GROWTH + SLACK_BYTES:
            faults.append(f"{step}: {costs[step].size:,} bytes instead of {before.size:,}")
        for end, name in sorted(before.capabilities - costs[step].capabilities):
            faults.append(f"{step}: the {end} does not announce {name}")
    return faults
