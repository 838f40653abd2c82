"""Several threads write new small files, and in a next tree they use the final names."""

import os
import random
import re
import shutil
import signal
import subprocess

import pytest

from broken_disk_shim import shim
from deploy_commands import deploying_once
from file_trees import read_entries, read_tree
from local_files import write_tree
from loop_disk import CannotMountError, LoopDisk
from mishaps import killed_write
from streamdiff_tools import BINARY, ROOT, Server, run, run_json

FILES = {f"d{number % 9}/e{number % 2}/{number}.dat": random.Random(number).randbytes(10_000) for number in range(400)}
FILES |= {"empty": b"", "zeros": bytes(100_000), "d0/twice": FILES["d0/e0/0.dat"]}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    work = tmp_path_factory.mktemp("small")
    source = write_tree(work / "source", FILES)
    (source / "d1/e1/1.dat").chmod(0o444)
    (source / "d2/e0/2.dat").chmod(0o775)
    with Server(work / "data") as server:
        server.source = source
        run("push", source, "--atomic", server=server)
        yield server


def kill_halfway(words, server, work):
    command = [BINARY, *words, "--server", server.address]
    killed = subprocess.run(command, env=os.environ | killed_write(work, 2_000_000), capture_output=True, timeout=120)
    assert killed.returncode == -signal.SIGKILL


def test_a_next_tree_gets_its_small_files_without_renames(served, tmp_path):
    trace = ["strace", "-f", "--seccomp-bpf", "-o", tmp_path / "calls", "-etrace=renameat,renameat2"]
    subprocess.run([*trace, BINARY, *deploying_once(tmp_path / "dest"), "--server", served.address], check=True)
    assert read_entries(tmp_path / "dest/current") == read_entries(served.source)
    # Only a file that lies across two messages has a temporary name.
    assert len(re.findall(r'\.dat"', (tmp_path / "calls").read_text())) < len(FILES) / 2
    assert (tmp_path / "dest/current/zeros").stat().st_blocks * 512 < 100_000


def test_a_killed_plain_pull_shows_only_whole_files(served, tmp_path):
    kill_halfway(["pull", tmp_path / "dest"], served, tmp_path)
    assert all(FILES[name] == content for name, content in read_tree(tmp_path / "dest").items() if name in FILES)
    run("pull", tmp_path / "dest", server=served)
    assert read_entries(tmp_path / "dest") == read_entries(served.source)


def test_the_next_pull_keeps_the_whole_files_and_repairs_the_torn_ones(served, tmp_path):
    dest = tmp_path / "dest"
    kill_halfway(deploying_once(dest), served, tmp_path)
    written = sorted(path for path in dest.glob("trees/.next/d*/e*/*.dat") if path.stat().st_size == 10_000)
    written[0].write_bytes(bytes(10_000))
    os.truncate(written[-1], 4096)
    assert run_json(*deploying_once(dest), server=served)["bytes_received"] < 3_000_000
    assert read_entries(dest / "current") == read_entries(served.source)


def test_a_power_cut_leaves_a_tree_that_resumes(served, tmp_path):
    try:
        disk = LoopDisk(tmp_path, "ext4")
    except CannotMountError:
        pytest.skip("needs the right to mount a file system")
    with disk:
        kill_halfway(deploying_once(disk.path / "dest"), served, tmp_path)
        # This commits the names, and not the data.
        subprocess.run(["sync", disk.path / "dest/trees/.next"], check=True)
        image = disk.cut_power()
    with disk.reboot(image) as place:
        assert list(place.glob("dest/trees/.next/d*/e*/*.dat"))
        run(*deploying_once(place / "dest"), server=served)
        assert read_entries(place / "dest/current") == read_entries(served.source)


@pytest.mark.parametrize("deploys", [False, True])
def test_a_full_disk_leaves_no_torn_file(served, small_disk, deploys):
    disk = small_disk(8)
    command = deploying_once(disk / "dest") if deploys else ["pull", disk / "dest"]
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - 4_500_000))
    assert "space" in run(*command, server=served, codes=(1,)).stderr
    tree = disk / ("dest/trees/.next" if deploys else "dest")
    assert (read_tree(tree) if tree.exists() else {}).items() <= FILES.items()
    (disk / "ballast").unlink()
    run(*command, server=served)
    assert read_tree(disk / "dest/current" if deploys else tree) == FILES


def test_a_machine_does_not_hash_the_pieces_that_it_keeps(server, tmp_path):
    content = random.Random(1).randbytes(4_000_000)
    counter = write_tree(tmp_path, {"counter": bytes(8)}) / "counter"
    library = shim(tmp_path, ROOT / "tools/tests/shims/counted_hashes.c")
    counted = os.environ | {"LD_PRELOAD": str(library), "HASHED_BYTES": str(counter), "STREAMDIFF_SHA256": "libcrypto"}
    command = [BINARY, *deploying_once(tmp_path / "dest"), "--server", server.address]
    for start, environment in ((b"", None), (b"a new line\n", counted)):
        run("push", write_tree(tmp_path / "source", {"data": start + content}), "--atomic", server=server)
        subprocess.run(command, env=environment, check=True)
    assert read_tree(tmp_path / "dest/current") == {"data": b"a new line\n" + content}
    assert 0 < int.from_bytes(counter.read_bytes(), "little") < len(content) / 4
