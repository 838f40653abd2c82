"""A machine decodes a patch into its next tree. It writes each byte once, and no interruption costs the patch."""

import contextlib
import json
import os
import random
import shutil
import subprocess

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import write_tree
from loop_disk import CannotMountError, LoopDisk
from mishaps import Link, weights
from model_releases import CHANGED_BYTES, MODEL_BYTES, WrongLastFrame, push, release
from proxy_faults import Hold
from streamdiff_tools import BINARY, Server, run, run_json
from tcp_proxy import Proxy


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """Has the steps 0 to 2 as v1 to v3."""
    work = tmp_path_factory.mktemp("server")
    with Server(work / "data") as running:
        for step in range(3):
            push(work, step, running)
        yield running


def pull(dest, step):
    return ("deploy", "default", dest, f"--at=v{step + 1}")


def assert_live(dest, step):
    is_equal = read_tree(dest / "current") == release(step)
    assert is_equal


def assert_costs_a_patch(dest, step, server):
    result = run_json(*pull(dest, step), server=server)
    assert (result["patches"], result.get("patch_fallback")) == (1, None)
    assert result["bytes_received"] < 5 * CHANGED_BYTES
    assert_live(dest, step)
    return result


@contextlib.contextmanager
def half_written(work, dest, server):
    """A pull of step 1 whose last frames a proxy holds back. The next tree has a part of the new model."""
    hold = Hold(CHANGED_BYTES, replies=True)

    def has_written():
        return any(path.stat().st_size > 1_000_000 for path in dest.glob("trees/.next/.streamdiff-*"))

    with (
        Proxy(server.address, hold) as proxy,
        BackgroundCommand(work, *pull(dest, 1), "--json", server=proxy) as command,
    ):
        command.wait_until(lambda: hold.is_holding and has_written(), "a write to the next tree")
        yield command, hold


def test_an_update_is_written_once_and_leaves_the_former_tree_alone(served, tmp_path):
    dest = tmp_path / "dest"
    run(*pull(dest, 0), server=served)
    former = (dest / "current").resolve()
    # The counters of a process include those of the children that it has waited for.
    script = '"$0" "$@" && grep wchar /proc/$$/io'
    words = ["sh", "-c", script, BINARY, *pull(dest, 1), "--json", "--server", served.address]
    result, counter = subprocess.check_output(words, text=True).splitlines()
    assert json.loads(result)["patches"] == 1 and MODEL_BYTES < int(counter.split()[1]) < 1.1 * MODEL_BYTES
    assert_live(dest, 1)
    is_unchanged = read_tree(former) == release(0)
    assert is_unchanged


def test_repeated_pieces_holes_and_new_directories(server, tmp_path):
    noise = random.Random(1).randbytes
    old = {"kept": noise(300_000), "turns": b"a file", "ro/file": noise(5000), "a": b"a", "b": b"b"}
    new = old | {"kept": old["kept"][:100_000] + noise(9) + old["kept"][100_000:], "ro/file": noise(5000)}
    new |= {"turns/into/a/directory": noise(5000), "image": noise(100_000) * 5 + bytes(1_000_000) + noise(70_000)}
    del new["turns"]
    for name, files in (("old", old), ("new", new)):
        source = write_tree(tmp_path / name, files)
        (source / "ro").chmod(0o555)
        run("push", source, "--atomic", server=server)
        result = run_json(*deploying_once(tmp_path / "dest"), server=server)
    current = tmp_path / "dest/current"
    assert result["patches"] == 1 and read_tree(current) == new
    assert (current / "image").stat().st_blocks * 512 < 1_000_000 and (current / "ro").stat().st_mode & 0o777 == 0o555


def test_a_cut_connection_continues_the_patch(served, tmp_path):
    dest = tmp_path / "dest"
    run(*pull(dest, 0), server=served)
    with half_written(tmp_path, dest, served) as (command, hold):
        hold.cut()
        assert command.process.wait(90) == 0
    assert command.lines()[-1]["patches"] == 1
    assert_live(dest, 1)
    assert command.lines()[-1]["bytes_received"] < assert_costs_a_patch(dest, 2, served)["bytes_received"] + 100_000


@pytest.mark.main_rows("renaming")
@pytest.mark.parametrize("moment", ["receiving", "renaming"])
def test_a_killed_pull_costs_only_the_patch_again(served, tmp_path, moment):
    dest = tmp_path / "dest"
    run(*pull(dest, 0), server=served)
    if moment == "receiving":
        with half_written(tmp_path, dest, served):
            pass
    else:
        kill = ["strace", "-f", "-o/dev/null", "-Pzz", "-etrace=renameat", "-einject=renameat:signal=KILL"]
        with BackgroundCommand(tmp_path, *pull(dest, 1), server=served, prefix=kill) as command:
            assert command.process.wait(90) != 0
        assert (dest / "trees/.next/lib-1/new").is_dir()
    assert_live(dest, 0)
    assert_costs_a_patch(dest, 1, served)


