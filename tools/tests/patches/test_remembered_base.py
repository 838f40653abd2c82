"""A push finds its base without `--base`: in the source of the last push, or in the copy that `--keep-base` keeps."""

import json
import os
import random
import secrets
import shutil
import stat
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from proxy_faults import Hold
from published_repository import PublishedRepository
from shared_server import own_keyspace
from streamdiff_tools import Server, run
from tcp_proxy import Proxy

server = own_keyspace

SIZE = 1_500_000
PATCH = SIZE // 10


def weights(step, seed=1):
    """Each step changes one byte in 97, so that deltas save little."""
    content = bytearray(random.Random(seed).randbytes(SIZE))
    content[::97] = bytes([step]) * len(content[::97])
    return bytes(content)


def release(step):
    return {"model/weights": weights(step), "config": b"step %d" % step, "tokens": b"the same", "empty": b""}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data") as running:
        yield running


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    return tmp_path / "cache"


class Keyspace:
    def __init__(self, server, work):
        self.server = server
        self.work = work
        self.flags = ("--keyspace", secrets.token_hex(8))

    def run(self, *arguments, codes=(0,)):
        return run(*arguments, *self.flags, server=self.server, codes=codes)

    def push(self, source, *flags):
        """A push that gives no warning."""
        done = self.run("push", source, *flags, "--json")
        assert not done.stderr
        return json.loads(done.stdout)

    def step(self, number):
        return write_tree(self.work / f"step-{number}", release(number))

    def content(self):
        copy = self.work / secrets.token_hex(4)
        self.run("pull", copy)
        return read_tree(copy)


@pytest.fixture
def model(shared, tmp_path):
    return Keyspace(shared, tmp_path)


def assert_patched(result):
    assert result["patched"] is True and result["bytes_sent"] < PATCH
    assert "patch_fallback" not in result and "patch_hint" not in result


def stored(result):
    """The files of the kept copy, by their content."""
    paths = Path(result["kept_base"]["path"]).iterdir()
    return {path.read_bytes(): path for path in paths if path.name not in ("index", "summary")}


@pytest.mark.main_rows("--atomic --exclude tokens")
@pytest.mark.quick
@pytest.mark.parametrize("flags", [(), ("--atomic", "--exclude", "tokens"), ("--archive",)], ids=" ".join)
def test_the_last_source_is_the_next_base(model, flags):
    first = model.push(model.step(1), *flags)
    assert first["patched"] is False and "patch_fallback" not in first
    for number in (2, 3):
        assert_patched(model.push(model.step(number), *flags))
    model.run("verify", model.work / "step-3", *flags[-2:])


@pytest.mark.parametrize(("target", "flags"), [("", ()), ("model/weights", ("--file",))], ids=["directory", "file"])
def test_a_switched_link_leads_to_another_source(model, tmp_path, target, flags):
    latest = tmp_path / "latest"
    for number in (1, 2):
        latest.unlink(missing_ok=True)
        latest.symlink_to(model.step(number) / target)
        result = model.push(latest, *flags)
    assert_patched(result)
    assert model.content() == ({"latest": weights(2)} if flags else release(2))


def test_each_keyspace_and_server_has_its_own_source(model, shared, server, tmp_path):
    elsewhere = Keyspace(server, tmp_path)
    elsewhere.flags = model.flags
    targets = (model, Keyspace(shared, tmp_path), elsewhere)
    for number, target in enumerate(targets):
        target.push(target.step(number))
    last = model.step(9)
    for target in targets:
        assert_patched(target.push(last))


@pytest.mark.main_rows("unrelated", "gone")
@pytest.mark.parametrize(
    ("mishap", "reason"),
    [
        (shutil.rmtree, "gone or unreadable"),
        (lambda old: write_tree(old, {"model/weights": weights(1, seed=2)}), "resemble"),
        (lambda old: write_tree(old, release(2)), "resemble"),
        (lambda old: os.truncate(write_tree(old, {"huge": b""}) / "huge", 1 << 40), "would take longer"),
    ],
    ids=["gone", "unrelated", "equal to the source", "huge"],
)
def test_a_useless_former_source_is_passed_over_without_a_warning(model, mishap, reason):
    old = model.step(1)
    model.push(old)
    mishap(old)
    result = model.push(model.step(2))
    assert result["patched"] is False and reason in result["patch_fallback"]
    assert model.content() == release(2)
    assert_patched(model.push(model.step(3)))


