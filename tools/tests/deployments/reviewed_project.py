"""A source that is published to a server or to a repository, for the tests of the review."""

import json
import random
import shutil

import pytest

from file_trees import read_tree
from local_files import write_tree
from streamdiff_tools import Server, run

PAGES = {f"page-{number}.html": b"page %d" % number for number in range(8)}


def noise(name, size=200_000):
    return random.Random(name).randbytes(size)


class Project:
    """A source, and a keyspace or a repository of its own."""

    def __init__(self, work, *flags, key=None):
        self.work, self.flags, self.key, self.name = work, flags, key, work.name
        self.source = work / "source"

    def build(self, files):
        shutil.rmtree(self.source, ignore_errors=True)
        self.source.mkdir()
        return write_tree(self.source, files)

    def run(self, verb, *arguments, code=0):
        if self.key:
            arguments += ("--trust", f"{self.key}.pub") if verb == "deploy" else ("--sign-key", self.key)
        return run(verb, *arguments, *self.flags, codes=None if code is None else (code,))

    def publish(self, *flags, source=None, channel="stable", code=0):
        return self.run("publish", source or self.source, f"{self.name}:{channel}", *flags, code=code)

    def release(self, files, *flags, **options):
        self.build(files)
        return self.publish(*flags, **options)

    def findings(self, *flags, **options):
        """The paths of each kind. Each finding must be on standard error too, and must fail the command."""
        done = self.publish("--json", *flags, **{"code": None} | options)
        found = json.loads(done.stdout)["findings"]
        assert all(finding["message"] in done.stderr for finding in found)
        assert done.returncode == (5 if found else 0), done.stderr
        return {finding["kind"]: finding["paths"] for finding in found}

    def accept(self, *flags, **options):
        """Expects a refusal, repeats the command with the flag that it names, and returns that flag's value."""
        flag, names = self.publish(*flags, code=5, **options).stderr.split()[-2:]
        self.publish(*flags, flag, names, **options)
        return names

    def live(self):
        self.run("deploy", self.name, self.work / "machine", "--once")
        return read_tree(self.work / "machine/current")


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data") as running:
        yield running


@pytest.fixture
def served(shared, tmp_path):
    return Project(tmp_path, "--server", shared.address)


@pytest.fixture(params=["server", "repository"])
def project(request, tmp_path):
    if request.param == "server":
        return request.getfixturevalue("served")
    run("repo", "keygen", tmp_path / "sign.key")
    return Project(tmp_path, "--repo", tmp_path / "releases", key=tmp_path / "sign.key")
