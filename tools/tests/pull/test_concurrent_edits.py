"""A single pull keeps and lists the files that change while it runs."""

import contextlib
import errno
import os
import random
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from background_command import BackgroundCommand, held_command
from broken_disk_shim import SOURCE, shim
from file_trees import is_partial, read_tree
from local_files import wait_until_cacheable, write_tree
from mishaps import weights
from proxy_faults import Hold
from shared_server import own_keyspace
from streamdiff_tools import Server, run, run_json
from tcp_proxy import Proxy

server = own_keyspace

REPLACED = ("appended", "same-size", "saved", "touched", "removed", "twin")
STABLE = {f"stable/{number}": b"%d" % number for number in range(12)}
OLD = {
    **STABLE,
    **{name: b"old " + name.encode() for name in (*REPLACED, "deleted", "moved", "moved-intact", "folder/file")},
    "model": weights(1, 400_000),
}
NEW = {
    **STABLE,
    **{name: b"new " + name.encode() for name in (*REPLACED, "created", "folder")},
    "new-name": OLD["moved"],
    "new-name-intact": OLD["moved-intact"],
    "model": weights(1, 400_000, 1),
}
NOISE = random.Random(1).randbytes(600_000)


def push(work: Path, files: dict[str, bytes], *flags: object) -> None:
    shutil.rmtree(work / "source", ignore_errors=True)
    run("push", write_tree(work / "source", files), "--delete-anyway", *flags)


def below_top(files: dict[str, bytes]) -> dict[str, bytes]:
    return {f"top/{name}": content for name, content in files.items()}


@contextlib.contextmanager
def pull_held_at_sync(work: Path, *arguments: object) -> Iterator[BackgroundCommand]:
    """The pull has written its temporary files, and gives them their names after `release`."""
    steps = work / "steps"
    steps.mkdir()
    prefix = ["env", f"LD_PRELOAD={shim(work, SOURCE.with_name('stepped_disk.c'))}", f"STEP_DIR={steps}"]
    with BackgroundCommand(work, "pull", *arguments, "--json", prefix=prefix) as pull:
        pull.wait_until((steps / "step").is_symlink, "the first sync")
        assert "sync" in str((steps / "step").readlink())
        yield pull


def release(work: Path) -> None:
    (work / "steps").rename(work / "released")


def expect_skipped(pull: BackgroundCommand, *paths: str) -> Any:
    assert pull.process.wait(90) == 2, pull.stderr.read_text()
    result = pull.lines()[-1]
    assert {entry["path"] for entry in result["skipped"]} == set(paths)
    return result


def edit(top: Path) -> dict[str, bytes]:
    """Returns the files that the pull must keep."""
    edits = {name: b"my " + name.encode() for name in ("deleted", "moved", "created", "folder/file")}
    edits["appended"] = OLD["appended"] + b" and more"
    edits["same-size"] = OLD["same-size"].upper()
    before = (top / "same-size").stat()
    write_tree(top, edits)
    os.utime(top / "same-size", ns=(before.st_atime_ns, before.st_mtime_ns))
    edits["saved"] = OLD["saved"].upper()
    (top / "saved~").write_bytes(edits["saved"])
    (top / "saved~").rename(top / "saved")
    (top / "touched").touch()
    (top / "removed").unlink()
    return edits


@pytest.mark.main_rows("compared", "patch")
@pytest.mark.parametrize("route", ["compared", "patch", "partial-patch", "repository", "path", "archive", "cached"])
def test_each_kind_of_edit_stays_until_the_next_pull(server: Server, tmp_path: Path, route: str) -> None:
    dest = tmp_path / "dest"
    source = ["--server", server.address]
    if route == "repository":
        run("repo", "init", tmp_path / "repository")
        source = ["--repo", tmp_path / "repository"]
    pushing = {"archive": ["--archive"], "repository": []}.get(route, ["--atomic"])
    pulling = {"compared": ["--delta=never"], "path": ["--path=top"], "archive": ["--archive"]}.get(route, [])
    push(tmp_path, below_top(OLD), *source, *pushing)
    run("pull", dest, *source, *pulling)
    (tmp_path / "backup").hardlink_to(dest / "top/twin")
    if route == "partial-patch":
        write_tree(dest, {"top/twin": b"edited before the pull"})
        pulling = ["--delete"]
    if route == "cached":
        wait_until_cacheable()
        run("pull", dest, *source)
    push(tmp_path, below_top(NEW), *source, *pushing)
    with pull_held_at_sync(tmp_path, dest, *source, *pulling) as pull:
        edits = edit(dest / "top")
        release(tmp_path)
        result = expect_skipped(pull, *below_top(edits), "top/folder", "top/folder/")
    if "patch" in route:
        # The new name of the edited file needs a comparison after the patch.
        assert result["patches"] == 1 or "another round" in result["patch_failure"]
    assert read_tree(dest / "top") == {name: NEW[name] for name in NEW if name != "folder"} | edits
    assert run_json("pull", dest, *source, *pulling, "--delete")["root"] != result["root"]
    assert read_tree(dest / "top") == NEW


