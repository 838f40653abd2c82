"""A DEST that passes between this build and the former release."""

import json
from pathlib import Path
from typing import Any

from deployed_machine import DeployingMachine, Machine, release
from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import Server, require, run, status, wait_until

SIZE = 300_000


def check_way_back(work: Path, old: Path, new: Path) -> None:
    """Each release continues the other's DEST without a download, and keeps its way back and its failed version."""
    with Server(work / "data") as server, Machine(work, server, follows=False) as machine:
        machine.flags += ["--rollback-on-failure"]

        def pull(binary: Path, code: int) -> Any:
            return json.loads(run(*machine.arguments(), server=server, binary=binary, codes=(code,)).stdout)

        for good, first, second in ((1, old, new), (3, new, old), (5, old, new)):
            files = release(1, SIZE) | {"number": b"%d" % good}
            machine.publish(files)
            result = pull(first, 0)
            require(good == 1 or result["bytes_received"] < SIZE // 10, f"v{good} was downloaded whole")
            if good == 5:
                require(not pull(second, 0)["switched"], "an upgrade has replaced the tree")
            (machine.current / "lib/0").write_bytes(b"edited")
            machine.mark(f"fail-exec-{good + 1}")
            machine.publish(files | {"number": b"%d" % (good + 1)})
            require(pull(second, 1)["rolled_back"], f"no way back to v{good}")
            require(read_tree(machine.current) == files, f"the tree is not v{good}")
            refused = pull(first, 1)["refused"]
            require(f"switched back to v{good}" in refused, "the failed version was forgotten")
        require(machine.ran("exec") == [1, 2, 1, 3, 4, 3, 5, 6, 5], f"the commands were {machine.ran('exec')}")


def check_files_set_aside(work: Path, old: Path, new: Path) -> None:
    """This build keeps what was added to the former release's tree. That release continues, and leaves it alone."""
    with Server(work / "data") as server, DeployingMachine(work, server, follows=False) as machine:
        machine.flags += ["--keep=1", "--delete-anyway"]
        for number, binary in enumerate((old, new, old, new), start=1):
            machine.publish(release(1, SIZE) | {"number": b"%d" % number})
            result = json.loads(run(*machine.arguments(), server=server, binary=binary).stdout)
            if number == 1:
                (machine.current / "upload").write_bytes(b"only copy")
                continue
            require(result["bytes_received"] < SIZE // 10, f"v{number} was downloaded whole")
            kept = list(read_tree(machine.dest / "set-aside").values())
            require(kept == [b"only copy"], f"after v{number}, these files are set aside: {kept}")


def check_previous_link(work: Path, old: Path, new: Path) -> None:
    """Each release keeps the link current in the other's DEST."""
    with Server(work / "data") as server, DeployingMachine(work, server, follows=False) as machine:
        machine.flags += ["--keep=3"]
        link = machine.dest / ".streamdiff-previous"

        def deploy(binary: Path, number: int) -> None:
            done = run(*machine.arguments(), server=server, binary=binary)
            require(not done.stderr, f"v{number} came with a warning: {done.stderr}")
            require(read_tree(machine.current) == release(number), f"the tree is not v{number}")

        for number, binary in enumerate((old, new, old, new), start=1):
            machine.publish(number)
            deploy(binary, number)
            if number > 1:
                require(read_tree(link) == release(number - 1), f"v{number} has no link to its former tree")
        machine.move(2)
        deploy(old, 2)
        require(not link.is_symlink(), "the link still names a withdrawn version")


def check_kept_trees(work: Path, old: Path, new: Path) -> None:
    """Each release rolls back from the other's tree, and continues after the other's rollback with a patch."""
    with Server(work / "data") as server, DeployingMachine(work, server, follows=False) as machine:
        machine.flags += ["--keep=3"]

        def deploy(binary: Path, number: int) -> None:
            done = run(*machine.arguments(), server=server, binary=binary)
            require(not done.stderr, f"v{number} came with a warning: {done.stderr}")
            require(read_tree(machine.current) == files(number), f"the tree is not v{number}")
            received = json.loads(done.stdout)["bytes_received"]
            require(len(machine.ran("exec")) == 1 or received < SIZE // 10, f"v{number} was downloaded whole")

        def files(number: int) -> dict[str, bytes]:
            return release(1, SIZE) | {"number": b"%d" % number}

        for good, (first, second) in ((1, (old, new)), (3, (new, old)), (5, (old, new))):
            for number in (good, good + 1):
                machine.publish(files(number))
                deploy(first, number)
            machine.move(good)
            deploy(second, good)
        require(machine.ran("exec") == [1, 2, 1, 3, 4, 3, 5, 6, 5], f"the commands were {machine.ran('exec')}")


def check_first_copies(work: Path, server_binary: Path, client_binary: Path) -> None:
    """New machines of one release share one first copy from the other's server, in one session each."""
    files = {f"page{number}": b"".join(b"%d %d\n" % (number, line) for line in range(50_000)) for number in range(5)}
    with Server(work / "data", binary=server_binary) as server:
        run("publish", write_tree(work / "source", files), "app", server=server, binary=server_binary)
        for number in range(4):
            dest = work / f"dest-{number}"
            done = run("deploy", "app", dest, "--once", "--json", server=server, binary=client_binary)
            require(read_tree(dest / "current") == files, f"machine {number} has other files")
            require("patch_fallback" not in done.stdout and not done.stderr, f"{done.stdout}{done.stderr}")
            if number == 1:
                wait_until(lambda: status(server)["counters"]["patches_encoded"], 60, "the shared copy")
            if number > 1:
                require(json.loads(done.stdout)["patches"] == 1, f"machine {number} took no patch: {done.stdout}")
        counters = status(server)["counters"]
        require((counters["requests_ok_pull"], counters["patches_encoded"]) == (4, 1), f"the counters are {counters}")
