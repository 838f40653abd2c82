"""The part `exchange` of tools/package-check: the arm64 program and the x86-64 program read what the other sends."""

import json
import random
import re

import pytest

from arm_processors import CORTEX_A76
from arm_program import wrapper_for
from file_trees import read_tree
from generated_archives import gnu_gzip, revised
from generated_weights import fine_tuned, numbers, stepped
from local_files import write_tree
from mixed_bytes import member_costs
from proxy_faults import Rewrite
from recorded_patches import DEFLATE_FRAME, HEADER_BYTES
from streamdiff_tools import BINARY, Server, run
from tcp_proxy import Proxy
from test_deltas import edited, traffic

ARM = wrapper_for(CORTEX_A76)
PAIRS = {"arm64-client": (ARM, BINARY), "x86-client": (BINARY, ARM)}
ZSTD_MAGIC = bytes.fromhex("28b52ffd")
NOISE = random.Random(1).randbytes(400_000)
HALVES, SINGLES = numbers(1, 400_000), numbers(2, 400_000, width=4)
# The first byte of a frame's data, and two versions of a file that lead to such a frame.
FRAMES = {
    "zstd": (ZSTD_MAGIC[0], NOISE, edited(NOISE)),
    "dense": (0xDE, HALVES, stepped(HALVES)),
    "words-2": (0xDF, HALVES, fine_tuned(HALVES)),
    "words-4": (0xDF, SINGLES, fine_tuned(SINGLES, width=4)),
    "deflate": (DEFLATE_FRAME, *(gnu_gzip(revised(1, 400_000, number)) for number in (1, 2))),
}


@pytest.fixture(scope="module", params=PAIRS)
def pair(request, tmp_path_factory):
    """A client's program, and a running server of the other architecture."""
    client, serving = PAIRS[request.param]
    with Server(tmp_path_factory.mktemp("server") / "data", binary=serving) as server:
        yield client, server


def summary(binary, *command, server=None):
    return json.loads(run(*command, "--json", server=server, binary=binary).stdout)


def first_frames(data):
    """The kind of the first frame of each patch in `data`. A message's header may precede the frame."""
    kinds = set()
    for header in re.finditer(b"SDRP\x01", data):
        if (plan := data.find(ZSTD_MAGIC, header.start() + HEADER_BYTES)) > 0:
            kinds.add(data[plan + int.from_bytes(data[plan - 8 : plan - 4], "little")])
    return kinds


def observed(client, server, *command):
    """The summary of a transfer, and the kinds of frame on its connection."""
    blocks = []

    def keep(block):
        blocks.append(block)
        return block

    with Proxy(server.address, Rewrite(keep, replies=command[0] == "pull")) as proxy:
        return summary(client, *command, server=proxy), first_frames(b"".join(blocks))


def versions(work, frame):
    kind, *contents = FRAMES[frame]
    return kind, *(write_tree(work / f"v{number}", {"file": content}) for number, content in enumerate(contents))


@pytest.mark.parametrize("frame", FRAMES)
def test_a_patch_travels_in_a_push_and_in_a_pull(pair, frame, tmp_path):
    client, server = pair
    kind, old, new = versions(tmp_path, frame)
    run("push", old, "--atomic", f"--keyspace=push-{frame}", server=server)
    pushed, kinds = observed(client, server, "push", new, "--base", old, f"--keyspace=push-{frame}")
    assert pushed["patched"] and kinds == {kind}, pushed

    # A server passes a client's patch on, so this keyspace gets none.
    for source in (old, new):
        assert not summary(
            BINARY, "push", source, "--atomic", "--delta=never", f"--keyspace={frame}", server=server
        ).get("patched")
    pulled, kinds = observed(client, server, "pull", old, "--delete", f"--keyspace={frame}", "--rate-max=200kB")
    assert (pulled["patches"], pulled.get("patch_failure"), kinds) == (1, None, {kind})
    assert read_tree(old) == read_tree(new) and pulled["root"] == pushed["root"]


@pytest.mark.parametrize("frame", FRAMES)
@pytest.mark.parametrize(("writer", "reader"), PAIRS.values(), ids=["arm64-writer", "x86-writer"])
def test_a_patch_travels_as_a_file_of_a_repository(writer, reader, frame, tmp_path):
    kind, old, new = versions(tmp_path, frame)
    repository = tmp_path / "repository"
    run("repo", "init", repository)
    run("push", old, "--repo", repository)
    run("push", new, "--base", old, "--repo", repository, binary=writer)
    files = [path.read_bytes() for path in repository.rglob("*") if path.is_file()]
    assert any(kind in first_frames(data) for data in files)
    pulled = summary(reader, "pull", old, "--delete", "--repo", repository)
    assert (pulled["patches"], pulled.get("patch_failure")) == (1, None)
    assert read_tree(old) == read_tree(new)
    if kind == DEFLATE_FRAME:
        assert pulled["bytes_received"] < (new / "file").stat().st_size / 2, "the patch has saved little"


def test_deltas_travel_in_a_push_and_in_a_pull(pair, tmp_path):
    client, server = pair
    run("push", write_tree(tmp_path / "source", {"file": NOISE}), "--keyspace=deltas", server=server)
    source = write_tree(tmp_path / "source", {"file": edited(NOISE)})
    # The server has never had this content, so it has no patch for it.
    copy = write_tree(tmp_path / "copy", {"file": NOISE[1:]})
    for command in (("push", source), ("pull", copy, "--delete")):
        done, kinds = observed(client, server, *command, "--delta=always", "--keyspace=deltas")
        assert not kinds and done["bytes_reused"] > len(NOISE) / 2 > traffic(done), done
    assert read_tree(copy) == read_tree(source)


@pytest.mark.parametrize("codec", ["snappy", "zstd"])
def test_compressed_chunks_travel_in_a_push_and_in_a_pull(pair, codec, tmp_path):
    client, server = pair
    source = write_tree(tmp_path / "source", {"file": revised(1, 2_000_000, 1)})
    # A summary names the codec of the chunks if they have taken half a second.
    for command in (("push", source), ("pull", tmp_path / "copy")):
        flags = ("--codec", codec, "--keyspace", codec, "--rate-max=200kB")
        printed = run(*command, *flags, server=server, binary=client).stdout
        assert re.search(rf"B as [\d.]+ \w?B, {codec}", printed), printed
    assert read_tree(tmp_path / "copy") == read_tree(source)


def test_a_mixed_group_agrees_under_a_leader_of_either_architecture(tmp_path):
    for name, (leader, follower) in PAIRS.items():
        (tmp_path / name).mkdir()
        member_costs(tmp_path / name, leader, follower)
