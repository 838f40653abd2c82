"""`deploy`: programs that read through DEST/current get one complete version."""

import os
import random
import shutil
import signal
import stat
import subprocess
import threading
from types import SimpleNamespace

import pytest

from background_command import BackgroundCommand, held_command
from deploy_commands import deploying, deploying_once
from file_trees import read_tree
from local_files import run_unprivileged, write_tree
from shared_server import own_keyspace, own_status
from streamdiff_tools import BINARY, run, run_json

server = own_keyspace


def release(number, files=12, size=64):
    """Every file names its release."""
    return {f"d{index % 3}/f{index}": f"{number:04}".encode() * size for index in range(files)}


def trees(dest):
    return sorted(os.listdir(dest / "trees"))


@pytest.fixture
def site(server, tmp_path):
    source, dest = tmp_path / "source", tmp_path / "app"

    def push(files, *flags):
        return run_json("push", write_tree(source, files), *flags, server=server)

    def pull(*flags, code=0, at=None):
        return run_json(*deploying_once(dest, *flags, at=at), server=server, codes=(code,))

    return SimpleNamespace(source=source, dest=dest, current=dest / "current", push=push, pull=pull)


@pytest.mark.quick
def test_each_version_gets_a_tree_and_old_trees_stay_unchanged(site):
    site.push(release(1) | {"same": b"kept"}, "--atomic")
    first = site.pull()
    one = site.current.resolve()
    assert (first["version"], first["switched"], first["tree"]) == (1, True, str(one))
    assert not os.readlink(site.current).startswith("/")
    (site.source / "d0/f0").chmod(0o755)
    (site.source / "d1/f1").rename(site.source / "moved")
    site.push({"d2/f2": b"two"})
    assert site.pull()["version"] == 2
    assert read_tree(site.current) == read_tree(site.source)
    assert (site.current / "d0/f0").stat().st_mode & 0o777 == 0o755
    assert read_tree(one) == release(1) | {"same": b"kept"}
    assert (one / "d0/f0").stat().st_mode & 0o111 == 0
    assert (one / "same").stat().st_ino == (site.current / "same").stat().st_ino

    before = trees(site.dest)
    assert site.pull()["switched"] is False
    assert trees(site.dest) == before and len(before) == 2
    assert site.pull("--keep", "1", at="v1")["version"] == 1
    assert read_tree(site.current) == release(1) | {"same": b"kept"}
    assert trees(site.dest) == [site.current.resolve().name]


def test_unchanged_files_are_not_opened_again(site, server, tmp_path):
    site.push({f"stable{index}": random.Random(index).randbytes(20_000) for index in range(5)} | release(0))
    site.pull()
    for number in range(1, 4):
        site.push(release(number))
        calls = tmp_path / "calls"
        command = [BINARY, *deploying_once(site.dest), "--server", server.address]
        for _ in ("changed", "unchanged"):
            subprocess.run(["strace", "-f", "--seccomp-bpf", "-o", calls, "-e", "trace=openat", *command], check=True)
            assert '"d0"' in calls.read_text() and '"stable' not in calls.read_text()
        assert read_tree(site.current) == read_tree(site.source)


def test_an_edited_tree_is_replaced_even_if_the_edit_hides_its_time(site):
    site.push(release(1))
    site.pull()
    edited = site.current / "d0/f0"
    times = edited.stat()
    edited.write_bytes(b"9" * times.st_size)
    os.utime(edited, ns=(times.st_atime_ns, times.st_mtime_ns))
    site.push({"new": b"file"})
    site.pull()
    assert read_tree(site.current) == read_tree(site.source)
    (site.current / "new").unlink()
    assert site.pull()["switched"] is True
    assert read_tree(site.current) == read_tree(site.source)


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [["--atomic"], []])
def test_a_reader_never_sees_two_versions(site, server, tmp_path, flags):
    seen, mixed, done = set(), [], threading.Event()

    def read():
        while not done.wait(0.01):
            try:
                files = read_tree(site.current.resolve(strict=True))
            except FileNotFoundError:
                continue
            numbers = {int(value[:4]) for value in files.values()}
            seen.update(numbers)
            if len(numbers) != 1 or len(files) != 40:
                mixed.append(numbers)

    site.push(release(0, 40, 8000), *flags)
    reader = threading.Thread(target=read)
    command = deploying(site.dest, "--keep", 100)
    with BackgroundCommand(tmp_path, *command, server=server) as follower:
        reader.start()
        try:
            for number in range(1, 7):
                site.push(release(number, 40, 8000))
                if number % 2 == 0:
                    follower.wait_until(lambda number=number: number in seen, f"release {number}")
        finally:
            done.set()
            reader.join()
    assert len(seen) >= 3 and not mixed


