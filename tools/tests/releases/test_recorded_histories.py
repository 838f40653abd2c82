"""Recorded epochs, a mirror's history and an export's origin keep their meaning."""

import json

from file_trees import extract_tar
from mirrors import mirror_command
from streamdiff_tools import ROOT, Server, run, run_json

FIXTURE = ROOT / "Tests/Fixtures/histories/data.tar.xz"


def test_recorded_histories_still_protect_their_data(tmp_path):
    extract_tar(FIXTURE, tmp_path)
    recorded = json.loads((tmp_path / "export.json").read_text())
    export = tmp_path / "source.sdx"
    assert run_json("snapshot", "verify", export)["history"] == recorded["history"]
    with Server(tmp_path / "source") as source, Server(tmp_path / "target") as target:
        assert "written after it was detached" in run(*mirror_command(source, target), codes=(5,)).stderr
        assert run("get", "key", server=target).stdout == "after the detach"
        # The source still knows the export's epoch, and the target never had it.
        assert "kept" not in run_json("snapshot", "export", export, server=source)
        run("put", "key", "later", server=target)
        assert "another history" in run_json("snapshot", "export", export, server=target)["kept"]["reason"]
