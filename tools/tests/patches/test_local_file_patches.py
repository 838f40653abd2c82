"""Files that only DEST has do not turn patches off, and the result equals that of a pull that compares."""

import os
import random
import shutil

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying_once
from file_trees import read_entries, read_tree
from local_files import write_tree
from published_repository import PublishedRepository
from snapshots import write_entries
from streamdiff_tools import run, run_json

LOCAL = {"d0/app.log": b"log", "logs/deep/old.log": b"older", "zz.log": b""}


def release(number):
    files = {f"d{n % 3}/{n}": random.Random(n).randbytes(2000).hex().encode() for n in range(12)}
    files["d1/1"] += b"%d" % number
    return files | {f"only-{number}/file": b"%d" % number}


class Origin:
    """A versioned keyspace of a server, or a repository."""

    def __init__(self, work, writing, reading):
        self.work, self.writing, self.reading = work, writing, reading
        self.is_repository = "--repo" in reading

    def push(self, files, *flags):
        shutil.rmtree(self.work / "source", ignore_errors=True)
        return self.push_from(write_tree(self.work / "source", files), *flags)

    def push_from(self, source, *flags):
        return run_json("push", source, *self.writing, *flags)

    def deployment(self, dest, *flags):
        return deploying_once(dest, "--from" if self.is_repository else "--server", *self.reading[1:], *flags)

    def deploy(self, dest, *flags, patches):
        return self.take(*self.deployment(dest, *flags), patches=patches)

    def pull(self, dest, *flags, patches):
        return self.take("pull", dest, *self.reading, *flags, patches=patches)

    def take(self, *command, patches):
        result = run_json(*command)
        assert (result["patches"], result.get("patch_failure")) == (patches, None)
        return result

    def pull_like_a_comparison(self, dest, *flags, patches):
        """Also pulls into a copy, which has no record of earlier pulls, and expects the same result."""
        copy = self.work / "compared"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(dest, copy, symlinks=True)
        keeps = "--no-delete" in flags
        with pytest.MonkeyPatch.context() as environment:
            environment.setenv("STREAMDIFF_CACHE_DIR", "")
            own = [*flags, "--replace"] if keeps else flags
            if self.is_repository:
                expected = run_json("pull", copy, *self.reading, *own)
            else:
                expected = self.pull(copy, *own, "--delta=never", patches=0)
        result = self.pull(dest, *flags, patches=patches)
        assert read_entries(dest) == read_entries(copy)
        # Only a pull without a record reads the files that it keeps, and counts them in its root.
        totals = ["entries_kept"] if keeps else ["root", "entries_total"]
        for field in (*totals, "mode", "entries_changed", "entries_deleted"):
            assert result[field] == expected[field], field
        return result


