"""New machines share one patch from the empty root."""

import contextlib
import json
import random
import shutil
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from file_trees import read_tree
from local_files import write_tree
from mishaps import Link
from proxy_faults import Hold
from streamdiff_tools import Server, observe, run, run_json, wait_until
from tcp_proxy import Proxy


def text(seed=1, files=12):
    """6 MB that shrink to a third, with an empty file and a repeated one."""
    numbers = random.Random(seed)
    words = [numbers.randbytes(4).hex() for _ in range(3000)]
    tree = {f"d{index % 3}/f{index}": " ".join(numbers.choices(words, k=55_000)).encode() for index in range(files)}
    return tree | {"empty": b"", "copy": tree["d0/f0"]}


TEXT = text()


def publish(work, server, files=TEXT, name="app"):
    shutil.rmtree(work / "source", ignore_errors=True)
    run("publish", write_tree(work / "source", files), name, "--delete-anyway", server=server)


def pull(dest, name="app"):
    return ("deploy", name, dest, "--once")


def deploy(dest, server, *flags, files=TEXT):
    result = run_json("deploy", "app", dest, "--once", *flags, server=server)
    is_equal = read_tree(dest / "current") == files
    assert is_equal and "patch_fallback" not in result
    return result


def counter(server, name):
    return observe(server)["counters"][name]


def encode(work, server, name="app", ending="patches_encoded"):
    """Two machines ask one after the other, and neither waits."""
    before = counter(server, ending)
    for _ in range(2):
        assert counter(server, ending) == before
        assert run_json(*pull(work / "early", name), server=server)["patches"] == 0
        shutil.rmtree(work / "early")
    wait_until(lambda: counter(server, ending) > before, 90, "the encoding")


