"""A release's patches with deflate frames: a server's saved steps from forgotten versions, and a repository's."""

import gzip

from generated_archives import gnu_gzip, revised
from local_files import write_tree
from recordings import pack
from streamdiff_tools import Server, run, run_json, status, wait_until

ARCHIVE = "patches.tar.xz"
HEADER_BYTES = 126
DEFLATE_FRAME = 0xDD


def text(number):
    return revised(1, 120_000, number)


def build(path, number):
    return write_tree(path, {"app.js.gz": gnu_gzip(text(number))})


def first_frame_kinds(work):
    """The first byte of compressed data in each saved step."""
    kinds = []
    for path in work.glob("data/patches/*.sdrp"):
        frame = path.read_bytes()[HEADER_BYTES:]
        plan_bytes = int.from_bytes(frame[8:12], "little")
        kinds.append(frame[16 + plan_bytes])
    return kinds


def record(folder, work):
    """`dest` has the first of three builds. The server retains only the last."""
    run("repo", "init", work / "repo")
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        for number in (1, 2, 3):
            source = build(work / f"build-{number}", number)
            run("push", source, "--atomic", server=server)
            run("push", source, "--repo", work / "repo")
            if number == 1:
                run("version", "keep", 1, server=server)
        wait_until(lambda: first_frame_kinds(work) == [DEFLATE_FRAME] * 2, 60, "two steps with deflate frames")
        assert server.stop() == 0
    build(work / "dest", 1)
    pack(folder / ARCHIVE, work, "data", "repo", "dest")


def update(work, *source, server=None):
    pulled = run_json("pull", work / "dest", "--delete", *source, server=server)
    bundle = (work / "dest/app.js.gz").read_bytes()
    assert gzip.decompress(bundle) == text(3)
    assert (pulled["patches"], pulled.get("patch_failure")) == (2, None)
    assert pulled["bytes_received"] < len(bundle) // 2, "the patches did not see through gzip"


def saved_steps(work):
    with Server(work / "data") as server:
        assert [each["version"] for each in run_json("version", "log", server=server)["versions"]] == [3]
        update(work, server=server)
        assert status(server)["counters"]["patches_encoded"] == 0


def repository_patches(work):
    update(work, "--repo", work / "repo")


PARTS = [saved_steps, repository_patches]
