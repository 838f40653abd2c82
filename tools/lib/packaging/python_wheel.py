"""Writes a wheel that installs the program of the tarball. It contains no Python code."""

import base64
import csv
import hashlib
import io
import stat
import time
import zipfile
from pathlib import Path

from target_system import HOST, Target

# The program needs no library of the host, so it suits systems with glibc and with musl.
PLATFORMS = ("manylinux2014", "manylinux_2_17", "musllinux_1_1")
METADATA = """\
Metadata-Version: 2.4
Name: streamdiff
Version: {version}
Summary: Ships versions of directories and keeps keys replicated, by sending what changed
License: Apache-2.0; the bundled libraries have their own licenses
Classifier: Operating System :: POSIX :: Linux
Description-Content-Type: text/plain
{license_files}
This wheel installs the program `streamdiff`. It has no Python API. Start with `streamdiff --help`.
"""


def write_wheel(
    output: Path, version: str, prefix: Path, licenses: dict[str, bytes], level: int, date: int, target: Target = HOST
) -> Path:
    """Packs bin and lib of the prefix, and returns the wheel's path. The keys of `licenses` are relative paths.

    Installers put `scripts` into PREFIX/bin and `data` into PREFIX, where the launcher expects its libraries.
    """
    name = f"streamdiff-{version}"
    launcher = f"{name}.data/scripts/streamdiff"
    info = f"{name}.dist-info"
    files = {launcher: (prefix / "bin/streamdiff").read_bytes()}
    for path in sorted((prefix / "lib/streamdiff").iterdir()):
        files[f"{name}.data/data/libexec/streamdiff/{path.name}"] = path.read_bytes()
    files |= {f"{info}/licenses/{relative}": text for relative, text in licenses.items()}
    license_files = "".join(f"License-File: {relative}\n" for relative in licenses)
    files[f"{info}/METADATA"] = METADATA.format(version=version, license_files=license_files).encode()
    platforms = [f"{platform}_{target.machine}" for platform in PLATFORMS]
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: streamdiff\nRoot-Is-Purelib: false\n{tags}".encode()
    files[f"{info}/RECORD"] = _record(files, f"{info}/RECORD")

    wheel = output / f"{name}-py3-none-{'.'.join(platforms)}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for member, content in files.items():
            entry = zipfile.ZipInfo(member, time.gmtime(date)[:6])
            entry.external_attr = (stat.S_IFREG | (0o755 if member == launcher else 0o644)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED, level)
    return wheel


def _record(files: dict[str, bytes], own_name: str) -> bytes:
    text = io.StringIO()
    writer = csv.writer(text, lineterminator="\n")
    for member, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        writer.writerow([member, f"sha256={digest}", len(content)])
    writer.writerow([own_name, "", ""])
    return text.getvalue().encode()