def test_a_single_file_keeps_its_edit(server: Server, tmp_path: Path) -> None:
    write_tree(tmp_path, {"image": b"new", "copy": b"old"})
    run("push", tmp_path / "image", "--file", server=server)
    with pull_held_at_sync(tmp_path, tmp_path / "copy", "--file", "--server", server.address) as pull:
        write_tree(tmp_path, {"copy": b"mine"})
        release(tmp_path)
        assert "edited during the pull" in expect_skipped(pull, "image")["skipped"][0]["reason"]
    assert (tmp_path / "copy").read_bytes() == b"mine"


def test_edits_survive_a_reconnection_and_new_directories(server: Server, tmp_path: Path) -> None:
    dest = write_tree(tmp_path / "dest", STABLE | {"a": b"old", "model": OLD["model"], "x": b"a file"})
    (dest / "z").symlink_to("old")
    new = {"a": b"new", "large": NOISE, "model": OLD["model"] + b"more", "x/file": b"1", "y/file": b"2", "z": b"3"}
    push(tmp_path, STABLE | new, "--server", server.address)
    edits = {name: b"my " + name.encode() for name in ("a", "model", "x", "y")}
    command = ("pull", dest, "--delete", "--json")
    with held_command(tmp_path, *command, server=server, after=200_000, replies=True) as (pull, hold):
        pull.wait_until(lambda: any(map(is_partial, dest.iterdir())), "the first write")
        write_tree(dest, edits)
        (dest / "z").unlink()
        (dest / "z").symlink_to("mine")
        hold.cut()
        expect_skipped(pull, "a", "model", "x", "x/", "x/file", "y/", "y/file", "z")
    assert read_tree(dest) == STABLE | edits | {"large": NOISE}
    assert (dest / "z").readlink() == Path("mine")


def test_an_edit_survives_the_second_scan_after_a_full_disk(server: Server, tmp_path: Path) -> None:
    old = {"model": OLD["model"], "notes": b"old"}
    new = {"model": weights(1, 400_000, 1, spacing=4), "notes": b"new"}
    for files in (old, new):
        push(tmp_path, files, "--atomic", "--server", server.address)
    dest = write_tree(tmp_path / "dest", old)
    prefix = ["env", f"LD_PRELOAD={shim(tmp_path)}", "BREAK_CALL=write", "BREAK_PATH=.part", "BREAK_TIMES=1"]
    prefix.append(f"BREAK_ERRNO={errno.ENOSPC}")
    hold = Hold(30_000, replies=True)
    with Proxy(server.address, hold) as proxy:
        command = ("pull", dest, "--at=@newest", "--delete", "--json", "--delta=always")
        with BackgroundCommand(tmp_path, *command, server=proxy, prefix=prefix) as pull:
            pull.wait_until(lambda: hold.is_holding, "the patch")
            write_tree(dest, {"extra": b"mine"})
            hold.resume()
            assert "while the disk held the decoded patches" in expect_skipped(pull, "extra")["patch_failure"]
    assert read_tree(dest) == new | {"extra": b"mine"}


def test_a_follower_undoes_an_edit_in_the_same_round(server: Server, tmp_path: Path) -> None:
    dest = tmp_path / "dest"
    push(tmp_path, {"file": b"old"}, "--server", server.address)
    run("pull", dest, server=server)
    push(tmp_path, {"file": b"new"}, "--server", server.address)
    with pull_held_at_sync(tmp_path, dest, "--follow", "--server", server.address) as pull:
        write_tree(dest, {"file": b"mine"})
        release(tmp_path)
        pull.wait_until(pull.lines, "the first round")
        assert pull.lines()[0]["entries_skipped"] == 0
    assert (dest / "file").read_bytes() == b"new"
