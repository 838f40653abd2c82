"""Which build the tools take. A copy of them runs here, with a stand-in for tools/build that records its calls."""

import os
import runpy
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from builds import chosen_program, is_optimized
from local_files import write_tree
from streamdiff_tools import BINARY, ROOT, Failure, Server
from target_system import HOST

pytestmark = pytest.mark.quick


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    monkeypatch.delenv("STREAMDIFF_BIN", raising=False)
    write_tree(tmp_path, {"Sources/Main.swift": b"", "Sources/shim.c": b"", "Sources/Manual.md": b""})
    (tmp_path / "Package.swift").touch()
    shutil.copytree(ROOT / "tools/lib/checks", tmp_path / "tools/lib/checks")
    shutil.copy(ROOT / "tools/demo", tmp_path / "tools")
    for name, line in {"build": 'echo "build $*" >> calls', "setup": "", "python": "echo $STREAMDIFF_BIN $*"}.items():
        (tmp_path / "tools" / name).write_text(f"#!/bin/sh\ncd {tmp_path}\n{line}\n")
        (tmp_path / "tools" / name).chmod(0o755)
    return tmp_path


def optimized_build(checkout, newer_source=None):
    program = write_tree(checkout / ".build/release", {"streamdiff": b""}) / "streamdiff"
    if newer_source:
        later = program.stat().st_mtime + 1
        os.utime(checkout / "Sources" / newer_source, (later, later))


def demo(checkout, *flags):
    """The build that it runs, its Python arguments, and the calls of tools/build."""
    (checkout / "calls").write_text("")
    program, *arguments = subprocess.check_output([checkout / "tools/demo", *flags], text=True).splitlines()[-1].split()
    return program.split("/")[-2], arguments, (checkout / "calls").read_text().splitlines()


@pytest.mark.parametrize(
    ("newer_source", "expected"),
    [(None, "release"), ("Manual.md", "release")]
    + [(changed, "debug") for changed in ("Main.swift", "shim.c", "../Package.swift", ".")],
)
def test_an_optimized_build_is_taken_until_a_source_changes(checkout, newer_source, expected):
    optimized_build(checkout, newer_source)
    assert chosen_program(checkout).parent.name == expected
    build, _, calls = demo(checkout)
    assert (build, calls) == (expected, ["build --debug --whole"] if expected == "debug" else [])


def test_the_demo_optimizes_only_when_asked(checkout):
    assert demo(checkout) == ("debug", ["tools/lib/demos/demo.py"], ["build --debug --whole"])
    migration = ["tools/lib/demos/demo_migrate.py", "--keys", "5"]
    assert demo(checkout, "--migrate", "--release", "--keys", "5") == ("release", migration, ["build "])


def test_a_wrong_flag_of_the_demo_builds_nothing(checkout):
    for flags in (["--fast"], ["--group", "--repo"], ["--keys", "5"]):
        done = subprocess.run([checkout / "tools/demo", *flags], capture_output=True, text=True)
        assert done.returncode == 64 and "usage" in done.stderr
    assert not (checkout / "calls").exists()


@pytest.fixture
def edit_build(tmp_path, monkeypatch):
    """Stands in for the program of `tools/build --edit`."""
    program = write_tree(tmp_path, {"streamdiff": b"#!/bin/sh\necho 0.11.0-edit\n"}) / "streamdiff"
    program.chmod(0o755)
    monkeypatch.setenv("STREAMDIFF_BIN", str(program))


def test_no_figure_for_the_manual_comes_from_an_edit_build(edit_build, tmp_path, monkeypatch):
    done = subprocess.run([ROOT / "tools/bench", "loopback"], capture_output=True, text=True)
    assert done.returncode == 64 and "tools/bench --edit" in done.stderr
    code = f"import pathlib, saved_results; saved_results.save_results(pathlib.Path('{tmp_path}/results'), {{}})"
    for program, is_saved in ((os.environ["STREAMDIFF_BIN"], False), (str(BINARY), True)):
        monkeypatch.setenv("STREAMDIFF_BIN", program)
        subprocess.run([ROOT / "tools/python", "-c", code], check=True)
        assert (tmp_path / "results").exists() == is_saved


def test_no_package_comes_from_an_edit_build(edit_build, tmp_path, monkeypatch):
    package = runpy.run_path(str(ROOT / "tools/package"))["build_package"]
    # The stand-in is a script, so it has no libraries and nothing to strip.
    for name in ("loaded_libraries", "hashing_library", "linked_archives", "install_libraries", "install_licenses"):
        monkeypatch.setitem(package.__globals__, name, lambda *_: {})
    monkeypatch.setitem(package.__globals__, "output", lambda *_: "0")
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "0")
    target = SimpleNamespace(tool=lambda *_: "", run=HOST.run)
    with pytest.raises(Failure, match="tools/build --edit"):
        package(target, SimpleNamespace(binary=Path(os.environ["STREAMDIFF_BIN"])), tmp_path)


@pytest.mark.parametrize("flags", [["--edit"], ["--edit", "Sync"], ["--edit", "CZstd"], ["--whole"], ["--debug", "-x"]])
def test_a_wrong_flag_or_module_builds_nothing(flags, tmp_path, monkeypatch):
    monkeypatch.setenv("SWIFTPM_BUILD_DIR", str(tmp_path / "build"))
    done = subprocess.run([ROOT / "tools/build", *flags], capture_output=True, text=True, timeout=60)
    assert done.returncode == 64 and ("usage" in done.stderr or "StreamDiffFiles" in done.stderr)
    assert not (tmp_path / "build").exists()


def test_a_server_says_once_if_it_is_not_optimized(tmp_path):
    with Server(tmp_path / "data") as server:
        server.stop()
    assert server.log_text().count("is not optimized") == (0 if is_optimized(BINARY) else 1)
