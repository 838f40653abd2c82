"""`--copy-links` sends what links lead to. Without it, links that leave SOURCE cause a warning."""

import os
import random
import shutil
import subprocess

import pytest

from background_command import BackgroundCommand
from certificates import Authority
from file_trees import read_entries, read_tree
from local_files import wait_until_cacheable, write_tree
from published_repository import PublishedRepository
from shared_server import own_keyspace
from streamdiff_tools import Server, run, run_json

server = own_keyspace


def model(step):
    """Incompressible weights with a change in every piece."""
    weights = bytearray(random.Random(1).randbytes(1_500_000))
    weights[::1000] = bytes([step]) * 1500
    return {"weights": bytes(weights), "config": b"{}", "sub/config": b"{}"}


def link(path, target):
    """Creates or switches a link in one step."""
    path.parent.mkdir(parents=True, exist_ok=True)
    staged = path.parent.with_name("staged-link")
    staged.symlink_to(target)
    staged.replace(path)


def snapshot(work, step):
    """A revision in the layout of the Hugging Face cache, where equal files share a blob."""
    root = work / f"hub/snapshots/{step}"
    for name, content in model(step).items():
        blob = work / "hub/blobs" / (f"weights-{step}" if name == "weights" else "config")
        if not blob.exists():
            write_tree(blob.parent, {blob.name: content})
        link(root / name, os.path.relpath(blob, (root / name).parent))
    return root


def pulled(work, server):
    shutil.rmtree(work / "dest", ignore_errors=True)
    run("pull", work / "dest", server=server)
    return read_tree(work / "dest")


def skipped(result):
    return {entry["path"]: entry["reason"] for entry in result["skipped"]}


@pytest.mark.quick
def test_files_directories_and_chains_arrive_as_their_content(server, tmp_path):
    source = snapshot(tmp_path, 1)
    outside = write_tree(tmp_path / "outside", {"file": b"outside", "left.log": b""})
    link(outside / "inner", "file")
    link(tmp_path / "hop", outside)
    link(source / "linked", tmp_path / "hop")
    link(source / "alias", "sub")
    assert run("push", source, "--copy-links", "--exclude", "*.log", server=server).stderr == ""
    extra = {"linked/file": b"outside", "linked/inner": b"outside", "alias/config": b"{}"}
    assert pulled(tmp_path, server) == model(1) | extra
    assert run("verify", source, "--copy-links", "--exclude", "*.log", server=server).stderr == ""
    assert "--copy-links" in run("verify", source, server=server, codes=(3,)).stderr


def test_links_that_leave_the_source_cause_one_warning(server, tmp_path):
    source = snapshot(tmp_path, 1)
    inside = write_tree(tmp_path / "inside", {"a/file": b""})
    link(inside / "a/up", "../a/file")
    link(inside / "absolute", "/etc")
    assert run("push", inside, "--dry-run", server=server).stderr == ""
    write_tree(source, {"cached": b"file"})
    wait_until_cacheable()
    for command in (["push", "--dry-run"], ["push", "--json"], ["push"], ["verify"]):
        [warning] = run(*command, source, server=server).stderr.splitlines()
        assert "config -> ../../blobs/config and 2 more" in warning and "--copy-links" in warning
    assert run("push", source, "--exclude", "config", "--exclude", "weights", server=server).stderr == ""

    # The cache keeps the two ways to read the tree apart, and notices a link to another cached blob.
    run("push", source, "--copy-links", server=server)
    assert pulled(tmp_path, server) == model(1) | {"cached": b"file"}
    link(source / "config", "cached")
    run("push", source, "--copy-links", server=server)
    assert run("get", "config", server=server).stdout == "file"
    run("push", source, "--delete-anyway", server=server)
    assert pulled(tmp_path, server) == {"cached": b"file"}


def test_a_follower_warns_once(server, tmp_path):
    source = snapshot(tmp_path, 1)
    with BackgroundCommand(tmp_path, "push", source, "--follow", "--json", server=server) as follower:
        follower.wait_until(follower.lines, "the first round")
        (source / "new").write_bytes(b"")
        follower.wait_until(lambda: len(follower.lines()) > 1, "another round")
        assert follower.stderr.read_text().count("--copy-links") == 1


