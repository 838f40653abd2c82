"""Protos/examples/publish_directory.py follows only Directories.md, so these tests also check that specification."""

import functools
import hashlib
import importlib
import io
import json
import os
import random
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

from file_trees import read_entries
from proxy_faults import Hold
from streamdiff_tools import ROOT, run, run_json, wait_until
from tcp_proxy import Proxy

PROTOS = ROOT / "Protos"
PIECES = json.loads((PROTOS / "test-vectors/pieces.json").read_bytes())
DIRECTORIES = json.loads((PROTOS / "test-vectors/directories.json").read_bytes())
ODD_NAMES = ["a", "a.b", "a0", "a\x01", "-n", " ", "two\nlines", "\xe9", "e\u0301", "\udcff", "*\\", "n" * 255, ".gitx"]
# Without these capabilities, file modes apply to root too.
OBEY_MODES = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []


@pytest.fixture(scope="module")
def stubs(tmp_path_factory):
    out = tmp_path_factory.mktemp("publisher-stubs")
    flags = [f"-I{PROTOS}", f"--python_out={out}", f"--grpc_python_out={out}"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags, *PROTOS.glob("streamdiff/v1/*")], check=True)
    return out


@pytest.fixture(autouse=True)
def import_paths(stubs, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(stubs))
    monkeypatch.syspath_prepend(stubs)
    monkeypatch.syspath_prepend(PROTOS / "examples")


@pytest.fixture
def encoding():
    return importlib.import_module("directory_encoding")


@pytest.fixture
def example():
    return importlib.import_module("publish_directory")


@pytest.fixture
def keyspace(example, server):
    with grpc.insecure_channel(server.address) as connection:
        yield example.Keyspace(connection, "site")


@pytest.fixture
def source(tmp_path):
    top = tmp_path / "source"
    (top / "sub").mkdir(parents=True)
    for name in ("a", "b", "c", "sub/d"):
        (top / name).write_text(name)
    return top


def command(source, server, *flags):
    program = PROTOS / "examples/publish_directory.py"
    return [*OBEY_MODES, sys.executable, "-B", program, source, "site", "--server", server.address, *flags]


def attempt(source, server, *flags):
    return subprocess.run(command(source, server, *flags), capture_output=True, text=True, timeout=600)


def publish(source, server, *flags):
    done = attempt(source, server, *flags)
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusal(source, server, *flags):
    done = attempt(source, server, *flags)
    assert done.returncode in (1, 2) and not done.stdout and "Traceback" not in done.stderr, done
    return done.stderr


def version_log(server):
    return run_json("version", "log", "--keyspace", "site", server=server)


def channels(server):
    return {version["version"]: version["tags"] for version in version_log(server)["versions"]}


def assert_deploys(source, server):
    machine = source.parent / "machine"
    run("deploy", "site", machine, "--once", server=server)
    assert read_entries(machine / "current") == read_entries(source)
    run("verify", source, "--keyspace", "site", "--at", "stable", server=server)


def assert_same_root(source, server):
    reference = run_json("publish", source, "reference", "--allow=writable", server=server)
    assert publish(source, server).split()[-1] == reference["root"]


def content(form):
    if "seed" in form:
        return hashlib.shake_128(form["seed"].encode()).digest(form["length"])
    return form["text"].encode() if "text" in form else bytes(form["zeros"])


def fill_randomly(directory, rng, depth=2):
    for name in rng.sample(ODD_NAMES, rng.randint(6, len(ODD_NAMES))):
        path, kind = directory / name, rng.choice(["file", "file", "directory", "link"])
        if kind == "file":
            path.write_bytes(rng.randbytes(rng.choice([0, 1, 2048, 2049, 32768, rng.randrange(100_000)])))
            path.chmod(rng.choice([0o644, 0o755, 0o400, 0o666, 0o1640]))
        elif kind == "link":
            path.symlink_to(rng.choice([*ODD_NAMES, "..", "/no/where", "a//b/"]))
        else:
            path.mkdir()
            if depth:
                fill_randomly(path, rng, depth - 1)
            path.chmod(rng.choice([0o755, 0o700, 0o2775, 0o1777]))


@contextmanager
def caught_halfway(source, server):
    """Adds a large file, and holds its publisher when the server has a part of it in a draft."""
    (source / "large").write_bytes(random.Random(1).randbytes(2_000_000))
    hold = Hold(1_500_000)
    with Proxy(server.address, hold) as proxy, subprocess.Popen(command(source, proxy)) as process:
        try:
            hold.wait()
            wait_until(lambda: version_log(server)["draft"], 120, "a draft")
            yield process, hold
        finally:
            process.kill()


def test_piece_vectors(encoding):
    assert {byte: f"{encoding.GEAR[int(byte)]:016x}" for byte in PIECES["gear"]} == PIECES["gear"]
    for case in PIECES["cases"]:
        assert list(map(len, encoding.cut_pieces(io.BytesIO(content(case["content"]))))) == case["lengths"], case


