"""Runs one part of tools/package-check for an arm64 package.

usage: arm_check.py PART PACKAGE WHEEL EMPTY_DIRECTORY

It fetches what the part needs, and then runs its tests without a network. PYTEST_ADDOPTS can select some of them.
"""

import os
import shlex
import subprocess
import sys
from pathlib import Path

from arm_images import LARGE_PAGES, SMALL_PAGES, system_disk, system_libraries
from arm_processors import CORTEX_A72, CORTEX_A76
from arm_program import unpack_with_libraries, wrapper_for, write_wrapper
from streamdiff_tools import BINARY, ROOT, Failure, require

KERNELS = {"pi4": SMALL_PAGES, "pi5": LARGE_PAGES}
VECTORS = "usage/test_directory_vectors.py"
FIXTURES = [
    "releases/test_compatibility.py::test_released_server_opens_and_accepts_writes",
    "releases/test_compatibility.py::test_released_push_is_accepted",
    "releases/test_compatibility.py::test_released_group_opens_and_accepts_writes",
    "arm64/released_deployments.py",
    "releases/test_compatibility.py::test_released_files_continue",
    "releases/test_compatibility.py::test_released_host_continues",
    "storage/test_last_copy.py::test_the_only_voter_serves_again_after_release_0_5_0_has_withdrawn_it",
    "releases/test_format_raise.py::test_a_start_raises_a_recorded_directory_and_keeps_its_content",
    "releases/test_deployment_format.py",
    "releases/test_recorded_histories.py",
]
# qemu-user translates the program again at each start. These commands only ask a server, and open no fixture.
NATIVE_QUERIES = """\
#!/bin/sh
case $1 in
  status | get | put | delete | expire | scan | verify | version | member | snapshot | transfer-leader | rollout)
    case " $* " in *" --server "*) exec {native} "$@" ;; esac ;;
esac
exec {emulated} "$@"
"""


def run_tests(work: Path, binary: Path, *tests: str) -> None:
    """`binary` is the program that the tests start unless they name another."""
    isolated = [
        "unshare",
        "--net",
        "--pid",
        "--mount-proc",
        "--kill-child",
        "sh",
        "-ec",
        'ip link set lo up; "$@"',
        "-",
    ]
    pytest = [sys.executable, "-B", "-m", "pytest", "-v", "--no-header", "--tb=short", f"--basetemp={work}/tests"]
    variables = os.environ | {"STREAMDIFF_BIN": str(binary)}
    done = subprocess.run([*isolated, *pytest, *tests], cwd=ROOT / "tools/tests", env=variables)
    require(done.returncode == 0, "tests have failed")


def with_native_queries(emulated: Path) -> Path:
    script = emulated.with_suffix(".mixed")
    script.write_text(NATIVE_QUERIES.format(native=shlex.quote(str(BINARY)), emulated=emulated))
    script.chmod(0o755)
    return script


def check(part: str, package: Path, wheel: Path, work: Path) -> None:
    require(BINARY.is_file(), f"the x86-64 program {BINARY} is missing; run tools/build, or set STREAMDIFF_BIN")
    os.umask(0o022)
    os.environ.update(ARM64_PACKAGE=str(package), ARM64_WHEEL=str(wheel), ARM64_WRAPPERS=str(work))
    system_libraries()
    if part in KERNELS:
        system_disk()
        KERNELS[part].files()
        os.environ["ARM64_BOARD"] = part
        run_tests(work, BINARY, "arm64/booted_host.py")
        return
    unpack_with_libraries(package, work / "root")
    for processor in (CORTEX_A72, CORTEX_A76):
        write_wrapper(wrapper_for(processor), work / "root", processor)
    if part == "hashing":
        run_tests(work, BINARY, "arm64/hash_instructions.py")
        run_tests(work, with_native_queries(wrapper_for(CORTEX_A76)), VECTORS)
    elif part == "fixtures":
        run_tests(work, with_native_queries(wrapper_for(CORTEX_A72)), *FIXTURES)
    else:
        run_tests(work, BINARY, "arm64/mixed_architectures.py")


if __name__ == "__main__":
    try:
        check(sys.argv[1], *map(Path, sys.argv[2:]))
    except (Failure, OSError, subprocess.SubprocessError) as failure:
        sys.exit(f"FAILED {sys.argv[1]}: {failure}")
