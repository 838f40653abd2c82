"""Builds and caches what an emulated arm64 host boots: Debian's kernels, and a disk with Debian 12 and systemd."""

import hashlib
import lzma
import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from arm_processors import CORTEX_A76
from debian_archive import Suite, unpack
from streamdiff_tools import cache_directory, require, scratch

# With the base system, these satisfy the package's dependencies.
PACKAGES = ("systemd-sysv", "iproute2", "sudo", "adduser", "libcurl4")
# The disk has no modules, so the initial RAM disk loads all that the host needs.
MODULES = ("virtio_mmio", "virtio_blk", "virtio_net", "virtio_console", "crc32c_generic", "ext4", "tcp_bbr", "sch_fq")
# The kernel passes `start` from its command line.
INIT = """\
#!/busybox sh
set -e
for module in /*.ko; do /busybox insmod $module; done
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 /dev/vda /root
[ ! -e /dev/vdb ] || /busybox mount -t ext4 /dev/vdb /root/mnt
exec /busybox switch_root /root $start
"""
SECOND_STAGE = """\
#!/bin/sh -e
export PATH=/usr/sbin:/usr/bin
/debootstrap/debootstrap --second-stage
rm /second-stage /var/cache/apt/archives/*.deb /var/lib/apt/lists/*_*
mountpoint -q /proc || mount -t proc proc /proc
sync
echo 'second stage done'
exec systemctl poweroff --force --force
"""


def cached(name: str, inputs: object, build: Callable[[Path, Path], None]) -> Path:
    """Calls `build` with the path of the result and a scratch directory, once for each value of `inputs`."""
    result = cache_directory() / f"arm64-{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:8]}"
    if not result.exists():
        print(f"== building {result}", flush=True)
        with scratch(directory=result.parent) as work:
            build(Path(work, "result"), Path(work))
            Path(work, "result").rename(result)
    return result


class Kernel(NamedTuple):
    suite: str
    metapackage: str
    page_size: int

    def files(self) -> Path:
        return cached("kernel", (self, MODULES, INIT), self._build)

    def boot_options(self, start: str) -> list[str]:
        """QEMU's options for a machine that runs the program `start`. A second disk appears at /mnt."""
        files = self.files()
        # With norandmaps, QEMU translates a program once instead of at each start.
        parameters = f"console=ttyAMA0 quiet panic=-1 mitigations=off norandmaps cryptomgr.notests start={start}"
        return [
            *("-machine", "virt", "-accel", "tcg", "-m", "2G", "-nodefaults", "-display", "none", "-no-reboot"),
            *("-kernel", f"{files}/kernel", "-initrd", f"{files}/initrd", "-append", parameters),
        ]

    def _build(self, result: Path, work: Path) -> None:
        suite, root = Suite(self.suite, "arm64", work / "apt"), work / "root"
        (metapackage,) = suite.download([self.metapackage])
        image = subprocess.check_output(["dpkg-deb", "--field", metapackage, "Depends"], text=True).split()[0]
        unpack(suite.download([image, "busybox-static"]), root)
        files = {"init": INIT.encode(), "busybox": next(root.glob("**/bin/busybox")).read_bytes()}
        files |= {f"{number:02}-{name}.ko": code for number, (name, code) in enumerate(_modules(root).items())}
        result.mkdir()
        (result / "initrd").write_bytes(_cpio(files))
        next(root.glob("boot/vmlinuz-*")).rename(result / "kernel")


SMALL_PAGES = Kernel("bookworm", "linux-image-arm64", 4096)
LARGE_PAGES = Kernel("trixie", "linux-image-arm64-16k", 16384)


def _modules(root: Path) -> dict[str, bytes]:
    """Those of MODULES that are not built in, each after its dependencies."""
    paths = {path.name.split(".")[0]: path for path in root.rglob("*.ko*")}
    ordered: dict[str, bytes] = {}

    def add(name: str) -> None:
        if path := paths.pop(name, None):
            code = lzma.decompress(path.read_bytes()) if path.suffix == ".xz" else path.read_bytes()
            for dependency in re.findall(rb"\0depends=([^\0]*)", code)[0].decode().split(","):
                add(dependency)
            ordered[name] = code

    for name in MODULES:
        add(name)
    return ordered


def _cpio(files: dict[str, bytes]) -> bytes:
    """An archive of executable files in the format "newc"."""
    archive = bytearray()
    for inode, (name, content) in enumerate((files | {"TRAILER!!!": b""}).items()):
        fields = (inode, 0o100755, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name) + 1, 0)
        header = "070701" + "".join(f"{field:08x}" for field in fields) + name + "\0"
        for part in (header.encode(), content):
            archive += part + bytes(-len(part) % 4)
    return bytes(archive)


def write_disk(disk: Path, content: Path) -> None:
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", content, disk, "16G"], check=True, stdout=subprocess.DEVNULL)


def disk_options(disk: Path, slot: int, keeps_writes: bool) -> list[str]:
    drive = f"file={disk},format=raw,if=none,id=disk{slot},cache=unsafe,snapshot={'off' if keeps_writes else 'on'}"
    return ["-drive", drive, "-device", f"virtio-blk-device,drive=disk{slot},bus=virtio-mmio-bus.{slot}"]


def system_disk() -> Path:
    return cached("disk", (PACKAGES, SECOND_STAGE), _bootstrap)


def _bootstrap(disk: Path, work: Path) -> None:
    """The packages' scripts run in the emulator, so the host needs no binfmt_misc."""
    root, console = work / "root", work / "console"
    flags = ["--foreign", "--arch=arm64", "--variant=minbase", f"--include={','.join(PACKAGES)}"]
    mirror = os.environ.get("DEBIAN_MIRROR", "").split()
    first = subprocess.run(["debootstrap", *flags, "bookworm", root, *mirror], stdout=subprocess.PIPE, text=True)
    require(first.returncode == 0, f"debootstrap failed:\n{first.stdout[-2000:]}")
    (root / "etc/dpkg/dpkg.cfg.d/unsafe-io").write_text("force-unsafe-io\n")
    (root / "second-stage").write_text(SECOND_STAGE)
    (root / "second-stage").chmod(0o755)
    write_disk(disk, root)
    command = CORTEX_A76.emulator("qemu-system-aarch64", work) + SMALL_PAGES.boot_options("/second-stage")
    command += [*disk_options(disk, 0, keeps_writes=True), "-serial", f"file:{console}"]
    subprocess.run(command, check=True, timeout=3600)
    output = console.read_text(errors="replace")
    require("second stage done" in output, f"debootstrap's second stage failed:\n{output[-4000:]}")


def system_libraries() -> Path:
    """A root directory with the libraries on which the package depends, and with the C headers."""
    packages = ("libc6-dev", "libcurl4", "libstdc++6", "libbz2-1.0", "liblz4-1")

    def build(root: Path, work: Path) -> None:
        unpack(Suite("bookworm", "arm64", work / "apt").download(packages, with_dependencies=True), root)

    return cached("libraries", packages, build)