def test_dead_links_and_loops_are_unreadable_and_replace_nothing(server, tmp_path):
    source = snapshot(tmp_path, 1)
    run("push", source, "--copy-links", server=server)
    (tmp_path / "hub/blobs/weights-1").unlink()
    loops = {"self": "self", "sub/top": "..", "sub/here": ".", "above": "../.."}
    for name, target in loops.items():
        link(source / name, target)
    reasons = skipped(run_json("push", source, "--copy-links", server=server, codes=(1,)))
    assert "dead link to ../../blobs/weights-1" in reasons.pop("weights")
    assert reasons.keys() == loops.keys() and all("loop" in reason for reason in reasons.values())
    assert pulled(tmp_path, server) == model(1)
    assert "loop" in run("verify", source, "--copy-links", server=server, codes=(1,)).stderr
    assert "nothing was published" in run("push", source, "--copy-links", "--atomic", server=server, codes=(1,)).stderr
    run("push", source, "--copy-links", *(f"--exclude=/{name}" for name in [*loops, "weights"]), server=server)


def test_links_that_multiply_paths_end_at_a_limit(server, tmp_path):
    for number in range(11):
        for name in "ab":
            link(tmp_path / (f"level-{number}" if number else "source") / name, f"../level-{number + 1}")
    (tmp_path / "level-11").mkdir()
    done = run("push", tmp_path / "source", "--copy-links", "--dry-run", server=server, codes=(1,))
    assert "over 1000 paths" in done.stderr


@pytest.mark.main_rows("remembered")
@pytest.mark.parametrize("base", ["named", "remembered", "kept"])
def test_the_next_revision_is_a_patch(server, tmp_path, base):
    old, new = snapshot(tmp_path, 1), snapshot(tmp_path, 2)
    run("push", old, "--copy-links", "--atomic", *(["--keep-base"] if base == "kept" else []), server=server)
    if base == "kept":
        shutil.rmtree(old)
    result = run_json("push", new, "--copy-links", *(["--base", old] if base == "named" else []), server=server)
    assert result["patched"] and result["bytes_sent"] < 100_000
    assert pulled(tmp_path, server) == model(2)


def test_a_single_file_keeps_the_name_of_its_link(server, tmp_path):
    old, new = snapshot(tmp_path, 1) / "weights", snapshot(tmp_path, 2) / "weights"
    run("push", old, "--file", "--copy-links", server=server)
    assert run_json("push", new, "--file", "--copy-links", "--base", old, server=server)["patched"]
    assert pulled(tmp_path, server) == {"weights": model(2)["weights"]}


@pytest.mark.parametrize("names", [1, 2])
def test_an_archive_links_the_copies_of_a_blob_only_if_it_has_hard_links(server, tmp_path, names):
    source = snapshot(tmp_path, 1)
    if names == 2:
        os.link(tmp_path / "hub/blobs/config", tmp_path / "second")
    run("push", source, "--copy-links", "--archive", server=server)
    assert pulled(tmp_path, server) == model(1)
    copy = (tmp_path / "dest/config").stat()
    assert (copy.st_nlink, copy.st_mtime_ns) == (names, (source / "config").stat().st_mtime_ns)
    run("verify", source, "--copy-links", server=server)
    run("verify", tmp_path / "dest", server=server)


def test_a_follower_pushes_what_changes_behind_its_links(server, tmp_path):
    outside = write_tree(tmp_path / "outside", {"1/file": b"one", "2/file": b"two", "blob": b"blob"})
    source = write_tree(tmp_path / "source", {"own": b"own", **{f"stays-{n}": b"" for n in range(4)}})
    link(outside / "current", "1")
    targets = {"blob": "../outside/blob", "dir": "../outside/current", "far": "../outside/current/file", "alias": "own"}
    for name, target in targets.items():
        link(source / name, target)

    def recreate():
        shutil.rmtree(outside / "2")
        write_tree(outside, {"2/file": b"again"})

    steps = [
        (lambda: (outside / "blob").write_bytes(b"edit"), {"blob": "edit"}),
        (lambda: (source / "own").write_bytes(b"mine"), {"own": "mine", "alias": "mine"}),
        (lambda: (outside / "1/new").write_bytes(b"new"), {"dir/new": "new"}),
        (lambda: link(outside / "current", "2"), {"dir/file": "two", "far": "two", "dir/new": ""}),
        (recreate, {"dir/file": "again"}),
        (lambda: (outside / "2/file").write_bytes(b"watched"), {"dir/file": "watched", "far": "watched"}),
        (lambda: link(source / "blob", "../outside/1/file"), {"blob": "one"}),
    ]
    with BackgroundCommand(tmp_path, "push", source, "--copy-links", "--follow", "--json", server=server) as follower:

        def await_files(files):
            def have_arrived():
                return all(run("get", name, server=server, codes=None).stdout == text for name, text in files.items())

            follower.wait_until(have_arrived, str(files), pause=0.3)

        follower.wait_until(follower.lines, "the first round")
        for change, expected in steps:
            change()
            await_files(expected)
        (outside / "1/file").unlink()
        follower.wait_until(lambda: "blob" in skipped(follower.lines()[-1]), "the report of the dead link")
        await_files({"blob": "one"})
        (outside / "1/file").write_bytes(b"back")
        await_files({"blob": "back"})


