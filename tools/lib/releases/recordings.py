"""What recordings need to work at another place and time: archives, fixed ports and clocks."""

import contextlib
import fcntl
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from broken_disk_shim import shim
from streamdiff_tools import ROOT, cache_directory

SHIMS = ROOT / "tools/tests/shims"
CENTURY = 100 * 365 * 86_400
# Seals hold times in nanoseconds, and logs are preallocated.
TAR_FLAGS = ("--format=posix", "--sparse", "--hole-detection=raw", "--exclude=LOG*")
# A group stores the addresses of its members and of a migration's store, so these are fixed. The ports are below the
# kernel's ephemeral range.
PORTS = [27401, 27402, 27403]
ETCD_PORT = 27404


def pack(archive: Path, work: Path, *names: str) -> None:
    subprocess.run(["tar", *TAR_FLAGS, "-cJf", archive, "-C", work, *names], check=True)


def without_reports(work: Path, directory: str) -> list[str]:
    """The names for `pack` of a data directory's entries, except its saved reports, which expire."""
    return [f"{directory}/{path.name}" for path in sorted((work / directory).iterdir()) if "report" not in path.name]


def unpack(archive: Path, work: Path) -> None:
    subprocess.run(["tar", "--no-same-owner", "-xpf", archive, "-C", work], check=True)


@contextlib.contextmanager
def recorded_ports() -> Iterator[None]:
    """Makes concurrent test runs take turns."""
    with open(cache_directory() / "recorded-group.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def century_ahead(work: Path) -> dict[str, str]:
    """The variables for a server whose saved reports must not expire in a fixture."""
    (work / "shift").write_bytes(CENTURY.to_bytes(8, "little"))
    return {"LD_PRELOAD": str(shim(work, SHIMS / "shifted_clock.c")), "SHIFTED_CLOCK": str(work / "shift")}


def certificate_date(work: Path, year: int) -> dict[str, str]:
    """The variables with which a program issues and checks certificates as on the first day of `year`."""
    seconds = int(datetime(year, 1, 1, tzinfo=UTC).timestamp())
    return {"LD_PRELOAD": str(shim(work, SHIMS / "fixed_date.c")), "FIXED_DATE": str(seconds)}