def test_a_killed_pull_leaves_current_and_is_continued(site, server, tmp_path):
    site.push(release(1))
    site.pull()
    site.push({"large": random.Random(1).randbytes(500_000)})
    command = deploying_once(site.dest)
    with held_command(tmp_path, *command, server=server, after=200_000, replies=True) as (pull, _):
        pull.wait_until((site.dest / "trees/.next").exists, "the next tree")
        second = run(*command, "--wait=0s", server=server, codes=(5,))
    assert "another pull" in second.stderr
    assert read_tree(site.current) == release(1)
    site.pull()
    assert read_tree(site.current) == read_tree(site.source)
    assert len(trees(site.dest)) == 2


def test_an_unfinished_push_is_never_deployed(site, server, tmp_path):
    site.push(release(1))
    site.pull()
    before = own_status(server)["root"]
    write_tree(site.source, {f"large{index}": random.Random(index).randbytes(50_000) for index in range(12)})
    with held_command(tmp_path, "push", site.source, server=server, after=400_000) as (push, _):
        push.wait_until(lambda: own_status(server)["root"] != before, "the push's first change")
        push.process.send_signal(signal.SIGINT)
        assert push.process.wait(60) != 0
    refused = site.pull(code=5)
    assert (refused["unfinished_push"], refused["switched"]) == (True, False)
    with BackgroundCommand(tmp_path, *deploying(site.dest), server=server) as follower:
        follower.wait_until(lambda: "stays as it is" in follower.stderr.read_text(), "the refusal")
        assert read_tree(site.current) == release(1)
        site.push({})
        follower.wait_until((site.current / "large0").exists, "the switch")
    assert read_tree(site.current) == read_tree(site.source)


def test_a_failed_command_is_reported_and_leads_back_to_the_tree_in_use(site, tmp_path):
    log = tmp_path / "log"
    command = f'echo "$STREAMDIFF_VERSION $STREAMDIFF_ROOT $STREAMDIFF_TREE" >> {log}; test ! -e "$STREAMDIFF_TREE/bad"'
    flags = ["--exec", command, "--keep", "1"]
    root = site.push(release(1), "--atomic")["root"]
    site.pull(*flags)
    site.pull(*flags)
    in_use = site.current.resolve()
    assert log.read_text() == f"1 {root} {in_use}\n"

    for number in (2, 3):
        site.push(release(number) | {"bad": b""})
        result = site.pull(*flags, code=1)
        assert (result["exec_failure"], result["rolled_back"]) == ("exit code 1", True)
        assert read_tree(site.current) == release(1)
    (site.source / "bad").unlink()
    root = site.push(release(4))["root"]
    site.pull(*flags)
    lines = log.read_text().splitlines()
    assert [line.split()[0] for line in lines] == ["1", "2", "1", "3", "1", "4"]
    assert lines[-1] == f"4 {root} {site.current.resolve()}" and not in_use.exists()


