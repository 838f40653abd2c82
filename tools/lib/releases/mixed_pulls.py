"""Pulls between this build and an older release, without patches."""

import json
import random
import subprocess
import time
from pathlib import Path

from held_slot import HeldSlot
from local_files import wait_until_cacheable, write_tree
from streamdiff_tools import BINARY, Server, require, run, status, wait_until
from versions import V0_3, release_of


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


def check_queued_pull(work: Path, client: Path) -> None:
    """One call of an old pull waits for a slot for longer than that release accepts silence."""
    source = write_tree(work / "source", {"file": b"content"})
    with Server(work / "data", "--max-transfers", "2") as server:
        run("push", source, server=server)
        command = [client, "pull", work / "dest", "--server", server.address]
        with HeldSlot(server) as slot, subprocess.Popen(command, stdout=subprocess.DEVNULL) as pull:
            try:
                wait_until(slot.waiting, 60, "the pull to queue")
                # Release 0.2.0 is not promised signs of life.
                end = time.monotonic() + (95 if release_of(client) >= V0_3 else 5)
                while time.monotonic() < end:
                    require(slot.waiting() == 1, "the pull has left the queue")
                    time.sleep(1)
                slot.close()
                require(pull.wait(60) == 0, "the pull has failed")
            finally:
                pull.kill()
        require(status(server)["counters"]["transfers_queued"] == 1, "the pull has called again")
        run("verify", work / "dest", server=server)
