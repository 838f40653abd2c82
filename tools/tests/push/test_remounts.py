"""Cached digests outlive a mount of their file system, and never pass for those of another."""

import itertools
import os
import re
import subprocess

import pytest

from deploy_commands import deploying_once
from file_trees import read_tree
from local_files import wait_until_cacheable, write_tree
from loop_disk import FORMATS, CannotMountError
from private_mounts import PrivateMounts
from raw_http2 import crc32c
from shared_server import own_keyspace
from streamdiff_tools import BINARY, run

server = own_keyspace

FILES = {"d/weights.dat": b"the first content, which an image has once", "page.dat": b"page"}
OVERLAY = "-t overlay -o lowerdir=lower,upperdir=upper,workdir=scratch test"


class Host(PrivateMounts):
    def __init__(self, work, server):
        super().__init__(work)
        self.server, self.decoys = server, itertools.count()

    def attach(self, arguments, place="volume"):
        try:
            self.mount(arguments, place)
        except CannotMountError:
            pytest.skip(f"needs the right to mount {arguments}")

    def format(self, kind, image="disk", options=""):
        command, mebibytes = FORMATS[kind]
        self.shell(f"truncate -s {mebibytes}M {image}; {' '.join(command)} {options} {image}")

    def remount(self, arguments, meanwhile=lambda: None):
        """Other mounts take the old device number."""
        old = (self.work / "volume").stat().st_dev
        self.shell("umount volume")
        meanwhile()
        for number in itertools.islice(self.decoys, 50):
            if os.major(old):
                self.format("unjournaled", f"decoy-{number}.img")
            self.attach(f"-o loop decoy-{number}.img" if os.major(old) else "-t tmpfs test", f"decoy-{number}")
            self.attach(arguments)
            if (self.work / "volume").stat().st_dev != old:
                return
            self.shell("umount volume")
        pytest.fail("the volume has kept its device number")

    def run(self, *arguments, through=()):
        command = [*self.prefix, *through, BINARY, *arguments, "--server", self.server.address]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def reads(self, *arguments):
        self.run(*arguments, through=["strace", "-f", "--seccomp-bpf", "-e", "trace=openat", "-o", "opens"])
        return set(re.findall(r'"(\w+\.dat)"', (self.work / "opens").read_text()))


