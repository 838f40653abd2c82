"""Runs the program of an arm64 package under qemu-user, and compiles C for arm64."""

import os
import shlex
import shutil
import subprocess
from pathlib import Path

from arm_images import system_libraries
from arm_processors import Processor
from recordings import SHIMS

# A library that a test preloads is built for the host, and acts on the emulator's calls. That does not work for
# `time`, which is no system call on arm64.
WRAPPER = """\
#!/bin/sh
program={program}
case " $* " in " init "* | *" --service "*)
  # A unit must start this script. The program takes its path from argv[0] if its own file is gone.
  copy=$(mktemp) && install $program "$copy" && exec 8<"$copy" && rm "$copy"
  program=/proc/self/fd/8
esac
exec {emulator} -0 "$0" -E LD_PRELOAD=${{FIXED_DATE:+{fixed_date}}} $program "$@"
"""
# Each line of assembly needs the feature with this name in /proc/cpuinfo.
INSTRUCTIONS = {
    "crc32": "crc32cx w0, w0, x1",
    "sha2": "sha256h q0, q1, v2.4s",
    "aes": "aese v0.16b, v1.16b",
    "pmull": "pmull v0.1q, v1.1d, v2.1d",
    "atomics": "ldadd xzr, x1, [sp]",
}


def compile_for_arm(source: Path, output: Path, *flags: str) -> None:
    target = ["--target=aarch64-linux-gnu", "-march=armv8.2-a+crypto", f"--sysroot={system_libraries()}"]
    subprocess.run(["clang", *target, "-fuse-ld=lld", "-nostdlib", *flags, "-o", output, source], check=True)


def instruction_probes(directory: Path) -> list[Path]:
    """Writes a program for each feature, which executes one of its instructions and exits with 0."""
    for feature, instruction in INSTRUCTIONS.items():
        source = directory / f"{feature}.s"
        source.write_text(f".global _start\n_start: {instruction}\nmov x0, 0\nmov x8, 93 // exit\nsvc 0\n")
        compile_for_arm(source, directory / feature, "-static")
    return [directory / feature for feature in INSTRUCTIONS]


def unpack_with_libraries(package: Path, root: Path) -> None:
    """qemu-user prefers any path under `root` to the host's, so `root` gets no /etc or /var."""
    subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
    for folder in ("etc", "lib"):
        shutil.rmtree(root / folder)
    for folder in ("lib", "usr/lib"):
        shutil.copytree(system_libraries() / folder, root / folder, symlinks=True, dirs_exist_ok=True)


def write_wrapper(script: Path, root: Path, processor: Processor) -> None:
    """Writes a script that stands for the program in `root`."""
    emulator = shlex.join([*processor.emulator("qemu-aarch64", script.parent), "-L", str(root)])
    fixed_date = script.with_name("fixed_date.so")
    compile_for_arm(SHIMS / "fixed_date.c", fixed_date, "-shared", "-fPIC")
    script.write_text(WRAPPER.format(emulator=emulator, fixed_date=fixed_date, program=root / "usr/bin/streamdiff"))
    script.chmod(0o755)


def wrapper_for(processor: Processor) -> Path:
    """The script that arm_check.py has written for its tests."""
    return Path(os.environ["ARM64_WRAPPERS"], processor.model)
