"""One server for the tests of a module that exercise only the client.

A module opts in with `server = own_keyspace`. Its tests must neither stop the server nor read its counters.
"""

import itertools
import os
from typing import Any

import pytest

from streamdiff_tools import Server, keyspace

_SERVER = pytest.StashKey[Server]()
_numbers = itertools.count(1)


@pytest.fixture
def own_keyspace(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Server:
    """The module's server. The test's commands default to a keyspace that does not exist yet."""
    module = request.node.getparent(pytest.Module)
    if _SERVER not in module.stash:
        server = module.stash[_SERVER] = Server(tmp_path_factory.mktemp("shared") / "data").start()

        def stop() -> None:
            del module.stash[_SERVER]
            server.kill()

        module.addfinalizer(stop)
    monkeypatch.setenv("STREAMDIFF_KEYSPACE", f"test-{next(_numbers)}")
    return module.stash[_SERVER]


def own_status(server: Server) -> dict[str, Any]:
    """The test's keyspace in `status`."""
    return keyspace(server, os.environ.get("STREAMDIFF_KEYSPACE", "default"))
