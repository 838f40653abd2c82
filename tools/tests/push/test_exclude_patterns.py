"""Braces and `!` exceptions in exclude patterns."""

import subprocess

import pytest

from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import run

FILES = dict.fromkeys(
    ["a.log", "keep.log", "a.txt", "!bang", "src/b.txt", "src/b.o", "src/keep.log", "build/keep.log", "build/x/c.txt"],
    b"1",
)


def test_braces_keep_keys_out_of_a_push_and_databases_out_of_a_pull(server, tmp_path):
    private = dict.fromkeys(["tls/a.key", "b.pem", "c.{key,pem}"], b"secret")
    run("push", write_tree(tmp_path / "site", private | {"page": b"1"}), "--exclude=*.{key,pem}", server=server)
    state = {"app.db": b"rows", "app.log": b"lines"}
    (tmp_path / "patterns").write_text("*.{db,log}\n")
    for flag in ("--exclude=*.{db,log}", f"--exclude-from={tmp_path}/patterns"):
        run("pull", write_tree(tmp_path / "copy", state), flag, server=server)
        assert read_tree(tmp_path / "copy") == state | {"page": b"1"}


def test_a_pattern_that_is_probably_mistyped_is_refused(server, tmp_path):
    site = write_tree(tmp_path / "site", {"page": b"1"})
    for pattern in ["*.{key, pem}", "*.{key,pem", "log.{1..3}", "!keep"]:
        assert pattern in run("push", site, f"--exclude={pattern}", server=server, codes=(64,)).stderr
    intended = ["*.{key,pem}", "\\{a, b", "{{name}}", "{a b,c}", "a!", "\\!keep"]
    run("push", site, *[f"--exclude={pattern}" for pattern in intended], server=server)


@pytest.mark.main_rows(r"build/\n!build/keep.log", r"/build/*\n!/build/keep.log")
@pytest.mark.parametrize(
    "lines",
    [
        "*.log\n!keep.log",
        "!keep.log\n*.log",
        "build/\n!build/keep.log",
        "/build/*\n!/build/keep.log",
        "*\n!*/\n!*.txt",
        "*.log\n!keep.log\nsrc/keep.log\n\\!bang",
    ],
)
def test_exceptions_select_the_files_that_git_selects(server, tmp_path, lines):
    source, patterns = write_tree(tmp_path / "source", FILES), tmp_path / "patterns"
    patterns.write_text(lines)
    git = ["git", f"--git-dir={tmp_path}/git", f"--work-tree={source}"]
    subprocess.run([*git, "init", "-q"], check=True)
    listed = subprocess.check_output(
        [*git, "ls-files", "--others", f"--exclude-from={patterns}"], cwd=source, text=True
    )
    included = {name: b"1" for name in listed.splitlines()}
    assert 0 < len(included) < len(FILES)

    run("push", source, "--exclude-from", patterns, "--keyspace=part", server=server)
    run("pull", tmp_path / "part", "--keyspace=part", server=server)
    assert read_tree(tmp_path / "part") == included

    run("push", source, server=server)
    local = dict.fromkeys(FILES, b"local")
    run("pull", write_tree(tmp_path / "copy", local), "--delete", "--exclude-from", patterns, server=server)
    assert read_tree(tmp_path / "copy") == local | included
    run("verify", tmp_path / "copy", "--exclude-from", patterns, server=server)


def test_no_exception_overrides_the_command_line(server, tmp_path):
    (tmp_path / "patterns").write_text("*.log\n!keep.log\n")
    flags = ("--exclude=/keep.log", "--exclude-from", tmp_path / "patterns")
    run("push", write_tree(tmp_path / "source", FILES), *flags, server=server)
    run("pull", tmp_path / "copy", server=server)
    assert {name for name in read_tree(tmp_path / "copy") if name.endswith(".log")} == {
        "src/keep.log",
        "build/keep.log",
    }


def test_an_included_directory_does_not_replace_an_excluded_file(server, tmp_path):
    (tmp_path / "patterns").write_text("*\n!*/\n!*.txt\n")
    run("push", write_tree(tmp_path / "source", {"data/a.txt": b"1"}), server=server)
    copy = write_tree(tmp_path / "copy", {"data": b"mine"})
    flags = ("--exclude-from", tmp_path / "patterns")
    assert "an excluded file has this name" in run("pull", copy, *flags, server=server, codes=(2,)).stderr
    assert read_tree(copy) == {"data": b"mine"}

    run("push", copy, "--keyspace=file", server=server)
    assert (
        "is excluded" in run("push", tmp_path / "source", *flags, "--keyspace=file", server=server, codes=(1,)).stderr
    )
    run("verify", copy, "--keyspace=file", server=server)
