"""A real file system in an image, which holds only what the kernel has sent to the disk."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from streamdiff_tools import require, wait_until

EXT4 = ["mkfs.ext4", "-q", "-b4096", "-N2048", "-Elazy_itable_init=0"]
# The command that makes each file system, and its size in MiB.
FORMATS = {
    "ext4": (EXT4, 32),
    "unjournaled": ([*EXT4, "-O^has_journal"], 32),
    "xfs": (["mkfs.xfs", "-q"], 300),
    "btrfs": (["mkfs.btrfs", "-q"], 256),
}


class CannotMountError(Exception):
    pass


def system(*command: object, allowed: tuple[int, ...] = (0,)) -> None:
    environment = os.environ | {"PATH": f"{os.environ['PATH']}:/usr/sbin"}
    done = subprocess.run([str(word) for word in command], env=environment, capture_output=True, text=True, check=False)
    require(done.returncode in allowed, f"{command}: {done.stdout}{done.stderr}")


@contextlib.contextmanager
def mounted(image: Path, kind: str) -> Iterator[Path]:
    place = image.with_suffix("")
    place.mkdir(exist_ok=True)
    # Another test's mount namespace may still hold an image with the same UUID.
    options = "loop,nouuid" if kind == "xfs" else "loop"
    if subprocess.run(["mount", "-o", options, image, place], check=False).returncode:
        raise CannotMountError(image)
    try:
        yield place
    finally:
        system("umount", "--lazy", place)


class LoopDisk(contextlib.ExitStack):
    def __init__(self, work: Path, kind: str, mebibytes: int | None = None) -> None:
        super().__init__()
        self.kind = kind
        self.image = work / "disk.img"
        self.cuts: dict[str, Path] = {}
        command, usual = FORMATS[kind]
        self.image.touch()
        os.truncate(self.image, (mebibytes or usual) << 20)
        system(*command, self.image)
        self.path = self.enter_context(mounted(self.image, kind))
        device = subprocess.check_output(["findmnt", "-no", "SOURCE", self.path], text=True).strip()
        self.counters = Path("/sys/block", Path(device).name, "stat")

    def cut_power(self) -> Path:
        """Returns the image that a power cut would leave now. The file system goes on."""
        if unchanged := self.cuts.get(self.counters.read_text()):
            return unchanged
        copy = self.image.with_name(f"cut-{len(self.cuts)}.img")

        def copy_without_writes() -> bool:
            before = self.counters.read_text()
            system("cp", "--sparse=always", self.image, copy)
            in_flight = int(before.split()[8])
            if in_flight or self.counters.read_text() != before:
                return False
            self.cuts[before] = copy
            return True

        wait_until(copy_without_writes, 90, "a pause in the disk's writes")
        return copy

    @contextlib.contextmanager
    def reboot(self, image: Path) -> Iterator[Path]:
        """Recovers and mounts a result of `cut_power`. Close the disk first, because both have the same UUID."""
        if self.kind == "unjournaled":
            system("e2fsck", "-fy", image, allowed=(0, 1))
        with mounted(image, self.kind) as place:
            yield place
        image.unlink()
