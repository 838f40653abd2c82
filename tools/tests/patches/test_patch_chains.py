"""Chains of patches that mostly cancel are not sent, and a patch finds the base of a renamed file."""

import random

import pytest

from local_files import write_tree
from mirrors import mirror_command
from streamdiff_tools import Server, keyspace, run, run_json, status

SIZE = 200_000


def noise(seed, size=SIZE):
    return random.Random(seed).randbytes(size)


def push(server, source, files):
    for path in source.glob("*"):
        path.unlink()
    run("push", write_tree(source, files), server=server)


def pull(server, dest):
    result = run_json("pull", dest, "--delete", server=server)
    assert result.get("patch_failure") is None
    run("verify", dest, server=server)
    return result


@pytest.fixture
def base():
    """So large that no chain here is refused for its size alone."""
    return {"large": noise(0, 6 * SIZE), "file": noise(1), "notes": b"one\n"}


@pytest.mark.main_rows("added and removed")
@pytest.mark.parametrize("case", ["added and removed", "removed and restored", "rewritten"])
def test_a_chain_that_mostly_cancels_is_not_sent(server, tmp_path, base, case):
    last = base | {"notes": b"one\ntwo\n"}
    between, needed = base | {"passing": noise(2)}, 0
    if case == "removed and restored":
        between = {name: base[name] for name in ("large", "notes")}
    elif case == "rewritten":
        between, last, needed = base | {"file": noise(2)}, base | {"file": noise(3)}, SIZE
    with Server(tmp_path / "target") as target:
        push(server, tmp_path / "source", base)
        run(*mirror_command(server, target))
        for files in (between, last):
            push(server, tmp_path / "source", files)
        result = pull(server, write_tree(tmp_path / "behind", base))
        assert result["patches"] == 0 and result["bytes_received"] < needed + SIZE // 4
        run(*mirror_command(server, target))
        assert keyspace(target)["root"] == keyspace(server)["root"]
    counters = status(server)["counters"]
    assert (counters["patches_encoded"], counters["patch_hits"]) == (2, 0)


def test_a_chain_whose_content_stays_is_sent(server, tmp_path, base):
    for files in (base, base | {"new": noise(2)}, base | {"renamed": noise(2), "more": noise(3)}):
        push(server, tmp_path / "source", files)
    assert pull(server, write_tree(tmp_path / "dest", base))["patches"] == 2


def test_a_file_that_is_renamed_and_edited_throughout_has_a_base(server, tmp_path):
    def build(number):
        return {
            f"{name}-{noise(number, 2).hex()}.js": bytes([number]).join(noise(f"{name}{n}", 1000) for n in range(100))
            for name in ("app", "vendor")
        }

    for number in (1, 2):
        push(server, tmp_path / "source", build(number) | {f"{n}": noise(n, SIZE // 2) for n in range(3)})
        result = pull(server, tmp_path / "dest")
    assert result["patches"] == 1 and result["bytes_received"] < 10_000
