"""The Files service through a stock client, and `streamdiff ls`."""

import base64
import contextlib
import hashlib
import os
import random
import re
import stat
import subprocess
import sys

import grpc
import pytest

from altered_state import Alteration
from certificates import Authority
from migration_workload import migrate
from stock_files import FilesClient, module
from stores import Redis
from streamdiff_tools import ROOT, Server, run, run_json, wait_until
from unfinished_pushes import described, interrupt_push

pytestmark = pytest.mark.usefixtures("all_stubs")
Code = grpc.StatusCode

# It has more than 1024 pieces, so its record lists pages.
LARGE = random.Random(1).randbytes(11_000_000)
CONTENTS = {
    b"a": b"first",
    b"a\x01": b"control",
    b"a.txt": b"",
    b"b/c/deep": b"deep",
    b"b/large": LARGE,
    b"b/small": LARGE[:100_000],
    b"b0": b"after the directory",
    b"caf\xe9\n": b"not UTF-8",
}
TOP = [b"a", b"a\x01", b"a.txt", b"b/", b"b0", b"caf\xe9\n", b"empty/", b"link"]
ALL = sorted({*TOP, *CONTENTS, b"b/c/"})


def write(directory, contents):
    for name, content in contents.items():
        path = directory / os.fsdecode(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    return directory


@contextlib.contextmanager
def connected(server, *metadata):
    # A small window makes the server wait for the reader.
    with grpc.insecure_channel(server.address, options=[("grpc.http2.bdp_probe", 0)]) as channel:
        yield FilesClient(channel, metadata)


def failure(call, *arguments, **fields):
    with pytest.raises(grpc.RpcError) as raised:
        call(*arguments, **fields)
    return raised.value.code()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    work = tmp_path_factory.mktemp("site")
    tree = write(work / "tree", CONTENTS)
    (tree / "empty").mkdir()
    (tree / "link").symlink_to("b")
    (tree / "a").chmod(0o640)
    (tree / "b").chmod(0o1750)
    with Server(work / "data") as server:
        run("push", tree, server=server)
        run("put", "k", "v", "--keyspace=plain", server=server)
        yield server


@pytest.fixture
def files(site):
    with connected(site) as client:
        yield client


@pytest.mark.quick
def test_stat_describes_each_kind_of_entry(files):
    kinds = files.messages
    file = files.stat(b"a").file
    assert (file.type, file.mode, file.size, file.incomplete) == (kinds.FILE_TYPE_REGULAR, 0o640, 5, False)
    assert not file.HasField("archive")
    assert {files.stat(path).file.path for path in (b"b", b"b/", b"/b", b"./b/")} == {b"b/"}
    assert {files.stat(path).file.type for path in (b"", b".", b"/", b"empty")} == {kinds.FILE_TYPE_DIRECTORY}
    link = files.stat(b"link").file
    assert (link.type, link.target) == (kinds.FILE_TYPE_LINK, b"b")
    assert files.stat(b"b/large").file.size == len(LARGE)


def test_reflection_lists_the_service(site):
    list_services = b"\x3a\x00"
    with grpc.insecure_channel(site.address) as channel:
        call = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        assert b"streamdiff.v1.Files" in next(call(iter([list_services]), timeout=60))


def test_a_listing_can_continue_after_every_entry(files):
    below = [b"b/c/", b"b/large", b"b/small"]
    for path, recursive, expected in [(b"", False, TOP), (b"", True, ALL), (b"b", False, below), (b"a", True, [b"a"])]:
        assert files.paths(path, recursive=recursive) == expected
        for position, after in enumerate([b"", *expected]):
            assert files.paths(path, recursive=recursive, after=after, limit=2) == expected[position : position + 2]
    assert files.paths(b"b", after=b"a") == below
    assert files.paths(b"b", after=b"b0") == files.paths(b"empty") == []


def test_a_long_listing_passes_from_small_files_to_large_ones(site, tmp_path):
    contents = {b"d%d/%04d" % (index // 1500, index): b"%d" % index for index in range(4500)}
    contents |= {b"d1/2000-large": LARGE, b"d1/2001-large": LARGE[:1_000_000]}
    run("push", write(tmp_path, contents), "--keyspace=long", server=site)
    listed = run_json("ls", "--recursive", "--keyspace=long", server=site)["files"]
    expected = {path: len(content) for path, content in contents.items()} | dict.fromkeys([b"d0/", b"d1/", b"d2/"], 0)
    assert [(each["path"].encode(), each["size"]) for each in listed] == sorted(expected.items())
    assert run_json("ls", "--keyspace=long", server=site)["count"] == 3
    run("drop", "long", "--yes", server=site)


def test_reads_return_each_range(files):
    for path, content in CONTENTS.items():
        assert files.read(path) == content
    choice = random.Random(2)
    for path in (b"b/small", b"b/large"):
        content = CONTENTS[path]
        ranges = [(choice.randrange(len(content)), choice.choice([1, 9000, 600_000])) for _ in range(12)]
        for offset, length in [*ranges, (len(content), 1), (len(content) - 1, 2**64 - 1)]:
            assert files.read(path, offset=offset, length=length) == content[offset : offset + length]
    parts = list(files.parts(b"b/large", length=1 << 20))
    assert max(len(part.data) for part in parts) <= 256 << 10
    assert [part.HasField("file") for part in parts] == [True] + [False] * (len(parts) - 1)


def test_bad_requests_name_their_cause(files):
    for call in (files.stat, files.paths, files.read):
        for path in (b"absent", b"a/", b"link/small"):
            assert failure(call, path) == Code.NOT_FOUND
        for path in (b"../a", b"b//small", b"a\0", b"x" * 256, b"x/" * 5000):
            assert failure(call, path) == Code.INVALID_ARGUMENT
        assert failure(call, b"a", keyspace="absent") == Code.NOT_FOUND
        assert failure(call, b"k", keyspace="plain") == Code.FAILED_PRECONDITION
    for path in (b"", b"b", b"link"):
        assert failure(files.read, path) == Code.FAILED_PRECONDITION
    assert failure(files.read, b"a", offset=6) == failure(files.read, b"a", offset=2**64 - 1) == Code.OUT_OF_RANGE
    assert failure(files.read, b"a", if_digest=b"short") == Code.INVALID_ARGUMENT


def test_a_push_does_not_change_an_answer_and_later_calls_detect_it(server, tmp_path):
    names = [b"%04d" % number + b"x" * 240 for number in range(2500)]
    tree = write(tmp_path / "tree", {b"large": LARGE} | dict.fromkeys(names, b""))
    run("push", tree, server=server)
    with connected(server) as files, connected(server) as other:
        parts, pages = files.parts(b"large"), other.pages(with_root=True)
        part, page = next(parts), next(pages)
        assert 0 < len(page.files) < len(names)
        run("push", write(tree, {b"large": b"new", b"z": b""}), server=server)
        assert part.data + b"".join(each.data for each in parts) == LARGE
        assert [file.path for each in (page, *pages) for file in each.files] == [*names, b"large"]
        assert failure(files.read, b"large", if_digest=part.file.digest) == Code.ABORTED
        assert files.read(b"large", if_digest=files.stat(b"large").file.digest) == b"new"
        roots = [next(files.pages(with_root=True, limit=1)).view.root for _ in range(2)]
        assert page.view.root != roots[0] == roots[1] != b""


def test_every_member_reads_versions_and_snapshots(group, tmp_path):
    tree = write(tmp_path / "tree", {b"page": b"one", b"old/file": b"old"})
    run("push", tree, "--atomic", server=group)
    index = run_json("snapshot", "create", server=group)["index"]
    run("push", write(tree, {b"page": b"two", b"new": b""}), "--atomic", server=group)
    for member in group.replicas:
        with connected(member) as files:
            assert (files.read(b"page"), files.stat(b"page").view.version) == (b"two", 2)
            assert files.paths() == [b"new", b"old/", b"page"]
        for at in ("v1", index):
            listed = run_json("ls", "-R", "--at", at, server=member)
            assert ([file["path"] for file in listed["files"]], listed["version"]) == (["old/", "old/file", "page"], 1)
    leader = group.leader()
    for metadata in (("streamdiff-version", "v1"), ("streamdiff-snapshot", str(index))):
        with connected(leader, metadata) as files:
            assert files.read(b"page") == b"one"
            assert failure(files.stat, b"new") == Code.NOT_FOUND
    with connected(leader, ("streamdiff-version", "v9")) as files:
        assert failure(files.read, b"page") == Code.NOT_FOUND

    # A follower forwards every read of a migrating keyspace. A redirect would have another message.
    with Redis(tmp_path) as store:
        store.load({b"key": b"value"})
        migrate(group, "start", "--from", store.url, "--keyspace=moving")
        for member in group.replicas:
            with connected(member) as files:
                for call in (files.stat, files.paths, files.read):
                    with pytest.raises(grpc.RpcError, match="holds keys, not files"):
                        call(b"key", keyspace="moving")

    survivor = next(member for member in group.replicas if member is not leader)
    for member in group.replicas:
        if member is not survivor:
            member.kill()
    with connected(survivor) as files:
        assert failure(files.read, b"page") == Code.UNAVAILABLE
        assert files.read(b"page", local=True) == b"two"


def test_an_unfinished_push_is_reported_and_an_incomplete_file_refused(server, tmp_path):
    # The last piece of "first" is removed below. Zeros are cut into pieces of the largest size.
    tree = write(tmp_path / "tree", {b"first": bytes(10 << 15) + b"end", b"intact": b"content"})
    run("push", tree, server=server)
    before = described(server)["bytes"]
    interrupt_push(write(tree, {b"large": LARGE[: 4 << 20]}), server)
    assert described(server)["bytes"] > before
    with connected(server) as files:
        # A push writes a file's record after its pieces.
        assert files.paths() == files.paths(recursive=True) == [b"first", b"intact"]
        answer = files.stat(b"first")
        assert answer.view.push_state != module("streamdiff_pb2").PUSH_STATE_FINISHED
        assert not answer.file.incomplete
    server.stop()
    Alteration(tmp_path).remove_entry(server, b"first\0\2" + hashlib.sha256(b"end").digest())
    server.start()
    with connected(server) as files:
        assert files.stat(b"first").file.incomplete
        assert failure(next, files.parts(b"first")) == Code.FAILED_PRECONDITION
        assert files.read(b"first", length=10) == bytes(10)
    listed = run("ls", server=server)
    assert re.findall(r"(\S+) +\(incomplete\)", listed.stdout) == ["first"]
    assert "unfinished push" in listed.stderr


def test_a_directory_without_its_record_is_incomplete(server, tmp_path):
    run("push", write(tmp_path / "tree", {b"lost/file": b"content"}), server=server)
    server.stop()
    Alteration(tmp_path).remove_entry(server, b"lost/\0")
    server.start()
    assert run("ls", server=server).stdout.split() == ["d?????????", "-", "lost/", "(incomplete)"]
    with connected(server) as files:
        assert files.stat(b"lost").file.incomplete
        assert files.paths(b"lost") == files.paths(recursive=True) == [b"lost/file"]


def test_damage_gives_an_error_and_no_wrong_byte(server, tmp_path):
    run("push", write(tmp_path / "tree", {b"file": b"content"}), server=server)
    server.stop()
    Alteration(tmp_path).alter_value(server, b"file\0\2" + hashlib.sha256(b"content").digest())
    server.start()
    with connected(server) as files:
        assert failure(next, files.parts(b"file")) == Code.DATA_LOSS


def test_a_role_in_one_keyspace_reads_no_other(tmp_path):
    authority = Authority(tmp_path / "certs")
    node = authority.node()
    operator, scoped = (authority.client(name, "operator") for name in ("operator", "scoped"))
    authority.roles.write_text("reader docs = scoped\n")
    tree = write(tmp_path / "tree", {b"file": b"content"})
    with Server(tmp_path / "data", *node.flags) as server, scoped.channel(server.address) as channel:
        for name in ("docs", "secret"):
            run("push", tree, "--keyspace", name, *operator.flags, server=server)
        files = FilesClient(channel)
        for call in (files.stat, files.paths, files.read):
            assert call(b"file", keyspace="docs")
            assert failure(call, b"file", keyspace="secret") == Code.PERMISSION_DENIED
        listed = run_json("ls", "--keyspaces", *scoped.flags, server=server)
        assert [each["name"] for each in listed["keyspaces"]] == ["docs"]


def test_ls_shows_modes_sizes_and_escaped_names(site):
    rows = [line.split(None, 2) for line in run("ls", server=site).stdout.splitlines()]
    assert [row[2] for row in rows] == ["a", r"a\x01", "a.txt", "b/", "b0", r"caf\xe9\x0a", "empty/", "link -> b"]
    assert (rows[0][:2], rows[3][:2], rows[7][:2]) == (["-rw-r-----", "5"], ["drwxr-x--T", "-"], ["lrwxrwxrwx", "-"])
    assert run_json("ls", "--recursive", server=site)["count"] == len(ALL)
    assert run_json("ls", "empty", server=site)["files"] == []
    assert run_json("ls", "a", server=site)["files"] == [
        {"path": "a", "type": "file", "mode": "0640", "size": 5, "incomplete": False}
    ]
    (odd,) = run_json("ls", os.fsdecode(b"caf\xe9\n"), server=site)["files"]
    assert base64.b64decode(odd["path_base64"]) == b"caf\xe9\n"
    names = [line.split()[:2] for line in run("ls", "--keyspaces", server=site).stdout.splitlines()]
    assert names == [["default", "directory"], ["plain", "plain"]]


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (["ls", "absent", "--json"], 1, "absent is not in default"),
        (["ls", "--keyspace=absent"], 1, "there is no keyspace absent"),
        (["ls", "--keyspace=plain"], 5, "use scan or get"),
        (["ls", "../a"], 5, "a .. component"),
        (["ls", "a", "--keyspaces"], 64, "omit the path"),
        (["get", "b"], 1, "`ls` lists"),
    ],
)
def test_refusals_of_the_command_line(site, arguments, code, message):
    done = run(*arguments, server=site, codes=(code,))
    assert message in done.stderr
    assert done.stdout == ""


def test_an_archive_has_owners_times_hard_links_and_pipes(server, tmp_path):
    tree = write(tmp_path / "tree", {b"first": b"shared"})
    os.utime(tree / "first", ns=(0, 1_500_000_000_000_000_007))
    os.link(tree / "first", tree / "second")
    os.mkfifo(tree / "pipe")
    os.utime(tree / "pipe", (0, 0))
    run("push", tree, "--archive", server=server)
    first, pipe, second = run_json("ls", server=server)["files"]
    assert (first["uid"], first["mtime"], first["mtime_nanos"]) == (os.getuid(), 1_500_000_000, 7)
    assert (pipe["type"], second["hard_link"]) == ("pipe", "first")
    assert "2017-07-14T02:40:00Z  first" in run("ls", "first", server=server).stdout
    assert "1970-01-01T00:00:00Z  pipe" in run("ls", "pipe", server=server).stdout
    with connected(server) as files:
        assert files.stat(b"").file.mode == stat.S_IMODE(tree.stat().st_mode)
        assert files.read(b"second") == b"shared"
        assert failure(files.read, b"pipe") == Code.FAILED_PRECONDITION


def test_the_example_of_the_manual_lists_reads_and_watches(server, tmp_path):
    page = (ROOT / "Sources/Documentation/Programs.md").read_text()
    (generate,) = re.findall(r"^python3( -m grpc_tools.*)", page, re.MULTILINE)
    (program,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    script = f'protos=$1; "$0"{generate}'
    subprocess.run(["sh", "-c", script, sys.executable, ROOT / "Protos"], cwd=tmp_path, check=True)
    tree = write(tmp_path / "tree", {b"index.html": b"hello", b"css/site.css": b"p{}"})
    run("publish", tree, "site", server=server)
    run("publish", write(tree, {b"index.html": b"unproven"}), "site:canary", server=server)
    output = tmp_path / "output"
    command = [sys.executable, "-c", program, server.address]
    with output.open("w") as file, subprocess.Popen(command, cwd=tmp_path, stdout=file) as example:

        def wait_for(text):
            wait_until(lambda: text in output.read_text() or example.poll() is not None, 60, text, pause=0.02)

        try:
            wait_for("hello")
            run("version", "tag", "canary", "stable", "--move", "--keyspace=site", server=server)
            wait_for("stable names v2\n")
        finally:
            example.kill()
    lines = output.read_text().splitlines()
    assert lines[:4] == ["0 b'css/'", "3 b'css/site.css'", "5 b'index.html'", "b'hello'"]
    assert lines[4:] == ["stable names v2"]
