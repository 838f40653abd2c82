"""The first format of the file `failures` in DEST. `recorded_failures.record` has made the fixture."""

from recorded_failures import saved_rejection
from recordings import unpack
from streamdiff_tools import ROOT

FIXTURE = ROOT / "Tests/Fixtures/deployment-failures-1/data.tar.xz"


def test_a_recorded_machine_on_a_candidate_knows_that_the_channels_version_has_failed(tmp_path):
    unpack(FIXTURE, tmp_path)
    saved_rejection(tmp_path)