def test_a_former_source_that_differs_in_one_file_costs_that_file(model):
    old = model.step(1)
    model.push(old)
    write_tree(old, {"config": b"edited", "extra": b"new"})
    assert_patched(model.push(model.step(2)))
    assert model.content() == release(2)


def test_a_small_change_needs_neither_a_base_nor_a_reason(model, tmp_path):
    model.push(model.step(1))
    result = model.push(write_tree(tmp_path / "new", release(1) | {"model/weights": weights(1) + b"more"}))
    assert result["patched"] is False and result["bytes_sent"] < PATCH and "patch_fallback" not in result


def test_delta_never_turns_the_remembered_base_off(model):
    model.push(model.step(1))
    result = model.push(model.step(2), "--delta", "never")
    assert result["patched"] is False and "--delta never" in result["patch_fallback"] and "patch_hint" not in result


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [(), ("--keep-base",)])
def test_the_base_is_found_through_another_address_of_the_same_server(shared, tmp_path, flags):
    model = Keyspace(shared, tmp_path)
    first = model.step(1)
    model.push(first, *flags)
    if flags:
        shutil.rmtree(first)
    with Proxy(shared.address) as proxy:
        model.server = proxy
        assert_patched(model.push(model.step(2), *flags))
    model.server = shared
    assert_patched(model.push(model.step(3), *flags))


def test_a_dry_run_and_a_refused_or_killed_push_leave_the_base(shared, tmp_path):
    hold = Hold(SIZE + 300_000)
    with Proxy(shared.address, hold) as proxy:
        model = Keyspace(proxy, tmp_path)
        model.push(model.step(1), "--atomic")
        other = write_tree(tmp_path / "other", release(1) | {"model/weights": weights(1, seed=2)})
        model.push(other, "--dry-run")
        model.run("push", other, "--if-root", "none", codes=(5,))
        with BackgroundCommand(tmp_path, "push", other, *model.flags, server=proxy) as command:
            command.wait_until(lambda: hold.is_holding, "the proxy to hold the push")
        hold.cut()
        # The push may say that it waits for the killed one.
        assert_patched(json.loads(model.run("push", model.step(2), "--json").stdout))


def test_an_overwritten_source_says_why_and_names_both_flags(model, tmp_path):
    source = tmp_path / "checkpoint"
    assert "--keep-base" not in model.run("push", write_tree(source, release(1))).stdout
    done = model.run("push", write_tree(source, release(2)))
    assert "no patch: the last push came from the same path" in done.stdout and not done.stderr
    assert all(word in done.stdout for word in ("model/weights", "--base", "--keep-base"))
    result = model.push(write_tree(source, release(3)))
    assert "overwritten" in result["patch_fallback"] and "--keep-base" in result["patch_hint"]


def test_a_large_fallback_from_a_named_base_is_in_the_summary(model, tmp_path):
    model.push(model.step(1))
    done = model.run("push", model.step(2), "--base", tmp_path / "absent")
    assert "no patch: " in done.stdout and "absent" in done.stdout and "--keep-base" not in done.stdout


def test_a_repository_push_downloads_no_old_content(tmp_path):
    repo = PublishedRepository(tmp_path)
    for number in (1, 2):
        source = write_tree(tmp_path / f"step-{number}", release(number))
        done = run("push", source, "--repo", repo.url, *repo.writing, "--json")
    assert json.loads(done.stdout)["bytes_received"] < PATCH and not done.stderr
    done = run("push", write_tree(source, release(3)), "--repo", repo.url, *repo.writing)
    assert "downloaded old content: the last push came from the same path" in done.stdout


def test_a_kept_base_is_private_and_follows_the_source(model, tmp_path, cache):
    source = write_tree(tmp_path / "checkpoint", release(1))
    first = model.push(source, "--keep-base")
    copy = Path(first["kept_base"]["path"])
    assert cache in copy.parents and first["kept_base"]["bytes"] == first["bytes_logical"]
    assert stat.S_IMODE(copy.stat().st_mode) == 0o700
    assert {(stat.S_IMODE(path.stat().st_mode), path.stat().st_nlink) for path in copy.iterdir()} == {(0o600, 1)}
    unchanged = stored(first)[b"the same"].stat()

    (copy / "partial").write_bytes(b"left by a kill")
    second = model.push(write_tree(source, release(2)), "--keep-base")
    assert_patched(second)
    assert set(stored(second)) == set(release(2).values()) - {b""}
    assert stored(second)[b"the same"].stat().st_ctime_ns == unchanged.st_ctime_ns
    assert f"kept a base of 1.5 MB in {copy}" in model.run("push", source, "--keep-base").stdout

    model.push(source)
    last = model.push(write_tree(source, release(3)))
    assert_patched(last)
    assert "kept_base" not in last and not copy.exists()
    assert model.content() == release(3)


