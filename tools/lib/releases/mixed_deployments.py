"""A DEST that passes between this build and the former release."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from background_command import BackgroundCommand
from deployed_machine import Machine, release
from file_trees import read_tree
from local_files import write_tree
from published_repository import PublishedRepository
from streamdiff_tools import Server, require, require_data, run, status, wait_until

SIZE = 300_000


def check_way_back(work: Path, old: Path, new: Path) -> None:
    """Each release continues the other's DEST without a download, and keeps its way back and its failed version.

    The former release runs `pull --atomic`, and this build `deploy`.
    """
    with Server(work / "data") as server, Machine(work, server, follows=False) as machine:
        former = ["pull", machine.dest, "--atomic", "--at=stable", "--rollback-on-failure", "--json"]

        def pull(binary: Path, code: int) -> Any:
            words = [*former, *machine.commands()] if binary == old else machine.arguments()
            return json.loads(run(*words, server=server, binary=binary, codes=(code,)).stdout)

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


def _take_over(
    work: Path,
    old: Path,
    *,
    push_flags: Sequence[object],
    way_back: Sequence[object],
    pull_flags: Sequence[object],
    deploy_flags: Sequence[object],
) -> None:
    """The former release publishes, goes back and follows with its own commands. Then `deploy` takes over."""
    dest, log = work / "dest", work / "exec.log"
    common = ("--json", "--interval=1s", f'--exec=cat "$STREAMDIFF_TREE/number" >> {log}')

    def files(number: int) -> dict[str, bytes]:
        return release(1, SIZE) | {"number": b"%d" % number}

    def publish(number: int) -> None:
        run("push", write_tree(work / "source", files(number)), *push_flags, binary=old)

    def await_round(machine: BackgroundCommand, number: int) -> Any:
        def has_reported() -> bool:
            if not machine.lines() or (dest / "current/number").read_text() != str(number):
                return False
            return Path(machine.lines()[-1]["tree"]).name == (dest / "current").readlink().name

        machine.wait_until(has_reported, f"release {number}")
        require_data(read_tree(dest / "current") == files(number), f"the tree is not release {number}")
        return machine.lines()[-1]

    publish(1)
    following = ("pull", dest, "--atomic", "--follow", "--unattended", *pull_flags, *common)
    with BackgroundCommand(work, *following, binary=old) as machine:
        await_round(machine, 1)
        publish(2)
        await_round(machine, 2)
        run(*way_back, binary=old)
        former_tree = await_round(machine, 1)["tree"]
    with BackgroundCommand(work, "deploy", "default", dest, *deploy_flags, *common) as machine:
        require(await_round(machine, 1)["tree"] == former_tree, "the upgrade has replaced the tree")
        publish(3)
        require(await_round(machine, 3)["bytes_received"] < SIZE // 10, "release 3 was downloaded whole")
        require(not machine.stderr.read_text(), f"the upgrade came with a warning: {machine.stderr.read_text()}")
    require(log.read_text() == "1213", f"--exec has run for the releases {log.read_text()}")


def check_former_channel(work: Path, old: Path) -> None:
    """The new server also serves `push --move` and `version rollback`, which only the former release has."""
    with Server(work / "data") as server:
        place = ["--server", server.address]
        _take_over(
            work,
            old,
            push_flags=["--atomic", "--tag=stable", "--move", *place],
            way_back=["version", "rollback", "stable", *place],
            pull_flags=["--at=stable", *place],
            deploy_flags=place,
        )


def check_former_newest(work: Path, old: Path) -> None:
    with Server(work / "data") as server:
        place = ["--server", server.address]
        _take_over(
            work,
            old,
            push_flags=["--atomic", *place],
            way_back=["version", "revert", "v1", *place],
            pull_flags=place,
            deploy_flags=["--or-newest", *place],
        )


def check_former_repository(work: Path, old: Path) -> None:
    repo = PublishedRepository(work)
    _take_over(
        work,
        old,
        push_flags=["--repo", repo.url, "--tag=stable", "--move", *repo.writing],
        way_back=["repo", "tag", repo.url, "v1", "stable", "--move", *repo.writing],
        pull_flags=["--at=stable", *repo.reading],
        deploy_flags=["--from", *repo.reading[1:]],
    )


def check_files_set_aside(work: Path, old: Path, new: Path) -> None:
    """This build carries what was added to the former release's tree. That release sets it aside, where it stays."""
    with Server(work / "data") as server, Machine(work, server, follows=False) as machine:
        machine.flags += ["--keep=1", "--delete-anyway"]
        for number, binary in enumerate((old, new, old, new), start=1):
            machine.publish(release(1, SIZE) | {"number": b"%d" % number})
            result = json.loads(run(*machine.arguments(), server=server, binary=binary).stdout)
            if number == 1:
                (machine.current / "uploads").mkdir()
                (machine.current / "uploads/photo").write_bytes(b"only copy")
                continue
            require(result["bytes_received"] < SIZE // 10, f"v{number} was downloaded whole")
            place = machine.current if number == 2 else machine.dest / "set-aside"
            require(b"only copy" in read_tree(place).values(), f"after v{number}, {place} lacks the upload")


def check_previous_link(work: Path, old: Path, new: Path) -> None:
    """Each release keeps the link current in the other's DEST."""
    with Server(work / "data") as server, Machine(work, server, follows=False) as machine:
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
    with Server(work / "data") as server, Machine(work, server, follows=False) as machine:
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
