"""The background scrub continues after a restart. ScrubTests has its pace and its findings, on virtual time."""

import random

import pytest

from local_files import write_tree
from monitoring import HTTP_FLAGS, metrics
from streamdiff_tools import Server, run, wait_until

SIZE = 12 << 20


@pytest.fixture
def server(tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as running:
        yield running


def scrub_a_part(server):
    wait_until(lambda: metrics(server)["scrubbed_bytes_total"] >= 2 << 20, 60, "a part of the scrub")


@pytest.mark.main_rows("killed")
@pytest.mark.parametrize("end", [Server.stop, Server.kill], ids=["stopped", "killed"])
def test_a_server_that_restarts_often_finishes_a_scrub(end, server, tmp_path):
    run("push", write_tree(tmp_path / "tree", {"file": random.Random(1).randbytes(SIZE)}), server=server)
    server.stop()
    server.arguments += ("--scrub-period", "10s")
    for _ in range(24):
        server.start()
        scrub_a_part(server)
        seen = metrics(server)
        end(server)
        if "last_scrub_seconds_ago" in seen:
            break
    assert "last_scrub_seconds_ago" in seen
    assert seen["scrubbed_bytes_total"] < SIZE, "the last process has read everything itself"


def test_damaged_progress_costs_only_the_pass(server):
    run("put", "key", "value", server=server)
    run("verify", "--deep", server=server)
    saved = server.data_dir / "scrub"
    wait_until(saved.exists, 60, "the saved progress")
    server.stop()
    saved.write_bytes(saved.read_bytes()[:-3])
    server.arguments += ("--scrub-period", "1s")
    server.start()
    assert "the scrub begins a new pass" in server.log_text()
    wait_until(lambda: metrics(server)["scrubs_total"], 60, "a new pass")
