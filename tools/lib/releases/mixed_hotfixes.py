"""A release that builds on its channel's layers, beside the prune of an earlier release."""

import json
import random
import subprocess
from pathlib import Path

from file_trees import read_tree
from local_files import write_tree
from repository_fleet import RepositoryFleet
from streamdiff_tools import require, require_data, run

ROUNDS = 8
MODEL_BYTES = 600_000


def check_old_prune(work: Path, old: Path) -> None:
    """Each prune removes a version, so it swaps the head while the hotfix is written, or just before or after."""
    noise = random.Random(1).randbytes
    model = noise(MODEL_BYTES)
    with RepositoryFleet(work, work / "releases") as fleet:
        prune = ["repo", "prune", fleet.url, "--sign-key", str(fleet.key), "--keep-last=1", "--grace=0s"]
        write_tree(fleet.build, {"model": model})
        fleet.publish("first")
        for number in range(ROUNDS):
            write_tree(fleet.build, {"model": noise(MODEL_BYTES)})
            fleet.publish(f"withdrawn {number}")
            fleet.verb("rollback", "app")
            write_tree(fleet.build, {"model": model})
            delayed = ["sh", "-c", f'sleep {number * 0.03} && exec "$@"', "sh", str(old), *prune]
            with subprocess.Popen(delayed, stdout=subprocess.DEVNULL) as pruning:
                sent = json.loads(fleet.publish(f"hotfix {number}", "--json").stdout)["bytes_sent"]
            require(pruning.returncode == 0, f"the old prune has exited with {pruning.returncode}")
            require(sent < MODEL_BYTES / 10, f"hotfix {number} has uploaded {sent} bytes")
            run(*prune, binary=old)
            run("repo", "verify", fleet.url, binary=old)
            machine = work / f"machine-{number}"
            run("deploy", "app", machine, *fleet.reading, "--once", binary=old)
            require_data(read_tree(machine / "current") == read_tree(fleet.build), f"hotfix {number} differs")
