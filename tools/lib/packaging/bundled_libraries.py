"""Finds the shared libraries that tools/package ships with the program, and their licenses."""

import re
import subprocess
from pathlib import Path

from streamdiff_tools import Failure
from target_system import HOST, Target

# Every Debian system has these, and their ABI only grows.
BASE_SYSTEM = ("ld-linux", "libc.", "libm.", "libpthread.", "libdl.", "librt.", "libresolv.", "libstdc++.", "libgcc_s.")
# These keep their ABI between Debian releases. The package depends on them, so they get Debian's security updates.
STABLE = ("libcrypto.", "libnghttp2.", "libz.", "libbz2.", "liblz4.", "libzstd.")
SOURCES_INTRODUCTION = """\
These libraries in lib/streamdiff come from Debian. Each package's license is in the file of its name, and the license
texts are in the directory common. The program links the libraries dynamically, so you can replace them.
`apt-get source NAME=VERSION` fetches the source, and https://snapshot.debian.org/package/NAME/ keeps old versions.

"""


def loaded_libraries(binary: Path, target: Target = HOST) -> dict[str, Path]:
    """The libraries that a program or library loads, directly or not, without the loader. The key is the soname."""
    if target.emulator:
        folders = f"{target.loader.parent}:{target.library_directory}"
        listing = target.run(target.loader, "--inhibit-cache", "--library-path", folders, "--list", binary)
    else:
        listing = subprocess.check_output(["ldd", binary], text=True)
    if missing := re.findall(r"(\S+) => not found", listing):
        raise Failure(f"{binary} needs {', '.join(missing)}; package it on the machine that built it")
    found = re.findall(r"(\S+) => (/.*) \(0x", listing)
    return {name: Path(path) for name, path in found if Path(name).name != target.loader.name}


def linked_archives(loaded: dict[str, Path], target: Target = HOST) -> dict[str, Path]:
    """The static libraries from Debian in a program that loads these shared ones."""
    if any(name.startswith("librocksdb.") for name in loaded):
        return {}
    return {"librocksdb.a": target.library_directory / "librocksdb.a"}


def curl_library(target: Target = HOST) -> dict[str, Path]:
    """libcurl, which the program loads on first use."""
    return {"libcurl.so.4": target.library_directory / "libcurl.so.4"}


def hashing_library(target: Target = HOST) -> dict[str, Path]:
    """libipsec-mb, which the program loads on first use, if this architecture has it.

    The package contains it too, because the program accepts only the version that it was built with.
    """
    link = Path(target.tool("cc", "-print-file-name=libIPSec_MB.so"))
    if not link.is_absolute():
        return {}
    library = link.resolve()
    return {".".join(library.name.split(".")[:3]): library}


def refuse_text_relocations(library: Path, target: Target = HOST) -> None:
    """The loader must write to the code of such a library, which MemoryDenyWriteExecute forbids in the units."""
    if "TEXTREL" in target.tool("readelf", "--dynamic", library):
        raise Failure(
            f"{library} has text relocations, so the server's unit could not load it; "
            "install a newer version, such as Debian 13's"
        )


def is_swift_runtime(library: Path) -> bool:
    return (library.parent / "libswiftCore.so").exists()


def debian_package(library: Path, target: Target = HOST) -> str:
    # dpkg knows a file either under /lib or under /usr/lib.
    pattern = "*/" + str(library.resolve().relative_to(target.root)).removeprefix("usr/")
    owner = subprocess.run([*_query(target), "--search", pattern], capture_output=True, text=True)
    if owner.returncode != 0:
        raise Failure(f"the license of {library} is unknown, because no Debian package contains it")
    return owner.stdout.split(":")[0]


def library_licenses(libraries: list[Path], target: Target = HOST) -> dict[str, str]:
    """Debian's copyright file for each library, with the license texts that it refers to, by file name."""
    licenses = {}
    for package in sorted({debian_package(library, target) for library in libraries if not is_swift_runtime(library)}):
        version = subprocess.check_output([*_query(target), "--show", "--showformat=${Version}", package], text=True)
        text = Path(target.root, "usr/share/doc", package, "copyright").read_text()
        licenses[package] = f"From the Debian package {package} {version}.\n\n{text}"
        for path in map(Path, re.findall(r"/usr/share/common-licenses/[\w.-]*\w", text)):
            licenses[f"common/{path.name}"] = path.read_text()
    return licenses


def library_sources(libraries: dict[str, Path], target: Target = HOST) -> str:
    """Says where the source code of each library is, as the LGPL requires."""
    lines = []
    for name, library in sorted(libraries.items()):
        if not is_swift_runtime(library):
            fields = "--showformat=package ${Package}, source ${source:Package}=${source:Version}"
            origin = subprocess.check_output(
                [*_query(target), "--show", fields, debian_package(library, target)], text=True
            )
            lines.append(f"{name}: {origin}\n")
    return SOURCES_INTRODUCTION + "".join(lines)


def _query(target: Target) -> list[str]:
    return ["dpkg-query", f"--root={target.root}"]