@pytest.mark.parametrize("case", DIRECTORIES["cases"], ids=lambda case: case["name"])
def test_directory_vectors(case, encoding, tmp_path, monkeypatch):
    # One case has 64 MiB of equal pieces.
    monkeypatch.setattr(encoding, "_piece_length", functools.lru_cache(1)(encoding._piece_length))
    for item in case["paths"]:
        path = tmp_path / item["path"]
        if "target" in item:
            path.symlink_to(item["target"])
            continue
        if "content" in item:
            path.write_bytes(content(item["content"]))
        else:
            path.mkdir()
        path.chmod(int(item["mode"], 8))
    encoded = encoding.EncodedDirectory(str(tmp_path))
    assert (encoded.root.hex(), len(encoded.digests)) == (case["root"], case["entry_count"])
    for entry in case.get("entries", []):
        assert encoded.value(bytes.fromhex(entry["key"])).hex() == entry["value"]


@pytest.mark.main_rows("0")
@pytest.mark.parametrize("seed", range(4))
def test_random_trees_have_the_root_of_the_command_and_deploy(seed, source, server):
    fill_randomly(source / "sub", random.Random(seed))
    assert_same_root(source, server)
    assert_deploys(source, server)


def test_an_insertion_into_a_long_list_sends_little(source, server):
    data = random.Random(1).randbytes(10_500_000)
    (source / "large").write_bytes(data)
    run("publish", source, "site", server=server)
    (source / "large").write_bytes(data[:5_000_000] + b"inserted" + data[5_000_000:])
    assert int(re.search(r"bytes sent: (\d+)", publish(source, server))[1]) < 100_000
    assert_deploys(source, server)


def test_it_leaves_out_what_the_command_leaves_out(source, server):
    for name in (".git", ".streamdiff-0123456789abcdef.part", "kept.streamdiff-0123456789abcdef.part"):
        (source / name / "inner").mkdir(parents=True)
        (source / "sub" / name).touch()
    os.mkfifo(source / "pipe")
    os.link(source / "a", source / "hard link")
    (source / "b").chmod(0o6755)
    assert_same_root(source, server)


def test_an_acl_narrows_the_mode(source, server):
    acls = {"a": "u:7:r", "b": "g:7:x", "c": "g::r,u:7:rwx,m::rw", "sub": "u:7:rx,d:u:7:-", "sub/d": "m::r"}
    for name, acl in acls.items():
        (source / name).chmod(0o777)
        if not shutil.which("setfacl") or subprocess.run(["setfacl", "-m", acl, source / name]).returncode:
            pytest.skip("needs setfacl, and a file system with ACLs")
    assert_same_root(source, server)


def test_updates_delete_paths_and_change_types(source, server):
    def make_directory(path):
        path.mkdir()
        (path / "inner").write_text("inner")

    makers = {"f": lambda path: path.write_text("file"), "l": lambda path: path.symlink_to("sub"), "d": make_directory}
    path = source / "changing"
    for kind in "fdlfldf":
        makers[kind](path)
        publish(source, server)
        assert_deploys(source, server)
        (shutil.rmtree if kind == "d" else Path.unlink)(path)
    (source / "a").chmod(0o700)
    assert "v8 (new)" in publish(source, server)
    assert "v8 (unchanged), bytes sent: 0" in publish(source, server)
    assert_deploys(source, server)


def test_it_refuses_a_build_whose_large_file_is_truncated_or_missing(source, server):
    model = source / "model.bin"
    model.write_bytes(random.Random(1).randbytes(300_000))
    publish(source, server)
    model.write_bytes(b"")
    assert "bytes; --delete-anyway" in refusal(source, server)
    model.unlink()
    assert "bytes; --delete-anyway" in refusal(source, server)
    assert channels(server) == {1: ["stable"]}
    assert "v2 (new)" in publish(source, server, "--delete-anyway")


def test_it_alternates_with_publish_and_rollback(source, server):
    publish(source, server)
    (source / "withdrawn").write_text("only in v2")
    run("publish", source, "site", "--no-wait", server=server)
    run("rollback", "site", "--no-wait", server=server)
    assert "was withdrawn from stable" in refusal(source, server)
    assert channels(server) == {1: ["stable"], 2: []}
    assert "v2 (moved to an existing version)" in publish(source, server, "--channel", "canary")
    assert channels(server) == {1: ["stable"], 2: ["canary"]}
    (source / "withdrawn").unlink()
    assert "v3 (new)" in publish(source, server, "--channel", "canary")
    assert channels(server) == {1: ["stable"], 2: [], 3: ["canary"]}
    assert not run_json("publish", source, "site", "--no-wait", server=server)["new_version"]
    assert_deploys(source, server)


