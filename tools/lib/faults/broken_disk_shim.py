"""Builds tools/tests/shims/broken_disk.c (calls of a process on files of a kind fail, or take their time), or another like it."""

import pathlib

from compiled_c import compile_c
from streamdiff_tools import Server

SOURCE = pathlib.Path(__file__).resolve().parents[2] / "tests/shims/broken_disk.c"
SMALL_DISK = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sys/statvfs.h>
int statvfs(const char *path, struct statvfs *disk) {
  int result = ((__typeof__(&statvfs))dlsym(RTLD_NEXT, "statvfs"))(path, disk);
  if (result == 0) disk->f_blocks = disk->f_bfree = disk->f_bavail = (127 << 20) / disk->f_frsize;
  return result;
}
"""


def shim(work, source=SOURCE):
    """The library for LD_PRELOAD, in `work`. What it does is said in the environment: see `source`."""
    library = work / source.with_suffix(".so").name
    compile_c(source, library, "-shared", "-fPIC", "-ldl")
    return library


def use_small_disks(work: pathlib.Path, *servers: Server) -> None:
    """From their next start, these servers see an empty disk of 127 MiB, and fit their limits to it.

    Log segments then have 4 MiB, and the state is flushed after at most 8 MiB instead of 128.
    """
    source = work / "small_disk.c"
    source.write_text(SMALL_DISK)
    library = shim(work, source)
    for server in servers:
        server.environment["LD_PRELOAD"] = f"{server.environment.get('LD_PRELOAD', '')} {library}".strip()
