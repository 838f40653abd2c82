"""Every route of a push, publish or pull gives the same verdict and files. `tools/bench routes` runs 200 seeds."""

import re
import shutil

import pytest

from background_command import held_command
from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import write_tree
from mishaps import weights
from release_routes import ReleaseRoutes
from route_updates import Routes, disagreements, generate
from streamdiff_tools import run, run_json, status


@pytest.mark.parametrize(("seed", "verdict"), [(1, "taken"), (2, "refused")])
def test_all_routes_agree_with_the_guard_on(server, tmp_path, seed, verdict):
    families = Routes(generate(seed), server, tmp_path).run()
    assert not disagreements(families)
    routes = {route: each for family in families.values() for route, each in family.items()}
    outcomes = [each for route, each in routes.items() if not re.search("--atomic|publish|deploy", route)]
    assert {bool(each.code) for each in outcomes} == {verdict == "refused"}
    assert verdict == "refused" or {each.is_patched for each in outcomes} == {True, False}


def test_the_verbs_agree_on_the_verdict_and_the_bytes(server, tmp_path):
    families = ReleaseRoutes(generate(1), server, tmp_path / "verbs").run()
    assert [each.code for family in families.values() for each in family.values()] == [0] * 8


MODEL = weights(1, 900_000)
LIBRARY = weights(2, 200_000)


def push(server, source, files, *flags):
    shutil.rmtree(source, ignore_errors=True)
    return run_json("push", write_tree(source, files), *flags, server=server)


def test_a_file_that_is_renamed_over_a_stray_one_is_neither_refused_nor_fetched(server, tmp_path):
    old = {"model-next.bin": MODEL, "library.so": LIBRARY}
    new = {"model.bin": MODEL, "library.so": weights(2, 200_000, 1)}
    held = {**old, "model.bin": b"left by a hotfix"}
    push(server, tmp_path / "old", old, "--atomic")
    run("pull", tmp_path / "dest", server=server)
    push(server, tmp_path / "new", new)
    pulled = run_json("pull", write_tree(tmp_path / "dest", held), "--delete", server=server)
    assert (pulled["patches"], pulled["entries_deleted"]) == (1, 1) and pulled["bytes_received"] < 50_000
    assert read_tree(tmp_path / "dest") == new

    push(server, tmp_path / "held", held, "--keyspace=held")
    pushed = run_json("push", tmp_path / "new", "--base", tmp_path / "old", "--keyspace=held", server=server)
    assert (pushed["patched"], pushed["entries_deleted"]) == (True, 1) and pushed["bytes_sent"] < 50_000
    run("verify", tmp_path / "new", "--keyspace=held", server=server)


def test_a_base_that_is_one_release_behind_does_not_split_a_rename(server, tmp_path):
    """The base has never had the model. Beside its new name, the old one and the other deletion are over half."""
    base = write_tree(tmp_path / "base", {"library.so": LIBRARY, "gone": weights(3, 500_000)})
    push(server, tmp_path / "old", read_tree(base) | {"model-next.bin": MODEL})
    new = {"model.bin": MODEL, "library.so": weights(2, 200_000, 1)}
    pushed = push(server, tmp_path / "new", new, "--base", base)
    assert (pushed["patched"], pushed["entries_deleted"]) == (True, 2) and pushed["bytes_sent"] < 50_000
    run("verify", tmp_path / "new", server=server)


def test_a_rename_excuses_no_deletion_once_the_keyspace_has_lost_the_new_name(server, tmp_path):
    push(server, tmp_path / "source", {"old-name": MODEL})
    run("pull", tmp_path / "dest", server=server)
    push(server, tmp_path / "source", {"added": weights(4, 600_000), "renamed": MODEL})
    with held_command(tmp_path, "pull", tmp_path / "dest", server=server, after=200_000, replies=True) as (pull, hold):
        pull.wait_until(lambda: any((tmp_path / "dest").glob("*.part")), "the first write")
        push(server, tmp_path / "source", {"unrelated": b"a mistake"}, "--delete-anyway")
        hold.cut()
        assert pull.process.wait(90) == 5
    assert "the keyspace has changed meanwhile" in pull.stderr.read_text()
    assert (tmp_path / "dest/old-name").read_bytes() == MODEL


def test_a_trusted_version_fetches_its_partial_patch_once(server, tmp_path):
    command = deploying_once(tmp_path / "dest", "--delta=always")
    push(server, tmp_path / "source", {"step-1/weights": MODEL, "config": b"1"}, "--atomic")
    run(*command, server=server)
    write_tree(tmp_path / "dest/current", {"config": b"edited"})
    new = {"step-2/weights": weights(1, 900_000, 1), "config": b"2"}
    push(server, tmp_path / "source", new)
    pulled = run_json(*command, server=server)
    assert pulled["patches"] == 1 and pulled["bytes_received"] < 100_000
    assert status(server)["counters"]["patch_hits"] == 1
    assert read_tree(tmp_path / "dest/current") == new