def test_a_wrong_last_frame_never_goes_live(served, tmp_path):
    dest = tmp_path / "dest"
    run(*pull(dest, 0), server=served)
    fault = WrongLastFrame(1)
    with Proxy(served.address, fault) as proxy:
        result = run_json(*pull(dest, 1), server=proxy)
    assert fault.has_struck and result["patches"] == 0 and result["patch_fallback"]
    assert_live(dest, 1)


@pytest.mark.parametrize("free", [MODEL_BYTES // 2, 200_000])
@pytest.mark.main_rows(str(MODEL_BYTES // 2))
def test_a_full_disk_costs_old_trees_and_not_the_patch(served, tmp_path, small_disk, free):
    disk = small_disk(60)
    dest = disk / "dest"
    for step in (0, 1):
        run(*pull(dest, step), "--keep=2", server=served)
    with (disk / "other").open("wb") as other:
        os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(disk).free - free)
    done = Link(tmp_path, served.address).run(*pull(dest, 2), "--keep=2")
    assert "is full: removed the old trees" in done.errors
    assert done.summary["patches"] == 1 and done.carried < 10 * CHANGED_BYTES
    assert_live(dest, 2)


@pytest.mark.exhaustive
def test_a_power_cut_in_the_middle_of_a_patch(served, tmp_path):
    try:
        disk = LoopDisk(tmp_path, "ext4", mebibytes=80)
    except CannotMountError:
        pytest.skip("needs the right to mount a file system")
    with disk:
        run(*pull(disk.path / "dest", 0), server=served)
        with half_written(tmp_path, disk.path / "dest", served):
            subprocess.run(["sync", disk.path / "dest/trees/.next"], check=True)
            image = disk.cut_power()
    with disk.reboot(image) as place:
        assert (place / "dest/trees/.next").exists()
        assert_live(place / "dest", 0)
        assert_costs_a_patch(place / "dest", 1, served)


@pytest.mark.parametrize("source", ["server", "repository"])
def test_a_lack_of_space_never_leads_to_a_larger_download(tmp_path, server, nginx, small_disk, source):
    disk = small_disk(16)
    run("repo", "keygen", tmp_path / "key")
    repository = ["--repo", nginx.root / "repo", "--sign-key", tmp_path / "key"]
    run("repo", "init", *repository[1:])
    with Proxy(server.address if source == "server" else nginx.port) as proxy:
        web = [f"--from=http://{proxy.address}/repo", f"--trust={tmp_path}/key.pub"]

        def deploy(*codes):
            place = ["--server", proxy.address] if source == "server" else web
            return run(*deploying_once(disk / "dest", "--keep=1", *place), codes=codes)

        def publish(step):
            files = write_tree(tmp_path / "source", {"model": weights(1, 6_000_000, step, spacing=2000)})
            run("push", files, *(["--atomic", "--server", server.address] if source == "server" else repository))

        publish(0)
        deploy(0)
        publish(1)
        for free in (0, 4096, 12_288, 40_960, 1_000_000, 5_000_000):
            with (disk / "other").open("wb") as other:
                os.posix_fallocate(other.fileno(), 0, shutil.disk_usage(disk).free - free)
            before = proxy.carried
            assert "space" in deploy(1).stderr and proxy.carried - before < 100_000, free
        (disk / "other").unlink()
        before = proxy.carried
        deploy(0)
        assert proxy.carried - before < 100_000
    assert read_tree(disk / "dest/current") == read_tree(tmp_path / "source")


@pytest.mark.parametrize("deploys", [True, False])
def test_files_that_move_into_directories_of_their_names_cost_only_a_patch(tmp_path, server, deploys):
    """The patch is written in batches, so a directory has the old name before the rest of the file is read."""
    content = random.Random(1).randbytes(5_000_000)
    old = {"app": content, "tool": content[::-1], "twin": content[::-1]}
    new = {"app/app": content, "tool/tool": content[::-1] + b"edit", "twin/twin": content[::-1] + b"other"}
    command = deploying_once(tmp_path / "dest") if deploys else ["pull", tmp_path / "dest"]
    for name, files in (("old", old), ("new", new)):
        run("push", write_tree(tmp_path / name, files), "--atomic", "--delete-anyway", server=server)
        result = run_json(*command, "--delete-anyway", server=server)
    assert (result["patches"], result.get("patch_failure")) == (1, None) and result["bytes_received"] < 100_000
    is_equal = read_tree(tmp_path / ("dest/current" if deploys else "dest")) == new
    assert is_equal
