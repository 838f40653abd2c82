"""Fetches what an x86-64 host needs to build for Debian 12 on arm64.

Swift imports only modules of its own version. Debian's sid has one version for both architectures, so the compiler and
the static runtime come from there. The C libraries are those of Debian 12, with one exception.

If sid has no Swift that works, set DEBIAN_MIRROR to a state of snapshot.debian.org that has 6.2.3, and delete the
cached toolchain. The source must therefore build with Swift 6.2 too, which only this build checks.
"""

import shutil
import tempfile
from pathlib import Path

from debian_archive import Suite, unpack
from streamdiff_tools import Failure, cache_directory

SWIFT = ("swiftlang", "libswiftlang")
# The compiler needs these in newer versions than Debian 12 has.
COMPILER_LIBRARIES = ("libc6", "libc6-dev", "libgcc-s1", "libstdc++6", "libxml2-16", "libzstd1")
HOST_TOOLS = ("binutils-aarch64-linux-gnu", "dpkg-dev", "libdpkg-perl", "patchelf", "qemu-user-static")
LIBRARIES = (
    *("libc6-dev", "libcurl4-openssl-dev", "libhiredis-dev", "libjemalloc-dev", "libnghttp2-dev"),
    *("libprotobuf-c-dev", "librocksdb-dev", "libsnappy-dev", "libssl-dev", "libstdc++-12-dev", "libxxhash-dev"),
    "libzstd-dev",
)
# Debian 12's ISA-L for arm64 has text relocations. That of Debian 13 has none, and runs on Debian 12.
# The server's unit forbids them (MemoryDenyWriteExecute), so a build on an arm64 host needs these packages too.
NEWER_LIBRARIES = ("libisal2", "libisal-dev")
REQUIRED_SPACE = 8 * 10**9


def cross_toolchain() -> Path:
    """Returns a cached directory with `compiler` and `tools` for the host, and the arm64 files in `root`."""
    cache = cache_directory().resolve()
    toolchain = cache / "arm64-toolchain"
    wanted = "\n".join(SWIFT + COMPILER_LIBRARIES + HOST_TOOLS + LIBRARIES + NEWER_LIBRARIES)
    stamp = toolchain / "packages"
    if stamp.exists() and stamp.read_text() == wanted:
        return toolchain
    shutil.rmtree(toolchain, ignore_errors=True)
    toolchain.mkdir(parents=True)
    if shutil.disk_usage(cache).free < REQUIRED_SPACE:
        raise Failure(
            f"the cross compiler needs {REQUIRED_SPACE // 10**9} GB in {cache}; free them, or set XDG_CACHE_HOME"
        )
    with tempfile.TemporaryDirectory(dir=toolchain) as state:
        Path(state).chmod(0o755)  # apt downloads as its own user
        _fetch(toolchain, Path(state))
    stamp.write_text(wanted)
    return toolchain


def check_swift_versions(compiler: Suite, runtime: Suite) -> None:
    """Sid builds each architecture in its own time, so they can differ for some days."""
    releases = [suite.version(SWIFT[0]).rpartition("-")[0] for suite in (compiler, runtime)]
    if releases[0] != releases[1]:
        raise Failure(
            f"{compiler.description} has Swift {releases[0]}, but {runtime.description} has {releases[1]}; "
            "try again later, or set DEBIAN_MIRROR to a snapshot in which they agree"
        )


def _fetch(toolchain: Path, state: Path) -> None:
    compiler, runtime = Suite("sid", "amd64", state / "compiler"), Suite("sid", "arm64", state / "runtime")
    check_swift_versions(compiler, runtime)
    libraries = Suite("bookworm", "arm64", state / "libraries").download(LIBRARIES, with_dependencies=True)
    libraries += Suite("trixie", "arm64", state / "newer").download(NEWER_LIBRARIES)
    unpack(libraries + runtime.download(SWIFT), toolchain / "root")
    # The compiler for arm64 hosts comes with the static runtime. It goes before the next download, to save disk space.
    shutil.rmtree(toolchain / "root/usr/libexec/swift/bin")
    unpack(compiler.download(SWIFT + COMPILER_LIBRARIES), toolchain / "compiler")
    unpack(Suite("bookworm", "amd64", state / "tools").download(HOST_TOOLS), toolchain / "tools")
    _collect_library_versions(toolchain / "root")
    # The linker looks for the runtime's start file here.
    (toolchain / "root/usr/lib/swift_static").symlink_to("../libexec/swift/lib/swift_static")


def _collect_library_versions(root: Path) -> None:
    """Makes the root look like one package's build tree, in which dpkg-shlibdeps finds each library's dependency."""
    (root / "DEBIAN").mkdir()
    for name in ("shlibs", "symbols"):
        parts = sorted(root.glob(f"var/lib/dpkg/info/*/{name}"))
        (root / "DEBIAN" / name).write_text("".join(part.read_text() for part in parts))
