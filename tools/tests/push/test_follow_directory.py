"""`push --follow` of a directory, and local edits under `pull --follow`."""

import contextlib
import os
import pathlib
import random
import shutil
import signal
import subprocess

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying
from file_trees import read_entries
from local_files import write_tree
from shared_server import own_keyspace, own_status
from streamdiff_tools import Server, freeze, run, run_json, wait_until

FILES = {f"{folder}/{number}": f"{folder} {number}".encode() for folder in "abcd" for number in range(10)}
UNPRIVILEGED = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []

server = own_keyspace


@pytest.fixture
def source(tmp_path):
    return write_tree(tmp_path / "source", FILES)


def content(root):
    """The modes and bytes below a directory; `None` if it changes meanwhile."""
    try:
        return read_entries(root)
    except OSError:
        return None


@contextlib.contextmanager
def following(work, server, *arguments, prefix=()):
    with BackgroundCommand(work, *arguments, "--follow", "--json", server=server, prefix=prefix) as command:
        command.wait_until(command.lines, "the first round")
        yield command


def await_equal(command, server, source, *flags):
    def is_equal():
        return run("verify", source, *flags, server=server, codes=None).returncode == 0

    command.wait_until(is_equal, "equality", pause=0.2)


def await_message(command, text):
    command.wait_until(lambda: text in command.stderr.read_text(), text)


def await_file(command, server, path, text):
    command.wait_until(lambda: run("get", path, server=server, codes=None).stdout == text, path, pause=0.2)


@contextlib.contextmanager
def stopped(command):
    freeze(command.process.pid)
    yield
    command.process.send_signal(signal.SIGCONT)


def edit(root, numbers, step):
    paths = sorted(root.rglob("*"))
    file = numbers.choice([path for path in paths if path.is_file()])
    folders = [path for path in paths if path.is_dir()]
    new = numbers.choice([root, *folders]) / f"new-{step}"
    match numbers.randrange(7):
        case 0:
            file.write_bytes(numbers.randbytes(numbers.randrange(40_000)))
        case 1:
            new.write_bytes(numbers.randbytes(100))
            new.rename(file)
        case 2:
            file.rename(new)
        case 3:
            file.unlink()
        case 4:
            write_tree(new, {"deep/er/file": numbers.randbytes(50)})
        case 5:
            numbers.choice(folders).rename(root / new.name)
        case _:
            file.chmod(numbers.choice([0o600, 0o755]))


@pytest.mark.main_rows("atomic")
@pytest.mark.parametrize("flags", [[], ["--atomic"], ["--archive"]], ids=["plain", "atomic", "archive"])
def test_seeded_edits_with_an_overflow(tmp_path, server, source, flags):
    numbers = random.Random(len(str(flags)))
    capacity = int(pathlib.Path("/proc/sys/fs/inotify/max_queued_events").read_text())
    if capacity > 1 << 20:
        pytest.skip("the inotify queue is too large to fill")
    copy = tmp_path / "copy"
    with (
        following(tmp_path, server, "push", source, *flags) as push,
        following(tmp_path, server, "pull", copy) as pull,
    ):
        for step in range(60):
            edit(source, numbers, step)
            if step % 20 == 19:
                await_equal(push, server, source)
        assert "scanning all of it" not in push.stderr.read_text()
        with stopped(push):
            # The kernel merges equal events that follow each other.
            pair = [path for path in source.rglob("*") if path.is_file()][:2]
            for number in range(capacity + 1):
                os.utime(pair[number % 2])
            for step in range(60, 80):
                edit(source, numbers, step)
        await_message(push, "scanning all of it")
        await_equal(push, server, source)
        # The directories that came during the overflow are watched.
        for folder in [path for path in source.rglob("*") if path.is_dir()]:
            (folder / "last").write_text(folder.name)
        await_equal(push, server, source)
        pull.wait_until(lambda: content(copy) == content(source), "an equal copy")
        if flags == ["--atomic"]:
            push.wait_until(lambda: push.lines()[-1]["root"] == own_status(server)["root"], "the last result")
            versions = [line["version"] for line in push.lines() if line["new_version"]]
            assert versions == list(range(1, len(versions) + 1))


