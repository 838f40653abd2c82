"""Weights that move between files stay cheap on every hop, and a fine-tune costs the differences of its numbers."""

import secrets
import shutil

import pytest

from deploy_commands import deploying_once
from file_trees import read_tree
from generated_weights import fine_tuned, numbers, stepped
from local_files import write_tree
from member_patches import counters
from mirrors import mirror_command
from mishaps import Link
from monitoring import HTTP_FLAGS
from peer_network import PeerNetwork
from replica_group import Group
from streamdiff_tools import Server, observe, run, run_json, status, wait_until

MB = 1_000_000
TENSORS = [numbers(seed, 500_000) for seed in range(12)]
MODEL = b"".join(TENSORS)
STEPPED = [stepped(each, seed) for seed, each in enumerate(TENSORS)]
# A sparse step costs about 45 kB, and a comparison over 4 MB.
SMALL = 250_000


def shards(tensors, count):
    return {f"part-{n + 1}-of-{count}": b"h" * (301 + n) + b"".join(tensors[n::count]) for n in range(count)}


def checkpoint(number, weights):
    return {f"checkpoint-{number}/model": weights, f"checkpoint-{number}/state": b"step %d" % number}


FIRST = checkpoint(500, MODEL)
BOTH = FIRST | checkpoint(1000, b"".join(STEPPED))
# The old files, the new ones, and the most bytes for a hop.
UPDATES = {
    "shards": (shards(TENSORS, 2), shards(STEPPED, 3), SMALL),
    "reordered": ({"model": MODEL}, {"model": b"".join(reversed(STEPPED))}, SMALL),
    "inserted": ({"model": MODEL}, {"model": STEPPED[0] + bytes(range(251)) * 12_000 + b"".join(STEPPED[1:])}, SMALL),
    "beside": (FIRST, BOTH, SMALL),
    "tuned bf16": ({"model": b"ab" + MODEL}, {"model": b"h" * 6001 + fine_tuned(MODEL)}, 0.37 * len(MODEL)),
    "tuned fp32 beside": (
        checkpoint(1, numbers(1, 4 * MB, 4)),
        checkpoint(1, numbers(1, 4 * MB, 4)) | checkpoint(2, b"hhh" + fine_tuned(numbers(1, 4 * MB, 4), 4)),
        0.71 * 4 * MB,
    ),
}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data") as running:
        yield running


@pytest.fixture(scope="module")
def metered(tmp_path_factory):
    with Group(tmp_path_factory.mktemp("group"), arguments=HTTP_FLAGS, network=PeerNetwork()) as group:
        group.leader(90)
        yield group


class Keyspace:
    def __init__(self, server, work, *flags):
        self.server = server
        self.work = work
        self.flags = ("--keyspace", secrets.token_hex(8), *flags)

    def run(self, *arguments):
        result = run_json(*arguments, *self.flags, server=self.server)
        result["carried"] = result["bytes_sent"] + result["bytes_received"]
        return result

    def push(self, name, files, *flags):
        return self.run("push", write_tree(self.work / name, files), "--delete-anyway", *flags)

    def pull(self, files, *flags):
        result = self.run("pull", self.work / "dest", "--delete", "--delete-anyway", *flags)
        is_equal = read_tree(self.work / "dest") == files
        assert is_equal and result.get("patch_failure") is None
        return result


@pytest.mark.main_rows("shards", "tuned fp32 beside")
@pytest.mark.parametrize("name", UPDATES)
def test_the_client_each_member_and_a_pull_get_a_small_patch(metered, tmp_path, name):
    old, new, most = UPDATES[name]
    model = Keyspace(metered.leader(), tmp_path)
    model.push("old", old, "--atomic")
    model.pull(old)
    metered.agreed()
    before, sent = metered.network.carried, counters(model.server, "sent")
    # The source of the last push is the base.
    pushed = model.push("new", new)
    metered.agreed()
    assert pushed["patched"] and pushed["carried"] < most
    assert counters(model.server, "sent").patches > sent.patches
    assert (metered.network.carried - before) / 2 < most + SMALL
    pulled = model.pull(new)
    assert pulled["patches"] == 1 and pulled["carried"] < most


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["beside", "tuned bf16"])
def test_the_server_encodes_such_patches_for_mirrors(server, tmp_path, name):
    old, new, most = UPDATES[name]
    run("push", write_tree(tmp_path / "old", old), "--atomic", server=server)
    with Server(tmp_path / "target") as target:
        run(*mirror_command(server, target))
        run("push", write_tree(tmp_path / "new", new), "--delta", "never", server=server)
        run("pull", write_tree(tmp_path / "dest", old), "--delete", "--delta", "always", server=server)
        run(*mirror_command(server, target))
        assert status(target)["counters"]["mirror_patches_decoded"] == 1
        run("verify", tmp_path / "new", server=target)
    assert status(server)["counters"]["patch_sent_bytes"] < 2 * most


