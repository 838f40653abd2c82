"""Checks for `tools/bench mixed_versions`: patches together with an older release."""

import json
import random
from pathlib import Path

from file_trees import read_tree
from generated_archives import gnu_gzip, revised
from generated_weights import fine_tuned, numbers, stepped
from local_files import write_tree
from member_patches import FORCED, counters, lead
from mirrors import mirror_command
from mishaps import weights
from model_releases import WrongLastFrame, push
from retries import eventually
from streamdiff_tools import Server, keyspace, require, run, status, wait_until
from tcp_proxy import Proxy
from versions import V0_3, V0_6, mixed_group, release_of


def check_mirror(work: Path, old: Path, new: Path) -> None:
    """A round takes a patch only if source, client and target all have patches, and always ends at the right root."""
    content = random.Random(1).randbytes(50_000)
    combinations = [(old, new, new), (new, old, new), (new, new, old), (new, new, new)]
    for number, (sender, client, receiver) in enumerate(combinations):
        with (
            Server(work / f"source-{number}", binary=sender) as source,
            Server(work / f"target-{number}", binary=receiver) as target,
        ):
            for suffix in (b"1", b"2"):
                run("push", write_tree(work / "tree", {"file": content + suffix}), server=source)
                run(*mirror_command(source, target), binary=client, timeout=60)
                require(keyspace(source)["root"] == keyspace(target)["root"], f"roots differ in combination {number}")
            patched = status(target)["counters"].get("mirror_patches_decoded", 0)
            expected = min(map(release_of, (sender, client, receiver))) >= V0_3
            require(patched == expected, f"{patched} patches in combination {number}")


def check_mishaps(work: Path, old: Path, new: Path) -> None:
    """Whole patches work between all releases and under either leader. Partial ones need two new ends."""
    steps = [{"model": weights(1, 2_000_000, step), "config": b"%d" % step} for step in range(5)]
    sources = [write_tree(work / f"v{step}", files) for step, files in enumerate(steps)]
    with mixed_group(work, [old, new, new]) as group:
        eventually("push", sources[0], "--atomic", server=group)
        for step, (leader, pusher) in enumerate([(0, old), (0, new), (1, old), (1, new)], 1):
            eventually("transfer-leader", leader + 1, server=group)
            base = write_tree(work / f"base-{step}", {**steps[step - 1], "extra": b"1"})
            done = run("push", sources[step], "--base", base, "--json", server=group, binary=pusher)
            require(json.loads(done.stdout)["patched"] == (step == 4), f"push {step}: {done.stdout}")
            group.agreed()
            for number, member in enumerate(group.replicas):
                for client, edits in [(old, {}), (new, {}), (old, {"config": b"x"}), (new, {"config": b"x"})]:
                    name = f"dest-{step}-{number}-{client == new}-{len(edits)}"
                    dest = write_tree(work / name, {**steps[step - 1], **edits})
                    # Left by a killed pull of the new release.
                    write_tree(dest, {".streamdiff-0000000000000003.part": bytes(100)})
                    pulled = json.loads(run("pull", dest, "--json", server=member, binary=client).stdout)
                    expected = not edits or client == member.binary == new
                    require(pulled["patches"] == expected and read_tree(dest) == steps[step], f"{name}: {pulled}")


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


