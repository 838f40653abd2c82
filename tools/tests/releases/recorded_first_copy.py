"""A release's new DEST that was killed while it downloaded the first copy that a server shares among new machines.

A server does not store first copies, so the test publishes the same content again.
"""

import random

from file_trees import read_tree
from local_files import write_tree
from mishaps import Link
from recordings import pack
from streamdiff_tools import Server, observe, run, wait_until

ARCHIVE = "first-copy.tar.xz"


def files():
    """Their patch exceeds 1 MiB, below which a pull does not save it."""
    numbers = random.Random(1)
    words = [numbers.randbytes(4).hex() for _ in range(3000)]
    return {f"text-{index}": " ".join(numbers.choices(words, k=100_000)).encode() for index in range(5)}


def publish(work, server):
    source = write_tree(work / "source", files())
    for path in source.iterdir():
        path.chmod(0o644)  # the root must not depend on the umask
    run("publish", source, "site", server=server)


def deploy(dest):
    return ("deploy", "site", dest, "--once")


def saved_bytes(work):
    return sum(path.stat().st_size for path in work.glob("dest/.streamdiff-atomic/*.part"))


def record(folder, work):
    with Server(work / "data") as server:
        publish(work, server)
        for name in ("first", "second"):
            run(*deploy(work / name), server=server)
        wait_until(lambda: observe(server)["counters"]["patches_encoded"], 90, "the first copy")
        Link(work, server.address).kill(300_000, *deploy(work / "dest"), once=lambda: saved_bytes(work) > 100_000)
    pack(folder / ARCHIVE, work, "dest")


def first_copy_continues(work):
    """The first machine that asks a server gets no patch, unless it has the beginning of one."""
    saved = saved_bytes(work)
    with Server(work / "data") as server:
        publish(work, server)
        link = Link(work, server.address)
        resumed = link.run(*deploy(work / "dest"))
        whole = link.run(*deploy(work / "new"))
    assert resumed.summary["patches"] == whole.summary["patches"] == 1
    is_equal = read_tree(work / "dest/current") == files()
    assert is_equal and saved_bytes(work) == 0
    assert resumed.carried < whole.carried - 0.8 * saved, "the saved bytes were ignored, or the encoding has changed"


PARTS = [first_copy_continues]
