"""Checks of `tools/bench mixed_versions`: patches that one release makes and the other passes on or refuses."""

import json
from pathlib import Path

from file_trees import read_tree
from generated_archives import gnu_gzip, revised
from local_files import write_tree
from member_patches import lead
from mishaps import weights
from model_releases import WrongLastFrame, push
from retries import eventually
from streamdiff_tools import Server, require, run, status, wait_until
from tcp_proxy import Proxy
from versions import mixed_group


def check_refused_patch(work: Path, old: Path, new: Path) -> None:
    """The draft has a part of a patch when its last frame fails. Either publisher then compares correctly."""
    with Server(work / "data", binary=new) as server:
        push(work, 0, server)
        for step, publisher in enumerate((old, new), 1):
            fault = WrongLastFrame(step)
            with Proxy(server.address, fault) as proxy:
                result = push(work, step, proxy, publisher)
            require(fault.has_struck and not result["patched"], f"step {step}: {result}")
            run("verify", work / f"v{step}", server=server)
        require(status(server)["counters"]["push_patches_declined"] == 2, "the server has taken a wrong patch")


def _web_build(number: int) -> dict[str, bytes]:
    """Its patch has a deflate frame and held pieces."""
    copies = dict.fromkeys(["copy-1", "copy-2"], weights(2, 200_000, number))
    bundle = gnu_gzip(revised(1, 900_000, number))
    return {"model": weights(1, 2_000_000, number), "app.gz": bundle} | copies


def _pull_build(work: Path, start: int, end: int, client: Path, *source: object) -> tuple[int, bool]:
    """Returns the number of patches, and whether they have saved most of the gzip file."""
    dest = write_tree(work / "dest", _web_build(start))
    pulled = json.loads(run("pull", dest, "--json", "--delete", *source, binary=client).stdout)
    require(read_tree(dest) == _web_build(end) and not pulled.get("patch_failure"), f"{client} {source}: {pulled}")
    return pulled["patches"], pulled["bytes_received"] < 150_000


def check_group(work: Path, old: Path, new: Path) -> None:
    """Under either leader, every member passes a publisher's patch on to machines of both releases."""
    sources = [write_tree(work / f"v{number}", _web_build(number)) for number in range(3)]
    with mixed_group(work, [old, new, new]) as group:
        for name, *flags in (("versioned", "--atomic"), ("ordinary",)):
            eventually("push", sources[0], "--keyspace", name, *flags, server=group)
            for number, leader in ((1, 0), (2, 1)):
                lead(group, group.replicas[leader])
                run("push", sources[number], "--keyspace", name, "--base", sources[number - 1], server=group)
                group.agreed()
                for member in group.replicas:
                    place = ("--server", member.address, "--keyspace", name)
                    for client in (old, new):
                        found = _pull_build(work, number - 1, number, client, *place)
                        require(found == (1, True), f"{name} v{number} from member {member.number}: {found}")


def check_continued_steps(work: Path, old: Path, new: Path) -> None:
    """Each release serves the patches that the other has saved, and adds to them."""
    with Server(work / "data", binary=old) as server:
        run("push", write_tree(work / "source", _web_build(0)), "--atomic", server=server)
        run("version", "keep", 1, server=server)
        for number, successor in enumerate((new, old, new), 1):
            run("push", write_tree(work / "source", _web_build(number)), "--atomic", server=server)
            _await_steps(work, number)
            server.stop()
            server.binary = successor
            server.start()
            for client in (old, new):
                found = _pull_build(work, 0, number, client, "--server", server.address)[0]
                require(found == number, f"{client} got {found} of {number} patches from {successor}")


def _await_steps(work: Path, count: int) -> None:
    wait_until(lambda: len(list(work.glob("data/patches/*.sdrp"))) == count, 60, f"{count} saved patches")
