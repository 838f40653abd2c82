"""Lays out the program of the tarball and the wheel, which uses none of the host's libraries.

bin/streamdiff is the launcher. lib/streamdiff holds the program, the loader and all libraries.

The program uses the host's CA certificates, but ignores openssl.cnf, nsswitch.conf and preloaded libraries. Hooks run
with the host's libraries. In a chroot, hooks need /bin/sh, /usr/bin/env and /dev/null, and upgrades need /dev/null.
Repositories need /var/tmp or TMPDIR, and --archive and inotify need /proc.
"""

import shutil
from pathlib import Path

from bundled_libraries import is_swift_runtime, loaded_libraries
from streamdiff_tools import ROOT, Failure
from target_system import HOST, Target

SOURCES = ROOT / "tools/packaging"
ISOLATION = "libstreamdiff-isolation.so"
# At -O2, GCC puts pointers into the static data of the launcher.
COMPILE = ["-O1", "-s", "-Wall", "-Wextra", "-Werror", "-Wl,-z,relro,-z,now,-z,noexecstack"]
HOST_PRELOADS = b"/etc/ld.so.preload\0"
LOADER_NOTICE = """\
tools/package changed one byte of {loader}: it replaced the first character of the string
/etc/ld.so.preload by a zero byte, so that the loader does not read that file of the host.
"""


def install_portable_program(
    prefix: Path, program: Path, libraries: dict[str, Path], target: Target = HOST
) -> dict[str, Path]:
    """Installs the program under the prefix with these libraries, by soname, and with all that they need.

    Returns the origin of each library that was copied.
    """
    private = prefix / "lib/streamdiff"
    private.mkdir(parents=True)
    _build_launcher(prefix / "bin/streamdiff", target)
    sources = [SOURCES / "isolation.c", ROOT / "Sources/CStaticRuntime/Arguments.c"]
    if "libdispatch.so" in libraries:
        sources.append(SOURCES / "missing_proc.c")
    target.tool("cc", *COMPILE, "-shared", "-fPIC", *sources, "-lcrypto", "-o", private / ISOLATION)
    (private / ISOLATION).chmod(0o644)

    origins = {target.loader.name: target.loader}
    for user in (private / ISOLATION, *libraries.values()):
        origins |= loaded_libraries(user, target)
    origins |= libraries
    for name, source in origins.items():
        shutil.copyfile(source, private / name)
        if is_swift_runtime(source):
            target.tool("strip", "--strip-unneeded", private / name)
    _ignore_host_preloads(private / target.loader.name)

    # It is not executable, because the kernel would start it with the host's loader.
    shutil.copyfile(program, private / "streamdiff")
    for change in (["--remove-rpath"], ["--add-needed", ISOLATION]):
        target.tool("patchelf", *change, private / "streamdiff")
    return origins


def _build_launcher(launcher: Path, target: Target) -> None:
    launcher.parent.mkdir(exist_ok=True)
    flags = ["-static-pie", "-fPIE", "-nostdlib", "-ffreestanding", "-fno-stack-protector"]
    target.tool("cc", *COMPILE, *flags, SOURCES / "launcher.c", "-o", launcher)
    if f"R_{target.machine.upper()}" in target.tool("readelf", "--relocs", launcher):
        raise Failure("launcher.c has static data that contains a pointer, which nothing would relocate")


def _ignore_host_preloads(loader: Path) -> None:
    """The loader has no option for this, and it exits if a preloaded library needs a newer C library."""
    content = loader.read_bytes()
    if content.count(HOST_PRELOADS) != 1:
        raise Failure(
            f"{loader.name} does not name /etc/ld.so.preload exactly once; packaging needs Debian 12's loader"
        )
    loader.write_bytes(content.replace(HOST_PRELOADS, b"\0" + HOST_PRELOADS[1:]))
