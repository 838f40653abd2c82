"""A few machines on fast links get a jar's patch from one pass, and later machines get the thorough one."""

import shutil
import tempfile
from pathlib import Path

import pytest

from file_trees import read_tree
from generated_archives import revised, zipped
from local_files import write_tree
from streamdiff_tools import Server, observe, run, run_json, wait_until
from versions import former_binary

# The changed members have about 600 kB, which the thorough encoder reduces to a tenth.
SMALL = 200_000


@pytest.fixture(scope="module")
def jars(tmp_path_factory):
    """Every third member changes, so that hardly a piece stays."""
    work = tmp_path_factory.mktemp("jars")
    for release in (1, 2):
        members = {f"{n}.class": revised(n, 7_000, 0 if n % 3 else release) for n in range(520)}
        write_tree(work / str(release), {"app.jar": zipped(members)})
    return work / "1", work / "2"


def push_update(server, jars, keyspace, *flags, keep=10):
    """Returns the summary of the update. Without `keep`, the keyspace has no versions."""
    old, new = jars
    run("push", old, "--keyspace", keyspace, *(["--atomic"] if keep else []), server=server)
    if keep:
        run("version", "keep", keep, "--keyspace", keyspace, server=server)
    return run_json("push", new, "--keyspace", keyspace, *flags, server=server)


def patch_bytes(server, jars, keyspace, *flags, **options):
    pushed = push_update(server, jars, keyspace, "--base", jars[0], *flags, **options)
    assert pushed["patched"]
    return pushed["bytes_sent"]


def first_keyspace(is_quick):
    """Tries new keyspaces. On a busy machine, a slow first PING makes loopback look like a distant link."""
    return next(name for name in (f"app-{number}" for number in range(30)) if is_quick(name))


def pull(server, jars, keyspace, work, *flags):
    old, new = jars
    dest = shutil.copytree(old, tempfile.mkdtemp(dir=work), dirs_exist_ok=True)
    pulled = run_json("pull", dest, "--delete", "--keyspace", keyspace, *flags, server=server)
    assert pulled["patches"] == 1 and read_tree(Path(dest)) == read_tree(new)
    return pulled["bytes_received"]


def test_a_fast_machine_gets_the_publishers_patch_and_one_with_a_limit_the_servers(server, jars, tmp_path):
    keyspace = first_keyspace(
        lambda name: patch_bytes(server, jars, name) > 2 * SMALL and pull(server, jars, name, tmp_path) > 2 * SMALL
    )
    assert pull(server, jars, keyspace, tmp_path, "--rate-max=100Mbit") < SMALL


def test_a_keyspace_without_versions_keeps_the_thorough_patch(server, jars, tmp_path):
    keyspace = first_keyspace(lambda name: patch_bytes(server, jars, name, keep=None) > 2 * SMALL)
    wait_until(lambda: observe(server)["counters"]["patches_encoded"] == 1, 60, "the thorough patch")
    assert pull(server, jars, keyspace, tmp_path) < SMALL


def test_the_server_replaces_its_own_quick_patch(server, jars, tmp_path):
    def is_quick(name):
        push_update(server, jars, name, "--delta=never")
        return pull(server, jars, name, tmp_path) > 2 * SMALL

    keyspace = first_keyspace(is_quick)
    wait_until(lambda: pull(server, jars, keyspace, tmp_path) < SMALL, 60, "the thorough patch")


def test_a_quick_patch_is_never_saved(server, jars):
    keyspace = first_keyspace(lambda name: patch_bytes(server, jars, name, keep=1) > 2 * SMALL)
    pushes = int(keyspace.removeprefix("app-")) + 1

    def sizes():
        return [path.stat().st_size for path in (server.data_dir / "patches").glob("*.sdrp")]

    wait_until(lambda: len(sizes()) == pushes, 60, "the saved steps")
    assert max(sizes()) < SMALL


def test_settings_that_save_bytes_keep_the_thorough_encoder(server, jars):
    for number, flag in enumerate(["--level-min=3", "--rate-max=1Gbit", "--delta=always"]):
        assert patch_bytes(server, jars, f"app-{number}", flag) < SMALL, flag


def test_the_former_release_decodes_quick_frames(jars, tmp_path):
    with Server(tmp_path / "data", binary=former_binary()) as server:
        keyspace = first_keyspace(lambda name: patch_bytes(server, jars, name) > 2 * SMALL)
        assert pull(server, jars, keyspace, tmp_path) > 2 * SMALL