@pytest.mark.quick
def test_a_round_reads_only_what_changed(tmp_path, server, source):
    size = 4 << 20
    (source / "a/large").write_bytes(random.Random(1).randbytes(size))
    copy = tmp_path / "copy"

    def bytes_read(command):
        return int(pathlib.Path(f"/proc/{command.process.pid}/io").read_text().split()[1])

    with (
        following(tmp_path, server, "push", source, "--checksum", "--exclude", "*.log") as push,
        following(tmp_path, server, "pull", copy, "--checksum") as pull,
    ):
        (source / "a/x.log").write_text("excluded")
        for text in ["first", "second", "third"]:
            if text == "second":
                before = bytes_read(push), bytes_read(pull)
            (source / "a/0").write_text(text)
            pull.wait_until(lambda text=text: (copy / "a/0").read_text() == text, text)
        assert min(before) > size
        assert bytes_read(push) - before[0] < size / 4 and bytes_read(pull) - before[1] < size / 4
        assert not (copy / "a/x.log").exists()
        push.process.terminate()
        assert push.process.wait(90) == -signal.SIGTERM


def test_a_vanished_or_replaced_source_deletes_nothing(tmp_path, server, source):
    with following(tmp_path, server, "push", source) as push:
        source.rename(tmp_path / "away")
        await_message(push, "nothing is deleted, and the push tries again")
        # Too little is missing for the deletion guard to refuse.
        write_tree(source, {name: text for name, text in FILES.items() if name != "a/0"} | {"new": b"new"})
        await_file(push, server, "new", "new")
        assert "is another directory now" in push.stderr.read_text()
        assert run("get", "a/0", server=server).stdout == "a 0"
        warnings = push.stderr.read_text().count("such as a/0")
        (source / "b/0").write_text("edited")
        push.wait_until(lambda: push.stderr.read_text().count("such as a/0") > warnings, "another warning")
        # Deletions resume once the keyspace has been equal to the new directory.
        (source / "a/0").write_text("back")
        await_file(push, server, "a/0", "back")
        await_equal(push, server, source)
        (source / "new").unlink()
        await_equal(push, server, source)


@pytest.mark.main_rows("versioned")
@pytest.mark.parametrize("flags", [["--atomic"], []], ids=["atomic", "versioned"])
def test_a_replaced_source_publishes_only_whole_trees(tmp_path, server, source, flags):
    run("push", source, "--atomic", server=server)
    with following(tmp_path, server, "push", source, *flags) as push:
        with stopped(push):
            source.rename(tmp_path / "away")
            (write_tree(source, FILES) / "a").rename(source / "renamed")
        await_message(push, "nothing was published: start the push again")
        assert own_status(server)["root"] == push.lines()[0]["root"]
        shutil.copytree(source / "renamed", source / "a")
        await_equal(push, server, source)
        (source / "a/0").unlink()
        await_equal(push, server, source)


@pytest.mark.parametrize("verb", ["push", "pull"])
def test_changed_patterns_end_a_follower(tmp_path, server, source, verb):
    patterns = tmp_path / "patterns"
    patterns.write_text("*.log\n")
    run("push", source, server=server)
    with following(tmp_path, server, verb, source, "--exclude-from", patterns) as command:
        patterns.write_text("*.log\n.env\n")
        (source / ".env").write_text("secret")
        assert command.process.wait(90) == 5
    assert "start the command again" in command.stderr.read_text()
    assert (source / ".env").exists() and own_status(server)["root"] == command.lines()[0]["root"]


def test_a_pull_warns_of_edits_that_it_undoes_with_a_change(tmp_path, server, source):
    copy = shutil.copytree(source, tmp_path / "copy")
    run("push", source, server=server)
    with following(tmp_path, server, "pull", copy, "--delete") as pull:
        with stopped(pull):
            (copy / "local").write_text("local")
            run("push", write_tree(source, {"new": b"new"}), server=server)
        await_message(pull, "undid local changes")
        assert "--exclude" in pull.stderr.read_text() and not (copy / "local").exists()
        for text in ["first", "second"]:
            root = run_json("push", write_tree(source, {"new": text.encode()}), server=server)["root"]
            pull.wait_until(lambda root=root: pull.lines()[-1]["root"] == root, text)
    assert pull.stderr.read_text().count("undid") == 1


