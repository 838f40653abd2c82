"""Fixtures shared by the integration tests."""

import subprocess

import pytest

from replica_group import Group
from streamdiff_grpc import stubs
from streamdiff_tools import Server


@pytest.fixture
def server(tmp_path):
    """A running single server with an empty data directory."""
    with Server(tmp_path / "data") as running:
        yield running


@pytest.fixture
def group(tmp_path):
    """A running group of three that has elected a leader."""
    with Group(tmp_path) as running:
        running.leader()
        yield running


@pytest.fixture(scope="session")
def modules(tmp_path_factory):
    """The messages and the service of a stock gRPC client for `KeyValue`."""
    return stubs(tmp_path_factory.mktemp("stubs"))


@pytest.fixture
def small_disk(tmp_path):
    """Returns a function that mounts a tmpfs of so many MiB."""
    mounted = []

    def mount(mebibytes):
        disk = tmp_path / f"disk-{len(mounted)}"
        disk.mkdir()
        if subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "streamdiff-test", disk]).returncode:
            pytest.skip("needs the right to mount a tmpfs")
        mounted.append(disk)
        return disk

    yield mount
    for disk in mounted:
        subprocess.run(["umount", "--lazy", disk], check=True)


def pytest_collection_modifyitems(items):
    """The programs take longest, so they start first."""
    items.sort(key=lambda item: item.path.name != "test_programs.py")
