"""Runs the release workflow's command with stand-ins for the tools, which record what is on the disk."""

import os
import re
import shutil
import subprocess

import pytest
import yaml

from debian_archive import SNAPSHOT
from local_files import write_tree
from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick

JOB = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"]["build"]
FLOOR = "Sources/StreamDiffCore/Group/Members/ReleaseFloor.swift"
CROSS_BUILD = {".build-arm64", "cache/streamdiff/arm64-toolchain"}
RECORD = f'ls -d .build {" ".join(CROSS_BUILD)} > "${{0##*/}}.saw" 2> /dev/null || true\n'
TOOLS = {
    "setup": "",
    "package": f"""{RECORD}mkdir -p {" ".join(CROSS_BUILD)}
touch "$4/a.deb" "$4/a.tar.gz" "$4/a.whl"
echo "$4/a.deb"
""",
    "build": f"{RECORD}mkdir .build\n",
    "package-check": f'{RECORD}test -f "$1"\n',
}


def test_the_release_takes_debian_from_a_snapshot():
    mirror = JOB["env"]["DEBIAN_MIRROR"]
    assert mirror.startswith("http://snapshot.debian.org/archive/debian/") and SNAPSHOT.search(mirror)


@pytest.mark.parametrize("on_runner", [True, False])
def test_a_runner_never_holds_the_cross_build_beside_the_native_one(on_runner, tmp_path):
    floor = (ROOT / FLOOR).read_text()
    scripts = {f"tools/{name}": f"#!/bin/sh -e\n{text}".encode() for name, text in TOOLS.items()}
    write_tree(tmp_path, scripts | {FLOOR: floor.encode()})
    for name in scripts:
        (tmp_path / name).chmod(0o755)
    shutil.copy(ROOT / "tools/release", tmp_path / "tools")
    [command] = [step["run"] for step in JOB["steps"] if "run" in step]
    variables = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
        "GITHUB_REF_NAME": "v" + re.search(r'static let release = "(.*)"', floor)[1],
        "CI": "true" if on_runner else "",
    }
    command = command.replace("${{ matrix.architecture }}", "arm64")
    subprocess.run(["sh", "-ec", command], cwd=tmp_path, env=variables, check=True)

    kept = set() if on_runner else CROSS_BUILD
    seen = {path.stem: set(path.read_text().split()) for path in tmp_path.glob("*.saw")}
    assert seen == {"package": set(), "build": kept, "package-check": kept | {".build"}}
    assert (tmp_path / ".build/release-files/streamdiff_arm64.deb").exists()
