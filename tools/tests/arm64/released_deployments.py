"""Opens the groups with snapshots, a mirror and a migration, for the part `fixtures` of tools/package-check.

test_compatibility.py also continues those operations, which takes minutes for each release in an emulator.
"""

import json

import pytest

import snapshots
from former_release import FIXTURES
from recordings import unpack
from streamdiff_tools import run, status
from test_compatibility import recorded_deployment, releases_with, roots


@pytest.mark.parametrize("release", releases_with("deployment.tar.xz"))
def test_released_deployment_opens(release, tmp_path):
    unpack(FIXTURES / release / "deployment.tar.xz", tmp_path)
    recorded = json.loads((FIXTURES / release / "deployment.json").read_text())
    with recorded_deployment(tmp_path) as (group, _, _):
        assert roots(group).items() >= recorded["roots"].items()
        run("verify", "--deep", server=group)
        for member in group.replicas:
            assert set(snapshots.kept(member)) >= {each["index"] for each in recorded["snapshots"]}
            state = status(member)
            assert state["mirrors"][0].items() >= recorded["mirror"].items()
            assert state["counters"]["copies_taken"] == 0, "a repair hid an unreadable state"