@pytest.mark.parametrize("point", ["outside", "outside/disk"])
def test_a_follower_keeps_the_files_of_a_linked_directory_that_is_unmounted(server, tmp_path, point):
    if subprocess.run(["unshare", "--mount", "true"]).returncode:
        pytest.skip("needs the right to mount")
    disk = write_tree(tmp_path / "disk", {"file": b"mounted"})
    source = write_tree(tmp_path / "source", dict.fromkeys("abcd", b""))
    (tmp_path / point).mkdir(parents=True)
    link(source / "outside", "../outside")
    prefix = ["unshare", "--mount", "sh", "-c", f'mount --bind {disk} {tmp_path / point} && exec "$0" "$@"']
    arguments = ["push", source, "--copy-links", "--follow", "--json"]
    with BackgroundCommand(tmp_path, *arguments, server=server, prefix=prefix) as follower:
        follower.wait_until(follower.lines, "the first round")
        inside = ["nsenter", "--mount", f"--target={follower.process.pid}"]
        subprocess.run([*inside, "umount", "--lazy", tmp_path / point], check=True)
        (source / "a").write_bytes(b"changed")
        follower.wait_until(lambda: f"{point}/" in skipped(follower.lines()[-1]), "the report of the mount")
    assert run("get", f"{point}/file", server=server).stdout == "mounted"


def test_no_link_leads_to_the_tls_key_or_into_proc(tmp_path):
    authority = Authority(tmp_path / "certs")
    client = authority.client("builder")
    source = write_tree(tmp_path / "source", {"file": b"file"})
    os.link(client.key, tmp_path / "other-name")
    targets = {"key": client.key, "hard": "../other-name", "environ": "/proc/self/environ", "process": "/proc/self"}
    for name, target in targets.items():
        link(source / name, target)
    link(source / "dir", client.key.parent)
    with Server(tmp_path / "data", *authority.node().flags) as secure:
        flags = ["--copy-links", *client.flags]
        reasons = skipped(run_json("push", source, *flags, "--allow=credentials", server=secure, codes=(1,)))
        assert reasons.keys() == {*targets, f"dir/{client.key.name}"}
        assert "the TLS key" in reasons["hard"] and "/proc" in reasons["environ"]
        for command in (["verify", source], ["push", source / "key", "--file"]):
            assert "never reads" in run(*command, *flags, server=secure, codes=(1, 5)).stderr
        run("pull", tmp_path / "dest", "--accept-loss", *client.flags, server=secure)
    files = read_tree(tmp_path / "dest")
    assert files["file"] == b"file" and client.key.read_bytes() not in files.values()


def test_a_repository_gets_the_content_but_neither_its_keys_nor_itself(tmp_path):
    repo = PublishedRepository(tmp_path / "work", is_encrypted=True)
    source = snapshot(tmp_path, 1)
    push = ["push", source, "--copy-links", "--repo", repo.url, *repo.writing]
    for name, flag in (("sign.key", "--sign-key"), ("encrypt.key", "--encrypt-key"), ("repository", "--repo")):
        link(source / "secret", repo.work / name)
        assert f"leads to {flag}" in run(*push, codes=(1,)).stderr
    (source / "secret").unlink()
    assert run_json(*push)["version"] == 1
    repo.pull(tmp_path / "dest")
    assert read_tree(tmp_path / "dest") == model(1) and len(read_entries(tmp_path / "dest")) == 4


def test_no_link_leads_to_the_credentials_of_s3(s3, tmp_path, monkeypatch):
    credentials = write_tree(tmp_path / "aws", {"credentials": b"[other]\n"}) / "credentials"
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(credentials))
    repo = PublishedRepository(tmp_path / "work", s3.url)
    link(tmp_path / "source/aws", credentials.parent)
    done = run("push", tmp_path / "source", "--copy-links", "--repo", repo.url, *repo.writing, codes=(1,))
    assert "leads to the AWS credentials file" in done.stderr


@pytest.mark.parametrize("arguments", [["push", "-"], ["push", "rocksdb:db"], ["verify", "--group"]])
def test_the_flag_needs_a_path(arguments):
    assert "--copy-links needs" in run(*arguments, "--copy-links", codes=(64,)).stderr
