"""A machine on which only DEST is writable, and which has little memory."""

import json
import random

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from memory import MIB, anonymous
from published_repository import PublishedRepository
from streamdiff_tools import run, run_json

PLACES = ["TMPDIR", "HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "STREAMDIFF_CACHE_DIR"]
READ_ONLY = ["env", *(f"{name}=/proc" for name in PLACES)]


@pytest.fixture
def repo(tmp_path, nginx):
    published = PublishedRepository(tmp_path, str(nginx.root))
    published.reading[1] = nginx.url
    return published


@pytest.fixture(params=["repository", "server"])
def origin(request):
    """The flags of a push, and those of a pull."""
    if request.param == "server":
        address = ["--server", request.getfixturevalue("server").address]
        return [*address, "--atomic"], address
    repo = request.getfixturevalue("repo")
    return ["--repo", repo.url, *repo.writing], repo.reading


def release(source, writing):
    """Puts `source` on stable. `writing` holds the flags of a push."""
    if writing[0] == "--server":
        run("publish", source, "default", "--no-wait", *writing[:2])
    else:
        version = run_json("push", source, *writing)["version"]
        run("repo", "tag", *writing[1:], f"v{version}", "stable", "--move")


def start_machine(dest, reading, *flags):
    """`reading` holds the flags of a pull."""
    place = reading if reading[0] == "--server" else ["--from", *reading[1:]]
    words = ("deploy", "default", dest, *place, "--interval=1s", "--json", *flags)
    return BackgroundCommand(dest.parent, *words, prefix=READ_ONLY)


@pytest.mark.main_rows("repository")
def test_a_follower_needs_only_dest(origin, tmp_path):
    writing, reading = origin
    # Long names make an index that is too large to stay in memory.
    files = {random.Random(number).randbytes(120).hex(): b"%d" % number for number in range(2500)}
    release(write_tree(tmp_path / "build", files), writing)
    dest = tmp_path / "app"
    # With an exclusion, the machine reads the index before it creates DEST.
    with start_machine(dest, reading, "--exclude", "logs") as pod:
        pod.wait_until(pod.lines, "the first version")
        update = {"program": random.Random(1).randbytes(2 * MIB)}
        release(write_tree(tmp_path / "build", update), writing)
        pod.wait_until(lambda: pod.lines()[-1]["version"] == 2, "the update")
        assert "TMPDIR" not in pod.stderr.read_text()
    assert read_tree(dest / "current") == files | update


def test_a_file_of_lines_needs_only_its_directory(origin, tmp_path):
    writing, reading = origin
    source, dest = tmp_path / "source.ndjson", tmp_path / "dest.ndjson"
    for count in (100, 110):
        entries = [{"key": f"{number:03}", "value": str(number)} for number in range(count)]
        source.write_text("".join(json.dumps(entry) + "\n" for entry in entries))
        run("push", source, *writing)
        with BackgroundCommand(tmp_path, "pull", dest, *reading, prefix=READ_ONLY) as pod:
            assert pod.process.wait(90) == 0, pod.stderr.read_text()
        assert [json.loads(line) for line in dest.read_text().splitlines()] == entries


@pytest.mark.alone
def test_a_reader_takes_64_mib_and_gives_them_back(repo, tmp_path):
    noise = random.Random(1)
    program = bytearray(noise.randbytes(80_000_000))
    writing = ["--repo", repo.url, *repo.writing]
    release(write_tree(tmp_path / "build", {"program": bytes(program)}), writing)
    with start_machine(tmp_path / "app", repo.reading) as pod:

        def measure(version):
            samples = []

            def is_deployed():
                samples.append(anonymous(pod.process.pid))
                return any(line["version"] == version for line in pod.lines())

            pod.wait_until(is_deployed, f"v{version}", pause=0.01)
            assert max(samples) <= 64 * MIB
            pod.wait_until(lambda: anonymous(pod.process.pid) < 32 * MIB, "memory to be returned")

        measure(1)
        for offset in range(0, len(program), 4000):
            program[offset : offset + 1000] = noise.randbytes(1000)
        release(write_tree(tmp_path / "build", {"program": bytes(program)}), writing)
        measure(2)
        assert pod.lines()[-1]["patches"] == 1
    assert (tmp_path / "app/current/program").read_bytes() == program
