"""The check of a release's lists permits exactly the removals that the changelog names with an upgrade step."""

import pytest

from removals import announced, unannounced

pytestmark = pytest.mark.quick

LISTS = {
    "commands.txt": """
        streamdiff serve
        streamdiff serve --packs: flag
        streamdiff serve --no-packs: flag
        streamdiff serve --codec: option
        streamdiff serve --codec: accepts snappy
        streamdiff serve --codec: accepts zstd
        streamdiff repo
        streamdiff repo restore
        streamdiff repo restore --packs: flag
        streamdiff repo restore $1: optional
    """,
    "json-fields.txt": """
        status $.old: boolean
        status $.older: boolean
        status $.members: array
        status $.members[].zone: string
        status $.members[].old: boolean
        rollout status --all $.old: boolean
    """,
    "metrics.txt": """
        streamdiff_errors: gauge
        streamdiff_errors_total: counter
        streamdiff_errors_total{reason=busy}
        streamdiff_errors_total{reason=old}
        streamdiff_wait_seconds: histogram
        streamdiff_wait_seconds_bucket{le}
    """,
    "protos.txt": """
        streamdiff.v1.Hello.zone = 1: string
        streamdiff.v1.Hello.Limit.bytes = 1: uint64
        streamdiff.v1.PeerHello.zone = 1: string
        streamdiff.v1.Files/Read(.streamdiff.v1.ReadRequest) returns (stream .streamdiff.v1.ReadResponse)
        streamdiff.v1.Files/Stat(.streamdiff.v1.StatRequest) returns (.streamdiff.v1.StatResponse)
    """,
}
# The list, a text in each line that is lost, a name that excuses the loss, and similar names that do not.
CASES = [
    ("commands.txt", " --packs", "--packs", ["--no-packs", "packs", "serve --packs", "streamdiff serve"]),
    ("commands.txt", "serve --packs", "serve --packs", ["--packs", "repo restore --packs", "streamdiff serve"]),
    ("commands.txt", "--no-packs", "--no-packs", ["--packs"]),
    ("commands.txt", "snappy", "serve --codec=snappy", ["--codec", "serve --codec", "serve --codec=zstd"]),
    ("commands.txt", "--codec", "serve --codec", ["serve --codec=snappy"]),
    ("commands.txt", "$1", "repo restore $1", ["$1", "streamdiff repo restore"]),
    ("commands.txt", "repo restore", "streamdiff repo restore", ["streamdiff repo", "streamdiff restore"]),
    ("json-fields.txt", ".old:", ".old", ["old", ".older", "status $.old"]),
    ("json-fields.txt", "[].old", "status $.members[].old", [".old", "status $.members", "status $.old"]),
    ("json-fields.txt", ".members", "status $.members", [".zone", "streamdiff status"]),
    ("json-fields.txt", "rollout", "streamdiff rollout status", ["streamdiff status", "status $.old"]),
    ("metrics.txt", "errors_total", "streamdiff_errors_total", ["streamdiff_errors"]),
    ("metrics.txt", "=old", "streamdiff_errors_total{reason=old}", ["streamdiff_errors_total", "old"]),
    ("metrics.txt", "wait", "streamdiff_wait_seconds", ["streamdiff_wait_seconds_bucket"]),
    ("protos.txt", ".Hello.zone", "Hello.zone", ["zone", ".zone", "PeerHello.zone", "Hello"]),
    ("protos.txt", ".Hello.", "Hello", ["Hello.Limit", "PeerHello"]),
    ("protos.txt", "Files/Read", "Files/Read", ["Files", "Read"]),
]
CHANGELOG = """
## [0.11.0] - Unreleased

### Removed

| removed | what to do |
|---|---|
| `--newest` | Nothing. |

## [0.10.0] - 2027-02-01

### Removed

Prose about `--prose`.

| removed | what to do |
|---|---|
| `--first` and `serve --second` | Give `--replacement`. |
| `--without-step` | |

### Changed

| changed | what to do |
|---|---|
| `--changed` | Nothing. |

## [0.9.0] - 2027-01-05

### Removed

| removed | what to do |
|---|---|
| `--recorded` | Nothing. |
"""


@pytest.mark.parametrize(("kind", "lost", "name", "other_names"), CASES)
def test_only_its_own_name_excuses_a_removal(kind, lost, name, other_names):
    recorded = {line.strip() for line in LISTS[kind].strip().splitlines()}
    current = {line for line in recorded if lost not in line}
    assert len(unannounced(kind, recorded, current, set())) == len(recorded - current) > 0
    assert unannounced(kind, recorded, current, {name}) == []
    for other in other_names:
        assert unannounced(kind, recorded, current, {other}), other


def test_a_changed_type_is_a_removal_and_an_addition_is_none():
    recorded = {"status $.term: number"}
    assert unannounced("json-fields.txt", recorded, recorded | {"status $.new: number"}, set()) == []
    (lost,) = unannounced("json-fields.txt", recorded, {"status $.term: string"}, {".term"})
    assert lost.endswith("(`status $.term`)")
    assert unannounced("json-fields.txt", recorded, {"status $.term: string"}, {"status $.term"}) == []


def test_only_rows_with_a_step_after_the_recorded_release_count():
    assert announced(CHANGELOG, "0.9.0") == {"--newest", "--first", "serve --second"}
    assert announced(CHANGELOG, "0.10.0") == {"--newest"}