def test_it_publishes_through_a_follower(source, group):
    for follower in group.followers():
        (source / "a").write_text(follower.address)
        assert "(new)" in publish(source, follower)
    assert_deploys(source, group)


def test_refusals_change_nothing(source, server, tmp_path):
    publish(source, server)
    (source / "a").write_text("changed")
    (tmp_path / "hollow/empty").mkdir(parents=True)
    assert "No such file" in refusal(tmp_path / "missing", server)
    assert "Not a directory" in refusal(source / "a", server)
    assert "has no files" in refusal(tmp_path / "hollow/empty", server)
    assert "has no files" in refusal(tmp_path / "hollow", server, "--delete-anyway")
    assert "must not be empty" in refusal("", server)
    assert "must not be empty" in refusal(source, server, "--channel", "")
    assert "INVALID_ARGUMENT" in refusal(source, server, "--channel", "v12")
    assert "every machine would receive" in refusal(source, server, "--token-file", source / "a")
    (source / ".env").write_text("STREAMDIFF_TOKEN=" + run("init", "localhost", "--setup", tmp_path / "setup").stdout)
    assert "the token in" in refusal(source, server)
    (source / ".env").unlink()
    for unreadable in (source / "b", source / "sub"):
        unreadable.chmod(0)
        assert f"Permission denied: '{unreadable}" in refusal(source, server)
        unreadable.chmod(0o755)
    assert channels(server) == {1: ["stable"]}
    server.kill()
    assert "UNAVAILABLE" in refusal(source, server)


def test_a_mass_deletion_needs_a_flag(source, server):
    publish(source, server)
    assert "delete 4 of the 4 files" in refusal(source / "sub", server, "--channel", "canary")
    publish(source / "sub", server, "--channel", "canary", "--delete-anyway")
    assert "delete 4 of the 4 files" in refusal(source / "sub", server)
    assert channels(server) == {1: ["stable"], 2: ["canary"]}


def test_it_refuses_a_keyspace_without_versions(source, server):
    run("push", source, "--keyspace", "site", server=server)
    assert "has no versions" in refusal(source, server)


@pytest.mark.parametrize("name", ["a", "added"])
def test_a_change_during_encoding_is_refused(name, source, encoding, monkeypatch):
    cut_pieces = encoding.cut_pieces

    def cut_and_change(file):
        yield from cut_pieces(file)
        (source / name).write_text("changed")

    monkeypatch.setattr(encoding, "cut_pieces", cut_and_change)
    with pytest.raises(encoding.Failure, match=f"/{name}' has changed"):
        encoding.EncodedDirectory(str(source))


@pytest.mark.parametrize("fault", ["changed file", "wrong root", "wrong root alone"])
def test_a_fault_after_encoding_publishes_nothing(fault, source, server, example, keyspace):
    publish(source, server)
    if fault != "wrong root alone":
        (source / "large").write_bytes(random.Random(1).randbytes(300_000))
        (source / "z").write_text("old")
    encoded = example.EncodedDirectory(str(source))
    if fault == "changed file":
        (source / "z").write_text("new")
    else:
        encoded.root = bytes(range(32))
    with pytest.raises(example.Failure, match="has changed" if fault == "changed file" else "root"):
        example.publish(encoded, keyspace, keyspace.versions()[0], "canary", "")
    assert channels(server) == {1: ["stable"]}


def test_it_does_not_replace_a_version_that_it_has_not_seen(source, server, example, keyspace):
    encoded = example.EncodedDirectory(str(source))
    for text in ("first", "second"):
        base = next(iter(keyspace.versions()), None)
        (source / "other").write_text(text)
        run("publish", source, "site", server=server)
        with pytest.raises(example.Failure, match="another client has published"):
            example.publish(encoded, keyspace, base, "stable", "")
    assert_deploys(source, server)


def test_only_one_of_two_concurrent_publishers_succeeds(source, server, tmp_path):
    publish(source, server)
    other = shutil.copytree(source, tmp_path / "other")
    (other / "a").write_text("other")
    with caught_halfway(source, server) as (first, hold):
        second = attempt(other, server)
        hold.resume()
        # The second one takes over if the machine is so slow that the first has been silent for 30 s.
        assert {first.wait(600), second.returncode} == {0, 1}
    assert second.returncode == 0 or "another publisher" in second.stderr
    assert channels(server) == {1: [], 2: ["stable"]}
    assert_deploys(source if second.returncode else other, server)


def test_a_killed_publisher_leaves_nothing_in_the_next_version(source, server):
    publish(source, server)
    with caught_halfway(source, server) as (process, _):
        process.kill()
    (source / "large").unlink()
    assert channels(server) == {1: ["stable"]}
    assert_deploys(source, server)
    (source / "a").write_text("changed")
    wait_until(lambda: attempt(source, server).returncode == 0, 120, "the server to admit the next publisher")
    assert_deploys(source, server)