def test_a_switched_link_is_followed(tmp_path, server, source):
    link, release = tmp_path / "current", write_tree(tmp_path / "release", dict(list(FILES.items())[1:]))
    link.symlink_to(source)
    with following(tmp_path, server, "push", link) as push:
        (tmp_path / "next").symlink_to(release)
        (tmp_path / "next").rename(link)
        await_equal(push, server, release)
        (release / "b/0").write_text("edited")
        await_equal(push, server, release)


@pytest.mark.parametrize("place", [".", "disk"])
def test_an_unmounted_source_deletes_nothing(tmp_path, server, source, place):
    point = source / place
    point.mkdir(exist_ok=True)
    if subprocess.run(["mount", "-t", "tmpfs", "streamdiff-test", point]).returncode:
        pytest.skip("needs the right to mount a tmpfs")
    try:
        (point / "mounted").write_text("mounted")
        with following(tmp_path, server, "push", source, "--delete-anyway") as push:
            push.wait_until(lambda: subprocess.run(["umount", point]).returncode == 0, "the unmount")
            await_message(push, "is no longer mounted")
            if place == "disk":
                (source / "a/0").write_text("edited")
                await_file(push, server, "a/0", "edited")
            assert run("get", os.path.normpath(f"{place}/mounted"), server=server).stdout == "mounted"
            subprocess.run(["mount", "-t", "tmpfs", "streamdiff-test", point], check=True)
            (point / "mounted").write_text("again")
            await_equal(push, server, source)
    finally:
        subprocess.run(["umount", "--lazy", point])


def test_mass_deletions_stop_the_push(tmp_path, server, source):
    with following(tmp_path, server, "push", source) as push:
        with stopped(push):
            for folder in "abc":
                shutil.rmtree(source / folder)
        await_message(push, f"waiting up to 1m for {source}")
    assert own_status(server)["root"] == push.lines()[0]["root"]
    with following(tmp_path, server, "push", write_tree(source, FILES), "--stop-on-mass-deletion") as push:
        for folder in "ab":
            (source / folder).rename(tmp_path / folder)
            await_equal(push, server, source)
        (source / "c/0").unlink()
        assert push.process.wait(90) == 5
    assert "lost 21 of 40" in push.stderr.read_text()


@pytest.mark.main_rows("excluding")
@pytest.mark.parametrize("flags", [[], ["--exclude", "*.log"]], ids=["all", "excluding"])
def test_a_revert_lasts_until_the_source_changes(tmp_path, server, source, flags):
    with following(tmp_path, server, "push", source, "--atomic", *flags) as push:
        (tmp_path / "next").write_text("bad")
        (tmp_path / "next").rename(source / "a/0")
        push.wait_until(lambda: len(push.lines()) == 2, "v2")
        run("version", "revert", "v1", server=server)
        # This starts a round in which nothing has changed, as the timer does.
        os.utime(source / "a/1")
        await_message(push, "was changed elsewhere")
        assert run("get", "a/0", server=server).stdout == "a 0"
        (tmp_path / "next").write_text("edited")
        (tmp_path / "next").rename(source / "a/1")
        await_message(push, "v4 replaces v3")
        await_equal(push, server, source)
        push.wait_until(lambda: len(push.lines()) > 2, "the result")
    assert [line["version"] for line in push.lines()] == [1, 2, 4]


def test_local_edits_give_no_result_and_do_not_end_a_pull(tmp_path, server, source):
    copy, outside = tmp_path / "copy", tmp_path / "outside"
    old = random.Random(1).randbytes(500_000)
    run("push", write_tree(source, {"large": old}), server=server)
    with following(tmp_path, server, "pull", copy, "--delete") as pull:
        (copy / "a/0").unlink()
        await_message(pull, "undid local changes of 1 file")
        # The deletion guard refuses to remove so many.
        write_tree(tmp_path / "build", {str(number): b"%d" % number for number in range(100)}).rename(copy / "build")
        await_message(pull, "local changes stay")
        assert len(os.listdir((copy / "build").rename(tmp_path / "build"))) == 100
        assert len(pull.lines()) == 1
        # No event tells of this write, which spoils the base of the next one.
        os.link(copy / "large", outside)
        outside.write_bytes(bytes(len(old)))
        run("push", write_tree(source, {"large": old + b"more"}), server=server)
        pull.wait_until(lambda: content(copy) == content(source), "an equal copy")


