"""Content that several files of one transfer have travels once."""

import random

import pytest

from file_trees import read_tree
from local_files import write_tree
from mishaps import Link
from shared_server import own_keyspace
from streamdiff_tools import run, run_json

server = own_keyspace

SIZE = 600_000


def toolbox(path, seed, names=20):
    """One program under many hard-linked names, and a copy with a trailer. That is enough for an early push."""
    program = random.Random(seed).randbytes(SIZE)
    write_tree(path, {"box": program, "signed/box": program + b"signature"})
    for number in range(names):
        (path / f"tool-{number}").hardlink_to(path / "box")
    return path


@pytest.mark.main_rows("flags1")
@pytest.mark.parametrize("flags", [(), ("--atomic",), ("--archive",)])
def test_a_first_copy_a_comparison_and_a_patch_send_it_once(server, tmp_path, flags):
    for seed, base in ((1, ()), (2, ()), (3, ("--base", tmp_path / "2"))):
        source = toolbox(tmp_path / str(seed), seed)
        pushed = run_json("push", source, *flags, *base, server=server)
        pulled = run_json("pull", tmp_path / "dest", server=server)
        assert (pushed.get("patched", False), pulled["patches"]) == (bool(base), min(1, seed - 1))
        assert max(pushed["bytes_sent"], pulled["bytes_received"]) < 1.3 * SIZE
        is_equal = read_tree(tmp_path / "dest") == read_tree(source)
        assert is_equal


def test_large_copies_need_no_tmpdir_and_survive_a_broken_connection(server, tmp_path):
    files = dict.fromkeys(["a", "b", "c"], random.Random(1).randbytes(6_000_000))
    link = Link(tmp_path, server.address, {"TMPDIR": tmp_path / "missing"})
    assert link.cut(1_000_000, "push", write_tree(tmp_path / "source", files)).carried < 12_000_000
    assert link.run("pull", tmp_path / "dest").carried < 6_500_000
    is_equal = read_tree(tmp_path / "dest") == files
    assert is_equal


def test_a_pull_may_exclude_the_first_of_the_copies(tmp_path):
    repo = ("--repo", tmp_path / "repo")
    run("repo", "init", tmp_path / "repo")
    for tree in (write_tree(tmp_path / "old", {"notes": b"1"}), toolbox(tmp_path / "new", 1, names=4)):
        run("push", tree, "--delete-anyway", *repo)
        pulled = run_json("pull", tmp_path / "dest", "--exclude=/box", "--delete-anyway", *repo)
    assert pulled["patches"] == 1 and pulled["bytes_received"] < 1.3 * SIZE
    assert read_tree(tmp_path / "dest") == {name: each for name, each in read_tree(tree).items() if name != "box"}
