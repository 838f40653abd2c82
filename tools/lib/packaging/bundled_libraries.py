"""Finds the shared libraries that tools/package ships with the program, and their licenses."""

import re
import subprocess
from pathlib import Path

from streamdiff_tools import Failure

# Every Debian system has these, and their ABI only grows.
BASE_SYSTEM = ("ld-linux", "libc.", "libm.", "libpthread.", "libdl.", "librt.", "libresolv.", "libstdc++.", "libgcc_s.")
# These keep their ABI between Debian releases. The package depends on them, so they get Debian's security updates.
STABLE = ("libcrypto.", "libnghttp2.", "libz.", "libbz2.", "liblz4.", "libzstd.")
SOURCES_INTRODUCTION = """\
These libraries in lib/streamdiff come from Debian. Each package's license is in the file of its name, and the license
texts are in the directory common. The program links the libraries dynamically, so you can replace them.
`apt-get source NAME=VERSION` fetches the source, and https://snapshot.debian.org/package/NAME/ keeps old versions.

"""


def loaded_libraries(binary: Path) -> dict[str, Path]:
    """The libraries that a program or library loads, directly or not, without the loader. The key is the soname."""
    listing = subprocess.check_output(["ldd", binary], text=True)
    if missing := re.findall(r"(\S+) => not found", listing):
        raise Failure(f"{binary} needs {', '.join(missing)}; package it on the machine that built it")
    return {name: Path(path) for name, path in re.findall(r"(\S+) => (/.*) \(0x", listing)}


def curl_library() -> dict[str, Path]:
    """libcurl, which the program loads on first use."""
    folder = subprocess.check_output(["pkg-config", "--variable=libdir", "libcurl"], text=True).strip()
    return {"libcurl.so.4": Path(folder, "libcurl.so.4")}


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


def library_sources(libraries: dict[str, Path]) -> str:
    """Says where the source code of each library is, as the LGPL requires."""
    lines = []
    for name, library in sorted(libraries.items()):
        if not is_swift_runtime(library):
            fields = "--showformat=package ${Package}, source ${source:Package}=${source:Version}"
            origin = subprocess.check_output(["dpkg-query", "--show", fields, debian_package(library)], text=True)
            lines.append(f"{name}: {origin}\n")
    return SOURCES_INTRODUCTION + "".join(lines)