@pytest.fixture
def host(tmp_path, server, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    for name in ("lower", "upper", "scratch"):
        (tmp_path / name).mkdir()
    try:
        made = Host(tmp_path, server)
    except CannotMountError:
        pytest.skip("needs the right to mount")
    with made:
        yield made


@pytest.mark.main_rows("btrfs", "xfs", "layers")
@pytest.mark.parametrize("kind", ["btrfs", "xfs", "ext4", "overlay", "layers"])
def test_a_new_device_number_costs_no_read(host, kind):
    """With `layers` on two file systems, the files of an overlay have other devices than its directories."""
    if kind == "layers":
        host.format("ext4")
        host.attach("-o loop disk", "lower")
    if kind in FORMATS:
        host.format(kind)
    arguments = "-o loop disk" if kind in FORMATS else OVERLAY
    write_tree(host.work / "lower/source", {"old.dat": b"old"})
    host.attach(arguments)
    write_tree(host.work / "volume/source", FILES)
    wait_until_cacheable()
    push, pull = ("push", "volume/source", "--atomic"), deploying_once("volume/dest")
    assert {"weights.dat", "page.dat"} <= host.reads(*push)
    host.run(*pull)

    host.remount(arguments)
    assert host.reads(*push) == set() and host.reads(*pull) == set()
    (host.work / "volume/source/page.dat").write_bytes(b"edit")
    assert host.reads(*push) == {"page.dat"}
    assert "weights.dat" not in host.reads(*pull)
    assert (host.work / "volume/dest/current/page.dat").read_bytes() == b"edit"


@pytest.mark.main_rows("uuid", "seconds")
@pytest.mark.parametrize("difference", ["uuid", "xfs uuid", "seconds"])
def test_another_file_system_with_equal_inodes_and_times_is_read(host, server, difference):
    """Inodes of 128 bytes have whole seconds, as built images do. Those may even share a UUID."""
    host.format(
        "xfs" if difference == "xfs uuid" else "unjournaled", options="-I128" if difference == "seconds" else ""
    )
    host.attach("-o loop disk")
    write_tree(host.work / "volume/source", FILES)
    wait_until_cacheable()
    host.run("push", "volume/source")
    assert host.reads("push", "volume/source") == set()

    def change_image():
        with open(host.work / "disk", "r+b") as image:
            image.seek(image.read().index(FILES["d/weights.dat"]))
            image.write(b"the other")

    if difference == "seconds":
        host.remount("-o loop disk", meanwhile=change_image)
    else:
        host.shell("umount volume")
        change_image()
        host.shell("tune2fs -U random disk" if difference == "uuid" else "xfs_admin -U generate disk")
        host.attach("-o loop disk")
    host.run("push", "volume/source")
    assert run("get", "d/weights.dat", server=server).stdout.startswith("the other content")


def test_the_stamps_of_earlier_releases_count_and_then_outlive_a_mount(host):
    host.format("ext4")
    host.attach("-o loop disk")
    source = write_tree(host.work / "volume/source", FILES)
    wait_until_cacheable()
    host.run("push", "volume/source")
    [cache] = (host.work / "cache").glob("*.scan")
    body = bytearray(cache.read_bytes()[:-4])
    for status in ((source / name).stat() for name in FILES):
        fields = (status.st_ino, status.st_size, status.st_nlink, status.st_mtime_ns, status.st_ctime_ns)
        start = body.index(b"".join(field.to_bytes(8, "little") for field in fields))
        body[start - 8 : start] = status.st_dev.to_bytes(8, "little")
    cache.write_bytes(body + crc32c(body).to_bytes(4, "little"))

    assert host.reads("push", "volume/source") == set()
    host.remount("-o loop disk")
    assert host.reads("push", "volume/source") == set()


def test_the_trees_of_an_image_layer_are_removed_and_their_added_files_carried(host, server, tmp_path):
    def deploy(number, place, *flags):
        # No directory can move out of a layer, so only this line lets the release go on.
        files = FILES | {"number": b"%d" % number, ".streamdiffholds": b"leave /d/uploads/"}
        run("push", write_tree(tmp_path / "source", files), "--atomic", server=server)
        return host.run(*deploying_once(f"{place}/dest", *flags))

    deploy(1, "lower")
    write_tree(tmp_path / "lower/dest/current", {"d/uploads/a": b"mine"})
    deploy(2, "lower")
    host.attach(OVERLAY.replace("-o ", "-o redirect_dir=off,"))
    said = deploy(3, "volume", "--keep=1")
    assert "stays" not in said
    assert len(os.listdir(host.work / "volume/dest/trees")) == 1
    uploads, original = (host.work / place / "dest/current/d/uploads" for place in ("volume", "lower"))
    assert read_tree(uploads) == {"a": b"mine"} and not (host.work / "volume/dest/set-aside").exists()
    assert uploads.stat().st_mode == original.stat().st_mode


def test_a_delete_line_spares_a_mount_among_the_files_that_are_set_aside(host, server, tmp_path):
    def deploy(number):
        files = {"number": b"%d" % number, ".streamdiffholds": b"delete *.log"}
        run("push", write_tree(tmp_path / "source", files), "--atomic", server=server)
        host.run(*deploying_once("volume/dest", "--keep=1"))

    host.attach("-t tmpfs -o size=10m test")
    deploy(1)
    logs = {"deep/er/own.log": bytes(2 << 20), "upload": b"mine"}
    folder = write_tree(host.work / "volume/dest/set-aside/unversioned/old", logs)
    write_tree(host.work / "volume/elsewhere", {"other.log": bytes(2 << 20)})
    host.attach("--bind volume/elsewhere", "volume/dest/set-aside/unversioned/old/mounted")
    deploy(2)
    assert sorted(read_tree(folder)) == ["mounted/other.log", "upload"]
