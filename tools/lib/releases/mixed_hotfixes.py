"""A release that builds on its channel's layers, beside the prune of an earlier release."""

import json
import os
import random
import signal
import subprocess
from pathlib import Path

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from repository_fleet import RepositoryFleet
from streamdiff_tools import require, require_data, run

ROUNDS = 8
MODEL_BYTES = 600_000


def objects(repository: Path) -> set[str]:
    return set(os.listdir(repository / "objects"))


def stop_at_first_object(publish: BackgroundCommand, repository: Path, known: set[str]) -> None:
    while publish.process.poll() is None and objects(repository) <= known:
        pass
    publish.process.send_signal(signal.SIGSTOP)


def check_old_prune(work: Path, old: Path) -> None:
    """The prune removes a version between a release's first write and its swap. Half of the releases open a channel."""
    noise = random.Random(1).randbytes
    model = noise(MODEL_BYTES)
    overlaps = set()
    with RepositoryFleet(work, work / "releases") as fleet:
        repository = Path(fleet.url)
        prune = ["repo", "prune", fleet.url, "--sign-key", fleet.key, "--keep-last=1", "--grace=0s"]
        write_tree(fleet.build, {"model": model})
        fleet.publish("first")
        for number in range(ROUNDS):
            for page in ("pruned", "withdrawn"):
                write_tree(fleet.build, {"model": noise(MODEL_BYTES)})
                fleet.publish(f"{page} {number}", to="app:branch")
            write_tree(fleet.build, {"model": model, "page": f"hotfix {number}".encode()})
            target = f"app:preview{number}" if number % 2 else "app"
            known, head = objects(repository), (repository / "head").read_bytes()
            publish = fleet.start("publish", fleet.build, target, "--json", *fleet.writing)
            stop_at_first_object(publish, repository, known)
            is_before_swap = (repository / "head").read_bytes() == head
            with BackgroundCommand(work, *prune, binary=old) as pruning:
                try:
                    pruning.process.wait(5)
                    if is_before_swap and (repository / "head").read_bytes() != head:
                        overlaps.add(number % 2)
                except subprocess.TimeoutExpired:
                    pass  # The stopped release has the lock of the head.
                publish.process.send_signal(signal.SIGCONT)
                for each in (pruning, publish):
                    require(each.process.wait(90) == 0, f"{each.process.args!r}: {each.stderr.read_text()}")
            sent = json.loads(publish.stdout.read_text())["bytes_sent"]
            require(sent < MODEL_BYTES / 10, f"hotfix {number} has uploaded {sent} bytes")
            run(*prune, binary=old)
            run("repo", "verify", fleet.url, binary=old)
            machine = work / f"machine-{number}"
            run("deploy", target, machine, *fleet.reading, "--once", binary=old)
            require_data(read_tree(machine / "current") == read_tree(fleet.build), f"hotfix {number} differs")
    require(overlaps == {0, 1}, "no prune has overtaken a hotfix, or none the release of a new channel")