@pytest.fixture(params=["server", "repository"])
def origin(request, tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_CACHE_DIR", str(tmp_path / "cache"))
    if request.param == "server":
        flags = ["--server", request.getfixturevalue("server").address]
        return Origin(tmp_path, [*flags, "--atomic"], flags)
    repo = PublishedRepository(tmp_path)
    return Origin(tmp_path, ["--repo", repo.url, *repo.writing], repo.reading)


@pytest.fixture
def dest(origin, tmp_path):
    origin.push(release(1))
    origin.pull(tmp_path / "dest", patches=0)
    return tmp_path / "dest"


@pytest.mark.main_rows("server-excluded", "server-kept", "repository-deleted")
@pytest.mark.parametrize(
    "flags", [["--delete"], ["--no-delete"], ["--delete", "--exclude", "*.log"]], ids=["deleted", "kept", "excluded"]
)
def test_local_files_keep_patches_on(origin, dest, flags):
    kept = {} if flags == ["--delete"] else LOCAL
    for number in (2, 3):
        write_tree(dest, LOCAL)
        origin.push(release(number))
        result = origin.pull_like_a_comparison(dest, *flags, patches=1)
        assert result.get("requests", 3) == 3, "a reader of a repository needs no index"
        assert read_tree(dest).items() >= (release(number) | kept).items()
    write_tree(dest, LOCAL)
    assert origin.pull_like_a_comparison(dest, *flags, patches=0).get("requests", 2) == 2
    assert kept or read_tree(dest) == release(3)


@pytest.mark.main_rows("server")
def test_local_files_may_be_in_the_way_or_have_new_content(origin, dest):
    write_tree(dest, {"only-2": b"a file in place of a directory", "new/below": b"the reverse", "spare": b"copy"})
    origin.push(release(2) | {"new": b"copy"})
    origin.pull_like_a_comparison(dest, "--delete", patches=1)
    assert read_tree(dest) == release(2) | {"new": b"copy"}


@pytest.mark.main_rows("server")
def test_the_guard_counts_local_files_before_the_first_write(origin, dest):
    write_tree(dest, {f"mine/{number}": b"%d" % number for number in range(100, 120)})
    before, changed = read_entries(dest), dest.stat().st_mtime_ns
    for files, deleted in ((release(1), 20), (release(2), 21)):
        origin.push(files)
        assert f"{deleted} of the 33 files" in run("pull", dest, "--delete", *origin.reading, codes=(5,)).stderr
        assert read_entries(dest) == before and dest.stat().st_mtime_ns == changed
    origin.pull_like_a_comparison(dest, "--delete", "--delete-anyway", patches=1)


@pytest.mark.main_rows("server")
def test_no_patch_writes_an_excluded_path(origin, dest):
    write_tree(dest, LOCAL)
    for number, more in ((2, {"d0/app.log": b"of the keyspace", "d1/new.log": b"new"}), (3, {})):
        origin.push(release(number) | more)
        # A server encodes no patch for so little. A repository's patch serves until it needs an excluded file.
        patches = int(origin.is_repository and number == 2)
        origin.pull_like_a_comparison(dest, "--delete", "--exclude", "*.log", patches=patches)
        assert read_tree(dest) == release(number) | LOCAL


@pytest.mark.main_rows("server-edited", "repository-damaged list")
@pytest.mark.parametrize("fault", ["edited", "removed", "damaged list", "cut list"])
def test_another_state_than_the_last_pull_left_is_patched_and_compared(origin, dest, tmp_path, fault):
    write_tree(dest, LOCAL | ({"d0/0": b"edited"} if fault == "edited" else {}))
    [paths] = (tmp_path / "cache").glob("*.paths")
    if fault == "removed":
        (dest / "d0/0").unlink()
    elif fault != "edited":
        paths.write_bytes(paths.read_bytes()[:-6] + (b"damage" if fault == "damaged list" else b""))
    origin.push(release(2))
    origin.pull_like_a_comparison(dest, "--delete", patches=1)
    write_tree(dest, LOCAL)
    origin.push(release(3))
    origin.pull(dest, patches=1)


@pytest.mark.main_rows("repository")
def test_a_file_that_was_pushed_from_dest_is_not_fetched(origin, dest):
    own = {"a-own": random.Random(1).randbytes(500_000)}
    origin.push_from(write_tree(dest, own))
    origin.push(release(2) | own)
    inode = (dest / "a-own").stat().st_ino
    # From the root of the last pull, a repository would have sent two.
    origin.pull(dest, patches=1)
    assert read_tree(dest) == release(2) | own and (dest / "a-own").stat().st_ino == inode


@pytest.mark.main_rows("server")
def test_an_input_in_dest_keeps_patches_on(origin, dest):
    write_tree(dest, {"conf/excludes": b"*.log\n"})
    origin.push(release(2))
    origin.pull(dest, "--exclude-from", dest / "conf/excludes", patches=1)
    assert read_tree(dest) == release(2) | {"conf/excludes": b"*.log\n"}


@pytest.mark.main_rows("server")
def test_an_archive_gets_the_times_of_its_directories_back(origin, tmp_path):
    source, dest, flags = write_tree(tmp_path / "source", release(1)), tmp_path / "dest", ["--archive"]
    os.utime(source / "d0", (1000, 1000))
    origin.push_from(source, *flags)
    origin.pull(dest, *flags, patches=0)
    write_tree(dest, LOCAL | {"d2/stray": b"stray"})
    origin.push_from(write_tree(source, release(2)), *flags)
    origin.pull(dest, *flags, "--delete", "--exclude", "app.log", patches=1)
    assert read_tree(dest) == read_tree(source) | {"d0/app.log": b"log"}
    assert (dest / "d0").stat().st_mtime_ns == (source / "d0").stat().st_mtime_ns


@pytest.mark.main_rows("server")
def test_a_deployment_with_data_of_its_application_takes_patches(origin, tmp_path):
    dest, current = tmp_path / "dest", tmp_path / "dest/current"
    flags = ["--shared", "var/uploads/", "--disposable", "*.pyc", "--exclude", "*.log"]
    origin.push(release(1))
    origin.deploy(dest, *flags, patches=0)
    for number in (2, 3):
        write_tree(current, LOCAL | {"var/uploads/photo": b"photo", "d1/cache/a.pyc": b"code", "stray": b"stray"})
        origin.push(release(number))
        assert origin.deploy(dest, *flags, patches=1).get("requests", 3) == 3
        assert read_tree(current.resolve()).items() >= (release(number) | LOCAL).items()
        assert (current / "var/uploads/photo").read_bytes() == b"photo"
        assert (current / "stray").exists() and not (current / "d1/cache/a.pyc").exists()
    tree = current.resolve()
    origin.push(release(3) | {"build.log": b"excluded"})
    origin.deploy(dest, *flags, patches=int(origin.is_repository))
    assert current.resolve() == tree and not (dest / "trees/.next").exists() and not (tree / "build.log").exists()


@pytest.mark.main_rows("repository")
def test_a_trusted_mass_deletion_is_deployed_beside_an_excluded_path(origin, tmp_path):
    command = origin.deployment(tmp_path / "dest", "--exclude", "*.log")
    origin.push(release(1) | {"build.log": b"excluded"})
    run(*command)
    rest = {"d1/1": release(2)["d1/1"]}
    origin.push(rest | {"build.log": b"excluded"}, "--delete-anyway")
    run(*command, timeout=60)
    assert read_tree((tmp_path / "dest/current").resolve()) == rest


@pytest.mark.main_rows("server")
def test_each_round_of_a_follower_takes_a_patch(origin, dest, tmp_path):
    write_tree(dest, LOCAL | {"stray": b"stray"})
    flags = ["--follow", "--json", "--no-delete", "--exclude", "*.log", *origin.reading]
    with BackgroundCommand(tmp_path, "pull", dest, *flags, *["--interval", "50ms"] * ("--repo" in flags)) as follow:
        follow.wait_until(follow.lines, "the first round")
        for number in (2, 3):
            version = origin.push(release(number))["version"]

            def rounds(version=version):
                return [line for line in follow.lines() if line["version"] == version]

            follow.wait_until(rounds, "the next round")
            assert rounds()[0]["patches"] == 1
    assert read_tree(dest) == release(1) | release(2) | release(3) | LOCAL | {"stray": b"stray"}


def test_excluded_lines_keep_patches_on(server, tmp_path):
    entries, own = {f"key/{number}": "value" for number in range(50)}, {"local/key": "own"}
    source, dest = tmp_path / "source.ndjson", write_entries(tmp_path / "dest.ndjson", entries | own)
    run("push", write_entries(source, entries), "--atomic", server=server)
    run("push", write_entries(source, entries | {"key/1": "changed"}), server=server)
    assert run_json("pull", dest, "--exclude", "/local/", server=server)["patches"] == 1
    assert dest.read_text().count("\n") == 51 and "changed" in dest.read_text() and "own" in dest.read_text()
