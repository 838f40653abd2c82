"""A server drops a stored patch that is damaged, whoever meets it first."""

import contextlib
from pathlib import Path

import pytest

from file_trees import read_tree
from monitoring import HTTP_FLAGS, metrics
from streamdiff_tools import Server, run, run_json, wait_until
from test_first_copy import counter, encode, publish, pull, text
from test_saved_steps import Model, saved, wait_for_steps

FILES = text(files=4)
DROPPED = "dropped a damaged patch"


def flip(path):
    with open(path, "r+b") as file:
        middle = file.seek(0, 2) // 2
        file.seek(middle)
        byte = file.read(1)[0]
        file.seek(middle)
        file.write(bytes([byte ^ 1]))


def first_copy(server):
    """The only large file of the server that has no name."""
    found = []
    for link in Path(f"/proc/{server.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            target = link.readlink()
            if target.parent == server.data_dir and target.name.endswith("(deleted)") and link.stat().st_size > 300_000:
                found.append(link)
    [link] = found
    return link


def verify_twice(server):
    assert "a stored patch" in run("verify", "--deep", server=server, codes=(3,)).stdout
    assert "sound" in run("verify", "--deep", server=server).stdout


def test_a_damaged_first_copy_is_encoded_again(tmp_path):
    def machine(name):
        result = run_json(*pull(tmp_path / name), server=server)
        assert read_tree(tmp_path / name / "current") == FILES
        return result

    with Server(tmp_path / "data", *HTTP_FLAGS) as server:
        publish(tmp_path, server, FILES)
        encode(tmp_path, server)
        flip(first_copy(server))
        assert machine("first")["patch_failure"]
        wait_until(lambda: DROPPED in server.log_text(), 60, "the warning")
        assert not machine("second").get("patch_failure")
        wait_until(lambda: counter(server, "patches_encoded") == 2, 90, "the new encoding")
        assert machine("third")["patches"] == 1
        flip(first_copy(server))
        verify_twice(server)
        assert metrics(server)["patches_damaged_total"] == 2


@pytest.mark.parametrize("finder", ["pull", "verify", "scrub"])
def test_a_damaged_step_of_an_earlier_process_is_removed(tmp_path, finder):
    with Server(tmp_path / "data") as server:
        model = Model(server, tmp_path)
        model.publish(2)
        wait_for_steps(server, 2)
        # Only a stop waits until the history lists both steps.
        server.stop()
    damaged, intact = saved(server)
    flip(damaged)
    with Server(tmp_path / "data", *(["--scrub-period=1s"] if finder == "scrub" else [])) as server:
        model.server = server
        if finder == "pull":
            assert model.pull(1) == 0
        elif finder == "verify":
            verify_twice(server)
        wait_until(lambda: DROPPED in server.log_text(), 60, "the warning")
        assert saved(server) == [intact]
        assert model.pull(2) == 1