def test_polls_at_the_watch_limit(tmp_path, server, source):
    # A user namespace has inotify limits of its own.
    prefix = ["unshare", "-Ur", "sh", "-c", 'echo 2 > /proc/sys/user/max_inotify_watches && exec "$@"', "sh"]
    if subprocess.run([*prefix, "true"]).returncode:
        pytest.skip("needs user namespaces")
    with following(tmp_path, server, "push", source, prefix=prefix) as push:
        (source / "d/0").write_text("edited")
        await_file(push, server, "d/0", "edited")
    assert push.stderr.read_text().count("fs.inotify.max_user_watches") == 1


def test_an_atomic_push_waits_for_an_unreadable_file_and_a_lost_server(tmp_path, source):
    with (
        Server(tmp_path / "data") as server,
        following(tmp_path, server, "push", source, "--atomic", prefix=UNPRIVILEGED) as push,
    ):
        with stopped(push):
            (source / "a/0").chmod(0)
            (source / "a/1").write_text("edited")
        await_message(push, "nothing was published")
        assert own_status(server)["root"] == push.lines()[0]["root"]
        server.kill()
        (source / "a/0").chmod(0o644)
        server.start()
        await_equal(push, server, source)


@pytest.mark.exhaustive
def test_atomic_followers_outlast_a_leader(tmp_path, group, source):
    with BackgroundCommand(tmp_path, *deploying(tmp_path / "copy", "--json"), server=group) as pull:
        await_message(pull, "no keyspace")
        with following(tmp_path, group, "push", source, "--atomic"):
            pull.wait_until(pull.lines, "the first round")
            group.leader().kill()
            (source / "a/0").write_text("edited")
            pull.wait_until(lambda: content(tmp_path / "copy/current") == content(source), "the next version")


def test_one_file_and_refusals(tmp_path, server, source):
    assert "--file" in run("push", source / "a/0", "--follow", server=server, codes=(5,)).stderr
    run("push", tmp_path / "missing", "--follow", server=server, codes=(1,))
    run("push", "-", "--follow", codes=(64,))
    assert "--follow cannot be used with --dry-run" in run("push", source, "--follow", "--dry-run", codes=(64,)).stderr
    assert "--wait-for-keyspace" in run("pull", tmp_path / "copy", "--follow", server=server, codes=(1,)).stderr
    assert "needs --follow" in run("pull", source, "--wait-for-keyspace", codes=(64,)).stderr
    with following(tmp_path, server, "push", source / "a/0", "--file") as push:
        (source / "a/1").rename(source / "a/0")
        await_file(push, server, "0", "a 1")


def test_pull_undoes_local_edits(tmp_path, server, source):
    copy = tmp_path / "copy"
    flags = ["--follow", "--delete", "--json", "--wait-for-keyspace", "--exclude", "*.log"]
    with BackgroundCommand(tmp_path, "pull", copy, *flags, server=server) as pull:
        await_message(pull, "waiting for the first push")
        assert not copy.exists()
        run("push", source, server=server)
        pull.wait_until(pull.lines, "the first round")
        for change in [
            lambda: (copy / "a/0").write_text("edited"),
            lambda: (copy / "a/0").write_text("edited"),
            lambda: (copy / "a/1").unlink(),
            lambda: (copy / "a/2").chmod(0o600),
            lambda: (copy / "b").rename(copy / "a/moved"),
            lambda: (copy / "b/0").write_text("in a directory that the pull has made again"),
            lambda: (copy / "empty").mkdir(),
        ]:
            change()
            pull.wait_until(lambda: content(copy) == content(source), "the repair")
        # A directory stays while it holds something excluded.
        (copy / "d/local.log").write_text("local")
        shutil.rmtree(source / "d")
        run_json("push", source, server=server)
        pull.wait_until(lambda: os.listdir(copy / "d") == ["local.log"], "the deletions")
        (copy / "d/local.log").unlink()
        (source / "last").write_text("last")
        root = run_json("push", source, server=server)["root"]
        wait_until(lambda: pull.lines()[-1]["root"] == root, 90, "the last round")
        assert content(copy) == content(source)