@pytest.mark.main_rows("exclude")
@pytest.mark.parametrize(
    ("target", "flags"),
    [("model/weights", ("--file",)), ("", ("--archive",)), ("", ("--exclude", "tokens"))],
    ids=["file", "archive", "exclude"],
)
def test_a_kept_base_serves_each_kind_of_tree(model, tmp_path, target, flags):
    for number in (1, 2):
        source = write_tree(tmp_path / "checkpoint", release(number)) / target
        result = model.push(source, "--keep-base", *flags)
    assert_patched(result)
    assert (b"the same" in stored(result)) == ("--archive" in flags)
    model.run("verify", source, *flags)


def test_a_follower_patches_against_its_kept_base(model, tmp_path):
    source = write_tree(tmp_path / "checkpoint", release(1))
    arguments = ("push", source, "--follow", "--keep-base", "--json", *model.flags)
    with BackgroundCommand(tmp_path, *arguments, server=model.server) as follower:
        for number in (2, 3):
            follower.wait_until(lambda number=number: len(follower.lines()) == number - 1, "a round")
            (write_tree(tmp_path, {"next": weights(number)}) / "next").rename(source / "model/weights")
        follower.wait_until(lambda: len(follower.lines()) == 3, "the last round")
        for result in follower.lines()[1:]:
            assert_patched(result)
    assert model.content() == read_tree(source)


@pytest.mark.main_rows("wrong")
@pytest.mark.parametrize("damage", [Path.unlink, lambda path: path.write_bytes(b"step 7")], ids=["missing", "wrong"])
def test_a_bad_file_of_the_copy_costs_that_file(model, tmp_path, damage):
    source = write_tree(tmp_path / "checkpoint", release(1))
    damage(stored(model.push(source, "--keep-base"))[b"step 1"])
    assert_patched(model.push(write_tree(source, release(2)), "--keep-base"))
    assert model.content() == release(2)


def test_a_file_that_changes_before_it_is_copied_costs_that_file(shared, tmp_path):
    hold = Hold(SIZE // 2)
    source = write_tree(tmp_path / "checkpoint", release(1))
    with Proxy(shared.address, hold) as proxy:
        model = Keyspace(proxy, tmp_path)
        with BackgroundCommand(tmp_path, "push", source, "--keep-base", *model.flags, server=proxy) as command:
            command.wait_until(lambda: hold.is_holding, "the proxy to hold the push")
            (source / "config").write_bytes(b"step 7")
            hold.resume()
            assert command.process.wait(90) == 0
        assert "--keep-base has no copy of config" in command.stderr.read_text()
        assert_patched(model.push(write_tree(source, release(2)), "--keep-base"))
        assert model.content() == release(2)


def test_a_copy_without_disk_space_only_warns(model, small_disk, monkeypatch):
    disk = small_disk(1)
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(disk))
    done = model.run("push", model.step(1), "--keep-base", "--json")
    assert "too little disk space" in done.stderr and "kept_base" not in json.loads(done.stdout)
    assert not list((disk / "bases").iterdir())


def test_any_push_removes_idle_copies(model, shared, tmp_path):
    idle, recent = (
        Path(Keyspace(shared, tmp_path).push(model.step(1), "--keep-base")["kept_base"]["path"]) for _ in range(2)
    )
    os.utime(idle, (0, 0))
    model.push(model.step(1))
    assert not idle.exists() and recent.exists()


def test_keep_base_is_refused_where_it_cannot_work(model, tmp_path, monkeypatch):
    def refusal(*arguments):
        return model.run("push", *arguments, "--keep-base", codes=(64,)).stderr

    source = model.step(1)
    records = write_tree(tmp_path, {"records": b'{"key":"a","value":"b"}\n'}) / "records"
    assert "needs a directory or --file" in refusal(records)
    assert "leave out --keep-base" in refusal(source, "--repair")
    for directory in ("", source / "cache"):
        monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(directory))
        assert f"off or inside {source}" in refusal(source)
    model.push(source)
    assert not (source / "cache").exists()
    assert source in Path(model.push(source, "--keep-base", "--exclude", "/cache/")["kept_base"]["path"]).parents
    assert model.content() == release(1)
