"""A push patches against any version that the server retains."""

import json

import pytest

from background_command import held_command
from file_trees import read_tree
from local_files import write_tree
from mishaps import weights
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

server = own_keyspace

SIZE = 1_200_000


def model(step):
    return {"model": weights(1, SIZE, step)}


def publish(server, work, *releases):
    """Returns the tree of the first release."""
    for number, files in enumerate(releases):
        run("push", write_tree(work / f"v{number}", files), "--atomic", "--delete-anyway", server=server)
    return work / "v0"


def published(server, work):
    run("pull", work / "dest", server=server)
    return read_tree(work / "dest")


def draft(server):
    return run_json("version", "log", server=server).get("draft") or {}


def push_cheaply(server, *arguments):
    pushed = run_json("push", *arguments, server=server)
    assert pushed["patched"] and pushed["bytes_sent"] < SIZE // 12
    return pushed


@pytest.mark.main_rows("next step")
@pytest.mark.parametrize(
    "new", [model(3), model(2), model(2) | {"fix": b"1"}], ids=["next step", "the same again", "another file"]
)
def test_the_kept_base_serves_after_a_revert(server, tmp_path, new):
    for step in (1, 2):
        run("push", write_tree(tmp_path / "source", model(step)), "--atomic", "--keep-base", server=server)
    run("version", "revert", "v1", server=server)
    assert push_cheaply(server, write_tree(tmp_path / "source", new), "--keep-base")["entries_changed"] == len(new)
    assert published(server, tmp_path) == new


def test_an_old_base_does_not_send_again_what_has_arrived_since(server, tmp_path):
    added = {name: weights(seed, SIZE) for seed, name in enumerate(["same", "edited", "renamed"], 2)}
    base = publish(server, tmp_path, model(1) | {"old/file": b"1"}, model(2) | added | {"passing/file": b"2"})
    new = model(3) | {"same": added["same"], "edited": added["edited"] + b"more", "moved": added["renamed"]}
    push_cheaply(server, write_tree(tmp_path / "new", new), "--base", base)
    run("verify", tmp_path / "new", server=server)


@pytest.mark.main_rows("edited file", "other modes")
@pytest.mark.parametrize("flaw", ["stray file", "edited file", "other modes", "half-written file"])
def test_an_old_base_that_differs_from_its_version_costs_only_those_files(server, tmp_path, flaw):
    first, second, third, new = (model(step) | {"small": weights(2, 40_000, step)} for step in range(4))
    base = publish(server, tmp_path, first, second, third)
    flaws = {"stray file": {".DS_Store": b"1"}, "edited file": {"small": b"1"}}
    write_tree(base, (flaws | {"half-written file": {"small": first["small"][:20_000]}}).get(flaw, {}))
    if flaw == "other modes":
        (base / "model").chmod(0o666)
    push_cheaply(server, write_tree(tmp_path / "new", new), "--base", base)
    run("verify", tmp_path / "new", server=server)


def test_it_has_the_predecessor_of_a_file_whose_name_changes_in_each_release(server, tmp_path):
    first, second, third = ({f"step-{step}/model": model(step)["model"]} for step in (1, 2, 3))
    push_cheaply(server, write_tree(tmp_path / "new", third), "--base", publish(server, tmp_path, first, second))
    run("verify", tmp_path / "new", server=server)


@pytest.mark.parametrize("flag", ["--exclude=/other", "--no-delete"])
def test_the_guard_and_the_flags_protect_what_only_the_newest_version_has(server, tmp_path, flag):
    others = {f"other/{number}": weights(number + 2, SIZE // 2) for number in range(5)}
    base = publish(server, tmp_path, model(1), model(2) | others)
    command = (write_tree(tmp_path / "new", model(3)), "--base", base)
    assert "--delete-anyway" in run("push", *command, server=server, codes=(5,)).stderr
    push_cheaply(server, *command, flag)
    assert published(server, tmp_path) == model(3) | others


def test_it_continues_the_draft_of_a_killed_push(server, tmp_path):
    base = publish(server, tmp_path, model(1), model(2))
    new = write_tree(tmp_path / "new", model(3))
    with held_command(tmp_path, "push", new, "--delta=never", server=server, after=SIZE // 2) as (push, _):
        push.wait_until(lambda: draft(server).get("retained_bytes"), "the first changes of the draft")
    push_cheaply(server, new, "--base", base)
    assert published(server, tmp_path) == model(3)


def test_a_plain_keyspace_has_such_bases_too(server, tmp_path):
    for step in (1, 2, 3):
        lines = [{"key": f"k{n:02}", "value": weights(n, 30_000, step, 2000).hex()} for n in range(step, step + 20)]
        (tmp_path / f"{step}.ndjson").write_text("".join(json.dumps(each) + "\n" for each in lines))
    for step in (1, 2):
        run("push", tmp_path / f"{step}.ndjson", "--atomic", server=server)
    assert push_cheaply(server, tmp_path / "3.ndjson", "--base", tmp_path / "1.ndjson")["entries_deleted"] == 1
    run("verify", tmp_path / "3.ndjson", server=server)


def test_a_partial_patch_of_nothing_but_spared_deletions_does_not_end_the_push(server, tmp_path):
    spared = {"spared": weights(2, 100_000)}
    publish(server, tmp_path, model(2) | spared)
    base = write_tree(tmp_path / "base", model(1) | spared)
    run("push", write_tree(tmp_path / "new", model(3)), "--base", base, "--no-delete", server=server)
    is_complete = published(server, tmp_path) == model(3) | spared
    assert is_complete
