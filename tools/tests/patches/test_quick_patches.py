"""A few machines on fast links get a jar's patch from one pass, and later machines get the thorough one."""

import shutil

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


def push_update(server, jars, keyspace, *flags, is_versioned=True):
    """Returns the bytes of the update."""
    old, new = jars
    run("push", old, "--keyspace", keyspace, *(["--atomic"] if is_versioned else []), server=server)
    pushed = run_json("push", new, "--base", old, "--keyspace", keyspace, *flags, server=server)
    assert pushed["patched"]
    return pushed["bytes_sent"]


def push_quickly(server, jars, **options):
    """Returns the keyspace. On a busy machine, a slow first PING makes loopback look like a distant link."""
    names = (f"app-{number}" for number in range(30))
    return next(name for name in names if push_update(server, jars, name, **options) > 2 * SMALL)


def pull(server, jars, keyspace, dest):
    old, new = jars
    pulled = run_json("pull", shutil.copytree(old, dest), "--delete", "--keyspace", keyspace, server=server)
    assert pulled["patches"] == 1 and read_tree(dest) == read_tree(new)
    return pulled["bytes_received"]


@pytest.mark.parametrize("is_versioned", [True, False])
def test_the_server_replaces_a_quick_patch(server, jars, tmp_path, is_versioned):
    keyspace = push_quickly(server, jars, is_versioned=is_versioned)
    pull(server, jars, keyspace, tmp_path / "at-once")
    wait_until(lambda: observe(server)["counters"]["patches_encoded"] == 1, 90, "the thorough patch")
    assert pull(server, jars, keyspace, tmp_path / "later") < SMALL


def test_a_quick_patch_is_never_saved(server, jars):
    pushes = int(push_quickly(server, jars).removeprefix("app-")) + 1

    def sizes():
        return [path.stat().st_size for path in (server.data_dir / "patches").glob("*.sdrp")]

    wait_until(lambda: len(sizes()) == pushes, 90, "the saved steps")
    assert max(sizes()) < SMALL


def test_settings_that_save_bytes_keep_the_thorough_encoder(server, jars):
    for number, flag in enumerate(["--level-min=3", "--rate-max=1Gbit", "--delta=always"]):
        assert push_update(server, jars, f"app-{number}", flag) < SMALL, flag


def test_the_former_release_decodes_quick_frames(jars, tmp_path):
    with Server(tmp_path / "data", binary=former_binary()) as server:
        keyspace = push_quickly(server, jars)
        assert pull(server, jars, keyspace, tmp_path / "dest") > 2 * SMALL