def test_a_follower_without_a_good_tree_stays_and_repeats_its_command(site, server, tmp_path):
    log, broken = tmp_path / "log", tmp_path / "broken"
    broken.touch()
    root = site.push(release(1), "--atomic")["root"]
    command = f'test ! -e {broken} && echo "$STREAMDIFF_VERSION $STREAMDIFF_ROOT $STREAMDIFF_TREE" >> {log}'
    with BackgroundCommand(tmp_path, *deploying(site.dest, "--exec", command), server=server) as follower:
        follower.wait_until(lambda: "exit code 1" in follower.stderr.read_text(), "the failure")
        assert read_tree(site.current) == release(1)
        broken.unlink()
        follower.wait_until(lambda: log.exists() and log.read_text(), "the retry")
    assert log.read_text() == f"1 {root} {site.current.resolve()}\n"


def test_the_deletion_guard_protects_the_current_tree(site, server):
    site.push(release(1))
    site.pull()
    for name in list(release(1))[1:]:
        (site.source / name).unlink()
    site.push({"d0/f0": b"last"}, "--delete-anyway")
    assert "--delete-anyway" in run(*deploying_once(site.dest), server=server, codes=(5,)).stderr
    assert site.pull("--dry-run", code=5)["entries_deleted"] == 11
    assert read_tree(site.current) == release(1) and len(trees(site.dest)) == 1
    site.pull("--delete-anyway")
    assert read_tree(site.current) == {"d0/f0": b"last"}


def test_an_interrupted_pull_does_not_weaken_the_deletion_guard(site, server):
    site.push(release(1))
    site.pull()
    shutil.rmtree(site.source)
    site.push({"other": b"content"}, "--delete-anyway")
    # A pull with --delete-anyway leaves this if it is killed before its switch.
    write_tree(site.dest / "trees/.next", {"other": b"content"})
    assert "--delete-anyway" in run(*deploying_once(site.dest), server=server, codes=(5,)).stderr
    assert read_tree(site.current) == release(1)


def test_a_tree_that_was_never_current_does_not_displace_the_previous_one(site):
    site.push(release(1))
    site.pull()
    previous = site.current.resolve()
    write_tree(site.dest / "trees/000002-0123456789ab", release(2))
    site.push(release(3))
    site.pull()
    site.pull()
    assert trees(site.dest) == [previous.name, site.current.resolve().name]
    assert read_tree(previous) == release(1)


def test_a_pull_without_the_command_does_not_count_as_its_success(site, tmp_path):
    flags = ["--keep", "1", "--exec", f'echo "$STREAMDIFF_TREE" >> {tmp_path / "log"}']
    site.push(release(1))
    in_use = site.pull(*flags)["tree"]
    site.push(release(2))
    site.pull("--keep", "1")
    assert os.path.isdir(in_use)
    site.pull(*flags)
    assert (tmp_path / "log").read_text().split() == [in_use, str(site.current.resolve())]


def test_the_first_switch_warns_of_the_files_of_an_ordinary_pull(site, server, tmp_path):
    site.push(release(1))
    run("pull", site.dest, server=server)
    pulls = [run(*deploying_once(dest), server=server) for dest in (site.dest, site.dest, tmp_path / "new")]
    assert ["has other files" in pull.stderr for pull in pulls] == [True, False, False]
    assert (site.dest / "d0/f0").exists()


def test_no_pull_writes_into_a_deployed_tree(site, server):
    site.push(release(1))
    site.pull()
    site.push(release(2))
    for dest in (site.current, f"{site.current}/", site.current.resolve(), site.current / "new/deeper"):
        for command in (["pull", dest], deploying_once(dest)):
            assert "must not change" in run(*command, server=server, codes=(5,)).stderr
    assert not (site.current / "new").exists()
    assert run_json("pull", site.current, "--delete", "--dry-run", server=server)["entries_changed"] == 12
    assert read_tree(site.current) == release(1)


def test_an_excluded_directory_that_cannot_be_linked_stops_the_switch(site, server):
    pull = deploying_once(site.dest, "--keep", "1", "--exclude", "uploads")
    site.push(release(1))
    run(*pull, server=server)
    uploads = write_tree(site.current / "uploads", {"photo": b"only copy"})
    uploads.chmod(0)
    site.push(release(2))
    refused = run_unprivileged(*pull, server=server, code=5)
    uploads.chmod(0o700)
    assert "uploads" in refused.stderr
    run(*pull, server=server)
    assert read_tree(site.current) == release(2) | {"uploads/photo": b"only copy"}


