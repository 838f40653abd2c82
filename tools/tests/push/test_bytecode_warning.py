"""A push warns of Python bytecode that depends on file times."""

import os
import re
import shlex
import subprocess
import sys

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying_once
from local_files import write_tree
from published_repository import PublishedRepository
from shared_server import own_keyspace
from streamdiff_tools import run

server = own_keyspace
ADVICE = "compileall --invalidation-mode checked-hash"


def compile_all(directory, mode="timestamp"):
    python("-m", "compileall", "-f", "--invalidation-mode", mode, directory)


def python(*arguments, cwd=None):
    """Runs Python without the variables that move or suppress its cache."""
    return subprocess.run([sys.executable, "-E", *arguments], cwd=cwd, check=True, capture_output=True, text=True)


@pytest.fixture
def app(tmp_path):
    source = write_tree(tmp_path / "app", {"main.py": b"import lib.util\n", "lib/util.py": b"value = 1\n"})
    for file in source.rglob("*.py"):
        os.utime(file, (1_000_000_000, 1_000_000_000))
    compile_all(source)
    return source


def is_compiled_again(tree):
    return "bytecode is stale" in python("-v", "-B", "-c", "import main", cwd=tree).stderr


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [(), ("--atomic",), ("--dry-run",), ("--json",)])
def test_a_push_warns_once_and_also_when_the_scan_cache_knows_the_files(server, app, flags):
    for _ in range(2):
        stderr = run("push", app, *flags, server=server).stderr
        assert stderr.count(ADVICE) == 1 and "__pycache__/main." in stderr


def test_the_warning_is_true_and_its_advice_works(server, app, tmp_path):
    stderr = run("push", app, server=server).stderr
    run("pull", tmp_path / "before", server=server)
    assert is_compiled_again(tmp_path / "before")
    assert run("push", app, "--dry-run", *shlex.split(stderr.partition("or add ")[2]), server=server).stderr == ""
    python(*shlex.split(re.findall("`python3 (.*)`", stderr)[0]), app)
    assert run("push", app, server=server).stderr == ""
    run("pull", tmp_path / "after", server=server)
    assert not is_compiled_again(tmp_path / "after")


@pytest.mark.parametrize("to_repository", [False, True])
def test_an_archive_keeps_the_bytecode_valid_and_gets_no_warning(server, app, tmp_path, to_repository):
    writing = reading = ["--server", server.address]
    if to_repository:
        repo = PublishedRepository(tmp_path / "work")
        writing = ["--repo", repo.url, *repo.writing]
        reading = ["--from", *repo.reading[1:]]
    for flags in (["--archive"], [], ["--dry-run"]):
        assert run("push", app, *flags, *writing).stderr == ""
    run(*deploying_once(tmp_path / "dest", *reading))
    assert not is_compiled_again(tmp_path / "dest/current")


def test_a_push_to_a_repository_warns(app, tmp_path):
    repo = PublishedRepository(tmp_path / "work")
    assert run("push", app, "--repo", repo.url, *repo.writing).stderr.count(ADVICE) == 1


def test_only_timestamps_in_the_cache_count(server, app, tmp_path):
    stamped = next(app.rglob("*.pyc")).read_bytes()
    compile_all(app, "unchecked-hash")
    odd = {"empty.pyc": b"", "short.pyc": stamped[:15], "zeros.pyc": bytes(64), "directory.pyc/a.pyc": stamped}
    write_tree(app / "__pycache__", odd)
    (app / "sourceless.pyc").write_bytes(stamped)
    (app / "__pycache__/link.pyc").symlink_to("../sourceless.pyc")
    os.mkfifo(app / "__pycache__/pipe.pyc")
    assert ADVICE not in run("push", app, server=server).stderr
    assert "__pycache__/link.pyc depends" in run("push", app, "--copy-links", server=server).stderr


def test_a_follower_warns_once_of_bytecode_that_appears_later(server, app, tmp_path):
    compile_all(app, "checked-hash")
    with BackgroundCommand(tmp_path, "push", app, "--follow", "--json", server=server) as push:
        push.wait_until(push.lines, "the first round")
        assert push.stderr.read_text() == ""
        compile_all(app)
        push.wait_until(lambda: ADVICE in push.stderr.read_text(), "the warning")
        write_tree(app, {"more.py": b""})
        compile_all(app)
        files = sum(path.is_file() for path in app.rglob("*"))
        push.wait_until(lambda: push.lines()[-1]["entries_total"] == files, "the round with the new bytecode")
        assert push.stderr.read_text().count(ADVICE) == 1
