"""Fixtures shared by the integration tests."""

import pytest

from replica_group import Group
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


def pytest_collection_modifyitems(items):
    """The programs take longest, so they start first."""
    items.sort(key=lambda item: item.path.name != "test_programs.py")
