"""A container's agent that fails. `CredentialRetryTests` has the table of its answers."""

import json
import time

import pytest

from faulty_proxy import FaultyProxy, Reply, s3_error
from streamdiff_tools import free_port, run

KEYS = {"AccessKeyId": "issued", "SecretAccessKey": "secret", "Token": "token"}


@pytest.fixture
def agent(monkeypatch):
    """Forwards nothing, so its rule must answer every request."""
    with FaultyProxy(free_port()) as server:
        monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", f"{server.url}/credentials")
        yield server


@pytest.fixture
def bucket(monkeypatch):
    """Denies every request."""
    with FaultyProxy(free_port()) as server:
        server.arm(lambda _: s3_error(403, "AccessDenied"))
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.url)
        yield server


def test_a_command_outlasts_an_outage_of_the_agent(agent, bucket):
    times = []

    def recover(_):
        times.append(time.monotonic())
        return Reply(500) if times[-1] < times[0] + 1.5 else Reply(200, json.dumps(KEYS).encode())

    agent.arm(recover)
    said = run("repo", "log", "s3://bucket/repo", codes=(5,)).stderr
    assert len(times) > 1 and "anonymously" not in said
    assert "Credential=issued/" in bucket.requests[0].headers["Authorization"]


def test_an_agent_that_stays_down_is_unreachable(agent, bucket):
    agent.arm(lambda _: Reply(500, b"hunter2"))
    said = run("repo", "log", "s3://bucket/repo", codes=(4,)).stderr
    assert len(agent.requests) == 3 and bucket.faults
    assert "HTTP status 500" in said.splitlines()[-1] and "hunter2" not in said
