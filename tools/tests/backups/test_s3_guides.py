"""The commands for S3 in Backups.md and WithoutServer.md."""

import os
import re
import subprocess

import pytest

from local_files import write_tree
from manual_pages import MANUAL, section
from streamdiff_tools import BINARY, run


@pytest.fixture
def follow(s3, tmp_path, monkeypatch):
    """Runs the first block under a heading of a page, in `tmp_path`."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/streamdiff").symlink_to(BINARY)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)

    def run_block(name, heading):
        page = (MANUAL / name).read_text()
        script = re.search(r"```sh\n(.*?)```", section(page, heading), re.S)[1]
        done = subprocess.run(["bash", "-ec", script.replace("my-bucket", s3.name)], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    return run_block


def test_back_up_to_s3(follow, s3, server, tmp_path, monkeypatch):
    run("put", "user/1", "Berlin", server=server)
    monkeypatch.setenv("STREAMDIFF_SERVER", server.address)
    follow("Backups.md", "Back up to S3")
    run("pull", "keys.ndjson", "--repo", f"s3://{s3.name}/main", "--trust", "sign.key.pub", "--encrypt-key", "data.key")
    assert "Berlin" in (tmp_path / "keys.ndjson").read_text()


def test_publish_to_s3(follow, tmp_path):
    write_tree(tmp_path / "public", {"index.html": b"Hello"})
    run("repo", "keygen", "sign.key")
    follow("WithoutServer.md", "Publish to S3")
    assert (tmp_path / "web-2/current/index.html").read_text() == "Hello"