def check_models(work: Path, old: Path, new: Path) -> None:
    """The older release gets no word frames in any role, and decodes patches that read a file which stays."""
    first = numbers(1, 3_000_000)
    steps = [{"a": first}, {"a": fine_tuned(first)}]
    steps += [steps[1] | {"b": stepped(steps[1]["a"])}, {"a": fine_tuned(steps[1]["a"], seed=2)}]
    sources = [write_tree(work / f"v{step}", files) for step, files in enumerate(steps)]
    # The leader of each push, and the most bytes for it and for a pull, as a share of the new weights.
    rounds = [(1, 0.6), (1, 0.05), (0, 0.6)]
    group = mixed_group(work, [old, new, new])
    for member in group.replicas:
        member.arguments += FORCED
    with group:
        eventually("push", sources[0], "--atomic", server=group)
        for step, (leader, share) in enumerate(rounds, 1):
            lead(group, group.replicas[leader])
            flags = ("--base", sources[step - 1], "--delete-anyway", "--json")
            pushed = json.loads(run("push", sources[step], *flags, server=group).stdout)
            require(pushed["patched"] and pushed["bytes_sent"] < share * len(first), f"push {step}: {pushed}")
            group.agreed()
            for number, member in enumerate(group.replicas[:2]):
                for client in (old, new):
                    dest = write_tree(work / f"dest-{step}-{number}-{client == new}", steps[step - 1])
                    done = run("pull", dest, "--delete-anyway", "--json", server=member, binary=client)
                    pulled = json.loads(done.stdout)
                    require(read_tree(dest) == steps[step] and not pulled.get("patch_failure"), f"{dest}: {pulled}")
                    # An old server cannot find the kept file.
                    is_small = pulled["patches"] == 1 and pulled["bytes_received"] < share * len(first)
                    require(is_small or (step, number) == (2, 0), f"{dest}: {pulled}")
        received = counters(group.replicas[0], "received")
        require(received.patches > 0 and received.fallbacks == 0, f"the old member received {received}")
    repository = ("--repo", work / "repo")
    run("repo", "init", work / "repo")
    for step in range(3):
        run("push", sources[step], *repository, *(["--base", sources[step - 1]] if step else []))
        pulled = json.loads(run("pull", work / "reader", *repository, "--json", binary=old).stdout)
        require(
            read_tree(work / "reader") == steps[step] and pulled["patches"] == (step == 2), f"step {step}: {pulled}"
        )


def _web_build(number: int) -> dict[str, bytes]:
    """Its patch has a deflate frame and held pieces, and pays without them too."""
    copies = dict.fromkeys(["copy-1", "copy-2"], weights(2, 200_000, number))
    bundle = gnu_gzip(revised(1, 900_000, number))
    return {"model": weights(1, 2_000_000, number), "app.gz": bundle} | copies


def _pull_build(work: Path, start: int, end: int, client: Path, *source: object) -> tuple[int, bool]:
    """Returns the number of patches, and whether they have saved most of the gzip file."""
    dest = write_tree(work / "dest", _web_build(start))
    pulled = json.loads(run("pull", dest, "--json", *source, binary=client).stdout)
    require(read_tree(dest) == _web_build(end) and not pulled.get("patch_failure"), f"{client} {source}: {pulled}")
    return pulled["patches"], pulled["bytes_received"] < 150_000


def check_deflate(work: Path, old: Path, new: Path) -> None:
    """The older release gets a patch from every member and from a repository, which it also maintains."""
    deflating = {binary for binary in (old, new) if release_of(binary) >= V0_6}
    sources = [write_tree(work / f"v{number}", _web_build(number)) for number in range(4)]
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
                        is_small = {client, member.binary, group.replicas[leader].binary} <= deflating
                        require(found == (1, is_small), f"{name} v{number} from member {member.number}: {found}")
    repo = work / "repo"
    run("repo", "init", repo)
    for source in sources[:3]:
        run("push", source, "--repo", repo)
    run("repo", "prune", repo, "--keep-last=3", binary=old)
    for client in (old, new):
        found = _pull_build(work, 0, 2, client, "--repo", repo)
        require(found == (2, client in deflating), f"{client} has another chain")
    run("push", sources[3], "--repo", repo, binary=old)
    for client in (old, new):
        run("repo", "verify", repo, binary=client)
        require(_pull_build(work, 1, 3, client, "--repo", repo)[0] == 2, f"{client} has lost the chain")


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


def check_saved_steps(work: Path, old: Path, new: Path, is_killed: bool) -> None:
    """Release 0.5.0 ignores the saved patches, and a revert under that release still clears them."""
    with Server(work / "data", binary=new) as server:
        for number in range(4):
            run("push", write_tree(work / "source", _web_build(number)), "--atomic", server=server)
            if number == 0:
                run("version", "keep", 2, server=server)
        _await_steps(work, 3)
        for client, patches in ((new, 3), (old, 0)):
            found = _pull_build(work, 0, 3, client, "--server", server.address)[0]
            require(found == patches, f"{client} got {found} patches")
    with Server(work / "data", binary=old) as server:
        run("version", "revert", "v3", server=server)
        # After a kill the new release replays the revert. After a stop it sees only the result.
        (server.kill if is_killed else server.stop)()
    with Server(work / "data", binary=new) as server:
        require(_pull_build(work, 0, 2, new, "--server", server.address)[0] == 0, "the patches have survived a revert")
        wait_until(lambda: not list(work.glob("data/patches/*.sdrp")), 60, "the removal of the patches")
