"""Pulls between this build and the former release."""

import contextlib
import json
import random
import subprocess
import time
from pathlib import Path

from held_slot import HeldSlot
from local_files import wait_until_cacheable, write_tree
from slow_fleet import check_slow_fleet
from streamdiff_tools import Server, require, run, status, wait_until


def check_pulls(work: Path, client: Path, serving: Path) -> None:
    """A pull from a known version compares, and its guard still refuses a wipe and discounts renames."""
    contents = random.Random(1)
    source = write_tree(work / "source", {f"old/{number}": contents.randbytes(20_000) for number in range(10)})
    dest = work / "dest"
    with Server(work / "data", binary=serving) as server:

        def push_and_pull(mode: str) -> None:
            run("push", source, "--delete-anyway", server=server, binary=client)
            result = json.loads(run("pull", dest, "--json", "--delta=never", server=server, binary=client).stdout)
            require(result["mode"] == mode and not result.get("patches"), f"expected {mode} without patches: {result}")
            run("verify", dest, server=server, binary=client)

        push_and_pull("full")
        # With a scan cache, this build guesses the kind of the keyspace.
        wait_until_cacheable()
        push_and_pull("equal")
        push_and_pull("equal")
        (source / "old").rename(source / "new")
        push_and_pull("merkle")
        write_tree(source, {"new/0": b"changed"})
        push_and_pull("merkle")
        run("push", write_tree(work / "other", {"a": b"first"}), "--delete-anyway", server=server, binary=client)
        run("pull", dest, "--delta=never", server=server, binary=client, codes=(5,))
        require([path.name for path in dest.iterdir()] == ["new"], "a refused pull has written")
        require(len(list((dest / "new").iterdir())) == 10, "a refused pull has deleted")
        require(status(server)["counters"]["patch_hits"] == 0, "a client got a patch despite --delta=never")


def check_slow_downloads(work: Path, slow: Path, fast: Path) -> None:
    """Releases overtake slow first copies and slow patches, whichever machines are old."""
    for name in ("first", "patched"):
        (work / name).mkdir()
        check_slow_fleet(work / name, name == "patched", slow, fast)


def check_queued_pulls(work: Path, client: Path, serving: Path) -> None:
    """A first copy waits for a slot for longer than a client accepts silence. A patch needs no slot."""
    contents = random.Random(1)
    # It must fit the held pull's HTTP/2 window of 64 KiB, because the server resets a stream that stalls for a minute.
    source = write_tree(work / "source", {str(number): contents.randbytes(2000) for number in range(20)})
    with Server(work / "data", "--max-transfers", "2", binary=serving) as server, contextlib.ExitStack() as stack:
        run("push", source, "--atomic", server=server)
        run("pull", work / "patched", server=server, binary=client)
        run("push", write_tree(source, {"0": b"changed"}), "--atomic", server=server)
        before = status(server)["counters"]["transfers_queued"]
        pulls = []
        with HeldSlot(server) as slot:
            for name in ("first", "patched"):
                command = [str(client), "pull", str(work / name), "--json", "--server", server.address]
                pulls.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE)))
                stack.callback(pulls[-1].kill)
            wait_until(lambda: slot.waiting() == 1, 60, "the first copy to queue")
            end = time.monotonic() + 90
            while time.monotonic() < end:
                require(slot.waiting() == 1, "a pull has left the queue")
                time.sleep(1)
        outputs = [pull.communicate(timeout=60)[0] for pull in pulls]
        require([pull.returncode for pull in pulls] == [0, 0], "a pull has failed")
        require(json.loads(outputs[1])["patches"] == 1, f"no patch: {outputs[1]!r}")
        require(status(server)["counters"]["transfers_queued"] == before + 1, "a pull has called again")
        for name in ("first", "patched"):
            run("verify", work / name, server=server)
