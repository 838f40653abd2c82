"""Finds the shared libraries that tools/package ships with the program, and their licenses."""

import re
import subprocess
from pathlib import Path

from streamdiff_tools import Failure

# Every Linux system with glibc has these, and their ABI only grows.
BASE_SYSTEM = ("ld-linux", "libc.", "libm.", "libpthread.", "libdl.", "librt.", "libresolv.", "libstdc++.", "libgcc_s.")
# These keep their ABI between Debian releases. The package depends on them, so they get Debian's security updates.
STABLE = ("libcrypto.", "libnghttp2.", "libz.", "libbz2.", "liblz4.", "libzstd.")


def needed_libraries(binary: Path) -> dict[str, Path]:
    """The libraries that the program loads, directly or not, except those of the base system. The key is the soname."""
    listing = subprocess.check_output(["ldd", binary], text=True)
    if missing := re.findall(r"(\S+) => not found", listing):
        raise Failure(f"{binary} needs {', '.join(missing)}; package it on the machine that built it")
    found = re.findall(r"(\S+) => (/.*) \(0x", listing)
    return {name: Path(path) for name, path in found if not name.startswith(BASE_SYSTEM)}


def curl_libraries() -> dict[str, Path]:
    """libcurl, which the program loads on first use, and the libraries that it needs.

    The tarball contains them, because a newer system's libcurl cannot use the tarball's older libcrypto.
    """
    folder = subprocess.check_output(["pkg-config", "--variable=libdir", "libcurl"], text=True).strip()
    curl = Path(folder, "libcurl.so.4")
    return {curl.name: curl} | needed_libraries(curl)


def hashing_library() -> dict[str, Path]:
    """libipsec-mb, which the program loads on first use, if this architecture has it.

    The package contains it too, because the program accepts only the version that it was built with.
    """
    link = Path(subprocess.check_output(["cc", "-print-file-name=libIPSec_MB.so"], text=True).strip())
    if not link.is_absolute():
        return {}
    library = link.resolve()
    return {".".join(library.name.split(".")[:3]): library}


def is_swift_runtime(library: Path) -> bool:
    return (library.parent / "libswiftCore.so").exists()


def debian_package(library: Path) -> str:
    # dpkg knows a file either under /lib or under /usr/lib.
    pattern = "*" + str(library.resolve()).removeprefix("/usr")
    owner = subprocess.run(["dpkg-query", "--search", pattern], capture_output=True, text=True)
    if owner.returncode != 0:
        raise Failure(f"the license of {library} is unknown, because no Debian package contains it")
    return owner.stdout.split(":")[0]


def library_licenses(libraries: list[Path]) -> dict[str, str]:
    """Debian's copyright file for each library, with the license texts that it refers to, by file name."""
    licenses = {}
    for package in sorted({debian_package(library) for library in libraries if not is_swift_runtime(library)}):
        version = subprocess.check_output(["dpkg-query", "--show", "--showformat=${Version}", package], text=True)
        text = Path("/usr/share/doc", package, "copyright").read_text()
        licenses[package] = f"From the Debian package {package} {version}.\n\n{text}"
        for path in map(Path, re.findall(r"/usr/share/common-licenses/[\w.-]*\w", text)):
            licenses[f"common/{path.name}"] = path.read_text()
    return licenses
