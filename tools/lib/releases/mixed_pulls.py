"""Pulls between this build and an older release, without patches."""

import contextlib
import json
import random
import subprocess
import time
from pathlib import Path

from held_slot import HeldSlot
from local_files import wait_until_cacheable, write_tree
from slow_fleet import check_slow_fleet
from streamdiff_tools import BINARY, Server, require, run, status, wait_until
from versions import V0_3, V0_4, release_of


def check_pulls(work: Path, client: Path, serving: Path) -> None:
    """A pull from a known version compares, and its guard still refuses a wipe and discounts renames."""
    contents = random.Random(1)
    source = write_tree(work / "source", {f"old/{number}": contents.randbytes(20_000) for number in range(10)})
    dest = work / "dest"
    # If only one side has patches, the two must find that out themselves.
    unpatched = ["--delta", "never"] if min(release_of(client), release_of(serving)) >= V0_3 else []
    with Server(work / "data", binary=serving) as server:

        def push_and_pull(mode: str, *flags: str) -> None:
            run("push", source, "--delete-anyway", server=server, binary=client)
            result = json.loads(run("pull", dest, "--json", *unpatched, *flags, server=server, binary=client).stdout)
            require(result["mode"] == mode and not result.get("patches"), f"expected {mode} without patches: {result}")
            run("verify", dest, server=server, binary=client)

        push_and_pull("full")
        # With a scan cache, this build guesses the kind of the keyspace.
        wait_until_cacheable()
        push_and_pull("equal")
        push_and_pull("equal")
        (source / "old").rename(source / "new")
        # The guard of release 0.2.0 counts renames as deletions.
        push_and_pull("merkle", *([] if release_of(client) >= V0_3 else ["--delete-anyway"]))
        write_tree(source, {"new/0": b"changed"})
        push_and_pull("merkle")
        run("push", write_tree(work / "other", {"a": b"first"}), "--delete-anyway", server=server, binary=client)
        run("pull", dest, *unpatched, server=server, binary=client, codes=(5,))
        require([path.name for path in dest.iterdir()] == ["new"], "a refused pull has written")
        require(len(list((dest / "new").iterdir())) == 10, "a refused pull has deleted")
        if serving == BINARY:
            require(status(server)["counters"]["patch_hits"] == 0, "an old client was given a patch")


def check_slow_downloads(work: Path, slow: Path, fast: Path) -> None:
    """Releases overtake slow first copies and slow patches, whichever machines are old."""
    for name in ("first", "patched"):
        (work / name).mkdir()
        check_slow_fleet(work / name, name == "patched", slow, fast)


def check_queued_pulls(work: Path, client: Path) -> None:
    """Pulls wait for a slot for longer than their release accepts silence. From 0.4.0 on, a patch needs none."""
    contents = random.Random(1)
    # It must fit the held pull's HTTP/2 window of 64 KiB, because the server resets a stream that stalls for a minute.
    source = write_tree(work / "source", {str(number): contents.randbytes(2000) for number in range(20)})
    with Server(work / "data", "--max-transfers", "2") as server, contextlib.ExitStack() as stack:
        run("push", source, "--atomic", server=server)
        run("pull", work / "patched", server=server, binary=client)
        run("push", write_tree(source, {"0": b"changed"}), "--atomic", server=server)
        before = status(server)["counters"]["transfers_queued"]
        pulls = []
        waiters = 2 if release_of(client) < V0_4 else 1
        with HeldSlot(server) as slot:
            for name in ("first", "patched"):
                command = [str(client), "pull", str(work / name), "--json", "--server", server.address]
                pulls.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE)))
                stack.callback(pulls[-1].kill)
            wait_until(lambda: slot.waiting() == waiters, 60, "the pulls to queue")
            end = time.monotonic() + 90
            while time.monotonic() < end:
                require(slot.waiting() == waiters, "a pull has left the queue")
                time.sleep(1)
        outputs = [pull.communicate(timeout=60)[0] for pull in pulls]
        require([pull.returncode for pull in pulls] == [0, 0], "a pull has failed")
        require(release_of(client) < V0_3 or json.loads(outputs[1])["patches"] == 1, f"no patch: {outputs[1]!r}")
        require(status(server)["counters"]["transfers_queued"] == before + waiters, "a pull has called again")
        for name in ("first", "patched"):
            run("verify", work / name, server=server)
