"""The commands that the documentation mentions in its prose, tables and blocks exist, and take those arguments."""

import pytest

from manual_pages import manual_pages
from mentioned_commands import faulty_commands
from streamdiff_tools import ROOT

pytestmark = pytest.mark.quick


def test_every_mentioned_command_parses():
    pages = {path: content.decode() for path, content in manual_pages().items() if path.suffix == ".md"}
    pages["README.md"] = (ROOT / "README.md").read_text()
    wrong = [f"{path}: {fault}" for path, page in pages.items() for fault in faulty_commands(page)]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    ("page", "fault"),
    [
        ("Run `version log\n--json --via x`.", "`version log` has no --via"),
        ("```sh\nstreamdiff version log \\\n  --via=x\n```", "`version log` has no --via"),
        ("```console\nweb$ sudo streamdiff deploy site web --onse\n```", "`deploy` has no --onse"),
        ("| `streamdiff undo site` |", "there is no command `undo`"),
        ("Run `member evict 3`.", "there is no command `member evict`"),
        ("Add `snapshot --colour`.", "there is no --colour"),
        ("Run `get key --consistency fast`.", "--consistency does not take fast"),
        ("Run `rollback site v1`.", "`rollback` does not take v1"),
        ("Run `publish ./public`.", "`publish` needs more operands"),
        ("Run `version untag stable`.", "it names no keyspace"),
        ("Run `version moves stable`.", "it names no keyspace"),
        ("Run `version tag v6 stable --move`.", "it names no keyspace"),
    ],
)
def test_a_faulty_command_is_found(page, fault):
    assert [each.rpartition("`: ")[2] for each in faulty_commands(page)] == [fault]


def test_a_command_may_be_named_without_its_arguments():
    page = "`publish`, `deploy --check`, `version untag site stable`, `streamdiff ls --keyspaces | less -S`, `ssh -L 1`"
    assert list(faulty_commands(page)) == []