@pytest.mark.main_rows("tuned bf16")
@pytest.mark.parametrize("name", ["shards", "beside", "tuned bf16"])
def test_a_repository_gets_them_from_a_writer_with_a_base(tmp_path, name):
    old, new, most = UPDATES[name]
    run("repo", "init", tmp_path / "repo")
    model = Keyspace(None, tmp_path, "--repo", tmp_path / "repo")
    model.push("old", old)
    model.pull(old)
    model.push("new", new, "--base", tmp_path / "old")
    pulled = model.pull(new)
    assert pulled["patches"] == 1 and pulled["bytes_received"] < most


def test_the_nearest_of_several_checkpoints_is_the_base(shared, tmp_path):
    steps = [MODEL[: 2 * MB]]
    for seed in range(5):
        steps.append(stepped(steps[-1], seed))
    old = {f"{name}/model": steps[step] for name, step in zip("abcd", (0, 1, 4, 2), strict=True)}
    model = Keyspace(shared, tmp_path)
    model.push("old", old)
    one = model.push("new", old | {"e/model": steps[5]}, "--base", tmp_path / "old")["bytes_sent"]
    # One step changes 10,000 numbers, at under two bytes each. The other checkpoints are at least three steps away.
    assert one < 30_000


def test_a_checkpoint_that_is_added_in_place_needs_no_base(shared, tmp_path):
    model = Keyspace(shared, tmp_path)
    model.push("out", FIRST, "--atomic")
    pushed = model.push("out", BOTH)
    assert pushed["patched"] and pushed["carried"] < SMALL
    shutil.rmtree(tmp_path / "out/checkpoint-500")
    rotated = checkpoint(1000, b"".join(STEPPED)) | checkpoint(1500, stepped(b"".join(STEPPED), 99))
    pushed = model.push("out", rotated)
    assert pushed["patched"] and pushed["carried"] < SMALL
    model.pull(rotated)
    unrelated = model.push("out", rotated | checkpoint(2000, numbers(99, 3 * MB)))
    assert not unrelated["patched"]


def test_a_patch_of_which_nothing_fits_the_keyspace_ends_in_a_comparison(shared, tmp_path):
    model = Keyspace(shared, tmp_path)
    model.push("old", FIRST, "--atomic")
    # The patch has only the model, whose directory the keyspace lacks.
    write_tree(tmp_path / "old", {"checkpoint-1000/state": BOTH["checkpoint-1000/state"]})
    pushed = model.push("new", BOTH, "--base", tmp_path / "old")
    assert "none of its changes fits" in pushed["patch_fallback"]
    model.pull(BOTH)


