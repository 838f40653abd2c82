"""A push finds writes through a memory mapping on the file systems that do not note them in a file's times."""

import contextlib
import ctypes
import mmap
import os
import re
import subprocess
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from local_files import wait_until_cacheable, write_tree
from shared_server import own_keyspace
from streamdiff_tools import BINARY, run

server = own_keyspace

TMPFS = "mount -t tmpfs test"
LAYERS = "lowerdir=lower,upperdir=layers/upper,workdir=layers/work"
OVERLAY = f"mkdir layers/upper layers/work && mount -t overlay -o {LAYERS} test"
# A disk of its own, because any syncfs of another test would clean the mapped pages.
DISK = "truncate -s 16M disk && mkfs.ext4 -q disk && mount -o loop disk layers"
MOUNTS = {"tmpfs": TMPFS, "overlay": f"{DISK} && {OVERLAY}", "overlay on tmpfs": f"{TMPFS} layers && {OVERLAY}"}


class Volume:
    """A file system with two files, in the mount namespace of the process `pid`."""

    def __init__(self, work, pid, server):
        self.work, self.server = work, server
        self.path = work / "volume"
        self.prefix = ["nsenter", "--mount", f"--target={pid}"]
        outside = write_tree(Path(f"/proc/{pid}/root{self.path}"), {"weights.dat": b"0", "closed.dat": b"closed"})
        self.weights = outside / "weights.dat"

    def opened_by(self, command):
        """Runs a transfer, and returns the files that it opened."""
        trace = ["strace", "-f", "--seccomp-bpf", "-e", "trace=openat", "-o", self.work / "opens"]
        arguments = [command, self.path, "--server", self.server.address]
        arguments += ["--allow=open-files"] if command == "push" else []
        subprocess.run([*self.prefix, *trace, BINARY, *arguments], check=True, capture_output=True)
        return set(re.findall(r'"(\w+\.dat)"', (self.work / "opens").read_text()))

    def pushed(self):
        return run("get", "weights.dat", server=self.server).stdout

    def write_unnoticed(self, mapped, byte):
        before = self.weights.stat().st_ctime_ns
        mapped[:1] = byte
        if self.weights.stat().st_ctime_ns != before:
            pytest.skip("this kernel notes every write to a mapped page")


@pytest.fixture
def volume(request, tmp_path, server):
    for name in ("volume", "layers", "lower"):
        (tmp_path / name).mkdir()
    command = ["unshare", "--mount", "sh", "-c", f"{MOUNTS[request.param]} volume && echo mounted && read end"]
    with subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        if not holder.stdout.readline():
            pytest.skip(f"needs the right to mount {request.param}")
        yield Volume(tmp_path, holder.pid, server)


@contextlib.contextmanager
def mapping(path):
    with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        yield mapped


@pytest.mark.parametrize("volume", ["tmpfs", "overlay"], indirect=True)
def test_writes_are_pushed_while_the_file_is_open_and_after_it_is_closed(volume, request):
    with mapping(volume.weights) as mapped:
        mapped[:1] = b"1"
        wait_until_cacheable()
        volume.opened_by("push")
        assert volume.opened_by("pull") == {"weights.dat"}  # a push caches no open file
        assert volume.opened_by("pull") == set()
        volume.write_unnoticed(mapped, b"2")
        is_tmpfs = request.node.callspec.params["volume"] == "tmpfs"
        assert volume.opened_by("push") == ({"weights.dat", "closed.dat"} if is_tmpfs else {"weights.dat"})
        assert volume.pushed() == "2"
        volume.write_unnoticed(mapped, b"3")
    volume.opened_by("push")
    assert volume.pushed() == "3"
    assert volume.opened_by("push") == ({"weights.dat", "closed.dat"} if is_tmpfs else set())


@pytest.mark.parametrize("volume", ["tmpfs", "overlay on tmpfs"], indirect=True)
def test_a_writer_that_comes_and_goes_between_two_pushes_is_noticed(volume):
    wait_until_cacheable()
    volume.opened_by("push")
    with mapping(volume.weights) as mapped:
        assert mapped[:1] == b"0"  # the read maps the page, so the write causes no fault
        volume.write_unnoticed(mapped, b"1")
    volume.opened_by("push")
    assert volume.pushed() == "1"


@pytest.mark.parametrize("volume", ["overlay"], indirect=True)
def test_a_mapping_that_has_outlived_its_descriptor_is_noticed(volume):
    libc = ctypes.CDLL(None)
    libc.mmap.restype = ctypes.c_void_p
    one = ctypes.c_size_t(1)
    descriptor = os.open(volume.weights, os.O_RDWR)
    page = libc.mmap(None, one, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED, descriptor, ctypes.c_long(0))
    os.close(descriptor)
    try:
        ctypes.memmove(page, b"1", 1)
        wait_until_cacheable()
        volume.opened_by("push")
        ctypes.memmove(page, b"2", 1)
        volume.opened_by("push")
    finally:
        libc.munmap(ctypes.c_void_p(page), one)
    assert volume.pushed() == "2"


@pytest.mark.parametrize("volume", ["tmpfs", "overlay"], indirect=True)
def test_a_follower_pushes_a_mapped_file_when_it_is_closed(volume, server):
    with contextlib.ExitStack() as writer:
        mapped = writer.enter_context(mapping(volume.weights))
        mapped[:1] = b"1"
        wait_until_cacheable()
        arguments = ["push", volume.path, "--follow", "--json", "--allow=open-files"]
        with BackgroundCommand(volume.work, *arguments, server=server, prefix=volume.prefix) as follower:
            follower.wait_until(follower.lines, "the first round")
            volume.write_unnoticed(mapped, b"2")
            writer.close()
            follower.wait_until(lambda: volume.pushed() == "2", "the mapped write", pause=0.2)