def patch_files(server):
    """The sizes of the server's open files without a name."""
    sizes = []
    for link in Path(f"/proc/{server.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if str(link.readlink()).endswith("(deleted)"):
                sizes.append(link.stat().st_size)
    return sorted(size for size in sizes if size > 1_000_000)


@contextlib.contextmanager
def slow_machine(work, dest, server):
    hold = Hold(100_000, replies=True)
    with Proxy(server.address, hold) as proxy:
        # The limit keeps the server's call open, whatever the size of the socket buffers.
        with BackgroundCommand(work, *pull(dest), "--rate-max=1Mbit", server=proxy) as command:
            command.wait_until(lambda: hold.is_holding, "the first bytes")
            yield


def test_the_second_machine_starts_one_encoding_for_all_later_ones(tmp_path, server):
    publish(tmp_path, server)
    alone = deploy(tmp_path / "m0", server, "--policy=fixed", "--codec=zstd", "--level=9")
    assert deploy(tmp_path / "m1", server)["patches"] == alone["patches"] == 0
    wait_until(lambda: counter(server, "patches_encoded"), 90, "the encoding")
    for name, flags in (("m2", []), ("m3", ["--exclude=*.log", "--disposable=cache"])):
        result = deploy(tmp_path / name, server, *flags)
        assert (result["patches"], result["mode"]) == (1, "full")
        assert result["bytes_received"] == pytest.approx(alone["bytes_received"], rel=0.05)
    part = {name: content for name, content in TEXT.items() if not name.startswith("d1/")}
    assert deploy(tmp_path / "m4", server, "--exclude=d1", files=part)["patches"] == 0
    assert [counter(server, name) for name in ("patches_encoded", "patch_hits", "patch_misses")] == [1, 2, 0]
    # Such a machine takes the next update as a patch too.
    publish(tmp_path, server, TEXT | {"new": b"file"})
    update = deploy(tmp_path / "m2", server, files=TEXT | {"new": b"file"})
    assert update["patches"] == 1 and update["bytes_received"] < 20_000


def test_an_idle_server_prepares_the_copy_of_a_first_version(tmp_path):
    with Server(tmp_path / "data", environment={"STREAMDIFF_PREPARE_COPIES": "on"}) as server:
        publish(tmp_path, server, {"weights": random.Random(1).randbytes(3_000_000)}, "noise")
        wait_until(lambda: counter(server, "patches_skipped"), 90, "the end of the attempt")
        publish(tmp_path, server)
        wait_until(lambda: "prepared the shared copy of keyspace app" in server.log_text(), 90, "the copy")
        assert deploy(tmp_path / "dest", server)["patches"] == 1
        assert counter(server, "patches_encoded") == 1 and "keyspace noise for" not in server.log_text()


def test_a_group_encodes_once_for_machines_that_ask_together(tmp_path, group):
    publish(tmp_path, group.leader())
    group.agreed()
    with contextlib.ExitStack() as stack:
        for number, member in enumerate(group.replicas):
            stack.enter_context(slow_machine(tmp_path, tmp_path / f"slow{number}", member))
        commands = [
            stack.enter_context(BackgroundCommand(tmp_path, *pull(tmp_path / f"m{number}"), "--json", server=member))
            for number, member in enumerate(group.replicas * 2)
        ]
        assert [each.process.wait(90) for each in commands] == [0] * 6
    assert [json.loads(each.stdout.read_text())["patches"] for each in commands] == [1] * 6
    assert all(read_tree(tmp_path / f"m{number}/current") == TEXT for number in range(6))
    assert sum(counter(member, "patches_encoded") for member in group.replicas) == 1


def test_a_broken_download_continues_even_after_a_restart_of_the_server(tmp_path):
    with Server(tmp_path / "data") as server:
        publish(tmp_path, server)
        encode(tmp_path, server)
        whole = Link(tmp_path, server.address).run(*pull(tmp_path / "m0")).carried
        cut = Link(tmp_path, server.address).cut(whole // 2, *pull(tmp_path / "m1"))
        assert cut.summary["patches"] == 1 and cut.carried < 1.3 * whole

        def has_saved():
            return any(path.stat().st_size > whole // 2 for path in tmp_path.glob("m2/.streamdiff-atomic/*.part"))

        Link(tmp_path, server.address).kill(whole * 3 // 4, *pull(tmp_path / "m2"), once=has_saved)
        assert not (tmp_path / "m2/current").exists()
    with Server(tmp_path / "data") as server:
        rest = Link(tmp_path, server.address).run(*pull(tmp_path / "m2"))
    assert rest.summary["patches"] == 1 and rest.carried < 0.6 * whole
    assert all(read_tree(tmp_path / name / "current") == TEXT for name in ("m1", "m2"))


@pytest.mark.parametrize("cause", ["noise", "patch-disk"])
def test_content_without_a_patch_is_no_fallback(tmp_path, cause):
    files = {"weights": random.Random(1).randbytes(3_000_000)} if cause == "noise" else TEXT
    with Server(tmp_path / "data", *(["--patch-disk=1MiB"] if cause == "patch-disk" else [])) as server:
        publish(tmp_path, server, files)
        encode(tmp_path, server, ending="patches_skipped")
        assert deploy(tmp_path / "dest", server, files=files)["patches"] == 0
        counters = observe(server)["counters"]
        assert (counters["patches_skipped"], counters["patch_misses"]) == (1, 0)


def test_a_small_disk_gets_the_files_without_the_patch(tmp_path, server, small_disk):
    publish(tmp_path, server)
    encode(tmp_path, server)
    assert deploy(small_disk(8) / "dest", server)["patches"] == 0
    assert deploy(small_disk(20) / "dest", server)["patches"] == 1


def test_withdrawing_a_secret_removes_its_first_copy(tmp_path, server):
    publish(tmp_path, server)
    encode(tmp_path, server)
    assert len(patch_files(server)) == 1
    publish(tmp_path, server, {"clean": b"no secret"})
    run("version", "untag", "app", "stable", "--yes", server=server)
    run("version", "keep", "app", 1, server=server)
    wait_until(lambda: not patch_files(server), 30, "the removal of the patch")


def test_first_copies_give_up_their_disk_space_for_an_update(tmp_path):
    with Server(tmp_path / "data", "--patch-disk=5MiB", "--patch-cache=1MiB") as server:
        publish(tmp_path, server, text(3), "big")
        run(*pull(tmp_path / "big", "big"), server=server)
        publish(tmp_path, server)
        encode(tmp_path, server)
        (first_copy,) = patch_files(server)
        publish(tmp_path, server, text(3) | {f"new{name}": each for name, each in text(4, 36).items()}, "big")
        assert run_json(*pull(tmp_path / "big", "big"), "--delta=always", server=server)["patches"] == 1
        (update,) = patch_files(server)
        assert update + first_copy > 5 << 20
        skipped = counter(server, "patches_skipped")
        assert deploy(tmp_path / "dest", server)["patches"] == 0
        wait_until(lambda: counter(server, "patches_skipped") > skipped, 90, "the end of the encoding")
        assert patch_files(server) == [update]


def test_a_release_in_a_repository_is_smaller_than_a_push(tmp_path):
    numbers = random.Random(1)
    lines = [json.dumps({"shape": numbers.randbytes(5).hex(), "type": "structure"}) for _ in range(3000)]
    source = write_tree(tmp_path / "source", {"api.json": "\n".join(numbers.choices(lines, k=60_000)).encode()})
    run("repo", "keygen", tmp_path / "key")
    run("publish", source, "app", "--repo", tmp_path / "release", "--sign-key", tmp_path / "key")
    run("repo", "init", tmp_path / "copy")
    run("push", source, "--repo", tmp_path / "copy")
    release, copy = (sum(map(len, read_tree(tmp_path / name).values())) for name in ("release", "copy"))
    assert release < 0.95 * copy