@pytest.mark.main_rows("unversioned")
@pytest.mark.parametrize("is_atomic", [True, False], ids=["versioned", "unversioned"])
def test_a_pull_that_excludes_the_file_which_a_patch_reads_gets_another_patch(shared, tmp_path, is_atomic):
    # The patch has one frame, so the pull waits for it however slow the encoder is.
    kept = {"checkpoint-500/model": MODEL[:MB]}
    old = kept | {"config": numbers(50, MB // 2)}
    new = kept | {"config": stepped(old["config"]), "checkpoint-1000/model": stepped(MODEL[:MB])}
    flags = ("--exclude", "checkpoint-500")
    model = Keyspace(shared, tmp_path)
    model.push("old", old, *["--atomic"] * is_atomic)
    model.pull({"config": old["config"]}, *flags)
    encoded = observe(shared)["counters"]["patches_encoded"]
    assert model.push("new", new, "--base", tmp_path / "old")["carried"] < SMALL
    if not is_atomic:
        wait_until(lambda: observe(shared)["counters"]["patches_encoded"] > encoded, 60, "the selection's patch")
    pulled = model.pull({name: content for name, content in new.items() if name not in kept}, *flags)
    assert pulled["patches"] == 1 and MB / 2 < pulled["carried"] < MB


@pytest.mark.exhaustive
def test_other_mishaps_leave_the_kept_checkpoint_as_the_base(shared, tmp_path):
    optimizers = [{f"checkpoint-{number}/optimizer": numbers(number, 300_000)} for number in (500, 1000)]
    model = Keyspace(shared, tmp_path)
    model.push("old", FIRST | optimizers[0], "--atomic")
    model.pull(FIRST, "--exclude", "optimizer")
    write_tree(tmp_path / "old", {"notes": b"the base has one more file"})
    pushed = model.push("new", BOTH | optimizers[0] | optimizers[1], "--base", tmp_path / "old")
    assert pushed["patched"] and pushed["carried"] < 300_000 + SMALL
    write_tree(tmp_path / "dest", {"checkpoint-500/state": b"edited"})
    pulled = model.pull(BOTH, "--exclude", "optimizer")
    assert pulled["patches"] == 1 and pulled["carried"] < SMALL


def test_an_edited_kept_checkpoint_is_not_read_and_costs_no_other_file(shared, tmp_path):
    old = FIRST | {"head": numbers(50, 2 * MB)}
    new = FIRST | {"head": stepped(old["head"]), "copy": stepped(MODEL[:MB])}
    model = Keyspace(shared, tmp_path)
    model.push("old", old, "--atomic")
    model.pull(old)
    assert model.push("new", new, "--base", tmp_path / "old")["carried"] < SMALL
    write_tree(tmp_path / "dest", {"checkpoint-500/model": numbers(77, 20_000) + MODEL[20_000:]})
    pulled = model.pull(new)
    assert pulled["patches"] == 1 and pulled["carried"] < MB + SMALL


@pytest.mark.main_rows("server")
@pytest.mark.parametrize("place", ["server", "repository"])
def test_a_deployment_fetches_the_patch_of_the_next_checkpoint_once(shared, tmp_path, place):
    if place == "repository":
        run("repo", "init", tmp_path / "repo")
    model = Keyspace(shared, tmp_path) if place == "server" else Keyspace(None, tmp_path, "--repo", tmp_path / "repo")
    source = ["--server", shared.address] if place == "server" else ["--from", tmp_path / "repo"]
    deploy = deploying_once(tmp_path / "dest", *source, name=model.flags[1])
    model.push("old", FIRST, *["--atomic"] * (place == "server"))
    run(*deploy)
    new = checkpoint(1000, fine_tuned(MODEL))
    model.run("push", write_tree(tmp_path / "new", new), "--base", tmp_path / "old")
    pulled = run_json(*deploy)
    is_equal = read_tree(tmp_path / "dest/current") == new
    assert is_equal and pulled["patches"] == 1 and pulled["bytes_sent"] + pulled["bytes_received"] < 0.37 * len(MODEL)


@pytest.mark.exhaustive
def test_a_deployment_continues_the_download_of_the_next_checkpoint(shared, tmp_path):
    model, link = Keyspace(shared, tmp_path), Link(tmp_path, shared.address)
    pull = deploying_once(tmp_path / "dest", "--delta", "never", "--codec", "none", name=model.flags[1])
    model.push("old", FIRST, "--atomic")
    link.run(*pull)
    new = checkpoint(1000, numbers(99, len(MODEL)))
    model.push("new", new)
    link.kill_while_writing(5 * MB, *pull)
    assert link.run(*pull).carried < len(MODEL) / 2
    is_equal = read_tree(tmp_path / "dest/current") == new
    assert is_equal


def test_a_new_optimizer_state_does_not_cost_the_patch_of_its_checkpoint(shared, tmp_path):
    def saved(number, weights):
        return checkpoint(number, weights) | {f"checkpoint-{number}/optimizer": numbers(number, 4 * MB)}

    model = Keyspace(shared, tmp_path)
    model.push("out", saved(1, MODEL[: 4 * MB]), "--atomic")
    pushed = model.push("out", saved(2, stepped(MODEL[: 4 * MB])))
    assert pushed["patched"] and pushed["carried"] < 4 * MB


def test_a_checkpoint_that_replaces_the_last_in_place_says_how_to_get_a_patch(shared, tmp_path):
    model = Keyspace(shared, tmp_path)
    model.push("out", FIRST, "--atomic")
    shutil.rmtree(tmp_path / "out")
    pushed = model.push("out", checkpoint(1000, b"".join(STEPPED)))
    assert "overwritten" in pushed["patch_fallback"]
    assert "checkpoint-1000/model" in pushed["patch_hint"] and "--keep-base" in pushed["patch_hint"]