def test_archives_and_read_only_directories(site, server):
    write_tree(site.source, release(1))
    (site.source / "link").symlink_to("d0/f0")
    os.link(site.source / "d0/f3", site.source / "twin")
    (site.source / "d1").chmod(0o555)
    for number in range(3):
        site.push({"counter": str(number).encode()}, "--archive")
        run_unprivileged(*deploying_once(site.dest, "--keep", "1"), server=server)
        assert len(trees(site.dest)) == 1
        assert stat.S_IMODE((site.current / "d1").stat().st_mode) == 0o555
        assert (site.current / "twin").samefile(site.current / "d0/f3")
        run("verify", site.current, server=server)
    (site.source / "d1").chmod(0o755)
    (site.current / "d1").chmod(0o755)


def test_excluded_files_move_to_the_next_tree(site):
    site.push(release(1))
    site.pull("--exclude", "*.env")
    (site.current / "local.env").write_bytes(b"secret")
    assert site.pull("--exclude", "*.env")["switched"] is False
    site.push(release(2))
    site.pull("--exclude", "*.env")
    assert read_tree(site.current) == release(2) | {"local.env": b"secret"}


def test_the_only_copy_of_an_excluded_file_outlives_its_tree(site, server):
    deploy = deploying_once(site.dest, "--exclude", "/uploads/")
    site.push(release(1))
    run(*deploy, server=server)
    old = site.current.resolve()
    site.push(release(2))
    run(*deploy, server=server)
    write_tree(old, {"uploads/late": b"from a request that began before the switch"})
    assert "uploads/late" in run(*deploy, "--keep", "1", server=server).stderr
    assert not old.exists()
    assert read_tree(site.dest / "set-aside" / old.name) == {
        "uploads/late": b"from a request that began before the switch"
    }


def test_removing_an_old_tree_does_not_enter_a_mount(site, tmp_path):
    site.push(release(1))
    site.pull()
    uploads, point = write_tree(tmp_path / "uploads", {"photo": b"only copy"}), site.current.resolve() / "d0"
    if subprocess.run(["mount", "--bind", uploads, point], capture_output=True).returncode:
        pytest.skip("needs the right to mount")
    try:
        site.push(release(2))
        assert "'leave /d0/photo'" in site.pull("--keep", "1", code=5)["refused"]
        lines = {".streamdiffholds": b"delete /d0/photo"}
        site.push(lines)
        site.pull("--keep", "1")
        assert read_tree(site.current) == release(2) | lines
        assert read_tree(uploads) == {"photo": b"only copy"}
        # The mount is set aside, and keeps no later tree.
        site.push(release(3))
        site.pull("--keep", "1")
        assert len(trees(site.dest)) == 1 and list(site.dest.glob("set-aside/unversioned/*/d0/photo"))
    finally:
        (photo,) = site.dest.glob("**/d0/photo")
        subprocess.run(["umount", "--lazy", photo.parent], check=True)


def test_destinations_and_flags_that_do_not_fit_are_refused(site, server, tmp_path):
    def refusal(*command, code=5):
        return run(*command, server=server, codes=(code,)).stderr

    assert "no keyspace" in refusal(*deploying_once(site.dest), code=1)
    run("put", "key", "value", "--keyspace", "plain", server=server)
    assert "plain holds keys, not a directory" in refusal(*deploying_once(site.dest, name="plain"))
    site.push(release(1))
    assert "--no-delete" in refusal(*deploying_once(site.dest, "--no-delete"), code=64)
    assert not site.dest.exists()
    taken = write_tree(tmp_path / "taken", {"current/mine": b"data"})
    assert "move it away" in refusal(*deploying_once(taken))
    assert read_tree(taken) == {"current/mine": b"data"}
    site.pull()
    assert "holds a deployment: use `deploy`" in refusal("pull", site.dest)
    assert read_tree(site.current) == release(1)
