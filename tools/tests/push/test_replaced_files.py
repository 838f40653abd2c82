"""How the deletion guard counts files that give way to a successor, an edited copy, or a link out of the tree."""

import json
import random
import shutil

import pytest

from atomic_pushes import abandon_push, stalled_push, tree
from background_command import BackgroundCommand
from deploy_commands import deploying, deploying_once
from file_trees import read_tree
from local_files import write_tree
from mirrors import FollowingMirror, mirror_command
from mishaps import weights
from streamdiff_tools import Server, run, run_json, wait_until

SIZE = 200_000
STOP = "--stop-on-mass-deletion"
ONLY_ATOMIC = "only in an atomic push that retains the previous version"


def noise(name, size=SIZE):
    return random.Random(name).randbytes(size)


def checkpoint(step, size=SIZE):
    folder = f"checkpoint-{step}"
    return {f"{folder}/model.safetensors": noise(step, size), f"{folder}/state.json": b"step %d" % step}


def site(build, size=SIZE):
    """Each build appends to the bundle, and renames it by a word, so that only its content relates it to the last."""
    name = f"app.{['first', 'second', 'third'][build]}.js"
    return {"index.html": name.encode(), name: noise("bundle", size) + b"one more line" * build}


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with Server(tmp_path_factory.mktemp("server") / "data") as running:
        yield running


class Place:
    """A keyspace of its own, or a repository, and the directories of one test."""

    def __init__(self, work, *flags):
        self.work = work
        self.flags = flags
        self.source = work / "source"

    def run(self, *arguments, code=0):
        return run(*arguments, *self.flags, codes=(code,))

    def deploy(self, dest, code=0):
        """The flags are `--repo URL`, or `--server ADDRESS --keyspace NAME`."""
        if self.flags[0] == "--repo":
            return run(*deploying_once(dest, "--from", self.flags[1]), codes=(code,))
        return run(*deploying_once(dest, *self.flags[:2], name=self.flags[3]), codes=(code,))

    def json(self, *arguments):
        return run_json(*arguments, *self.flags)

    def push(self, files, *flags):
        return self.json("push", tree(self.source, files), *flags)

    def refusal(self, *command):
        """The message of a command that is refused, as its dry run is, and that leaves the keyspace as it is."""
        before = json.loads(self.run(*command, "--dry-run", "--json", code=5).stdout.splitlines()[-1])["root"]
        message = self.run(*command, code=5).stderr
        assert self.json("pull", self.work / "absent", "--dry-run", "--at=@newest")["root"] == before
        return message

    def refused_push(self, files, *flags):
        return self.refusal("push", tree(self.source, files), *flags)

    def content(self):
        self.run("pull", self.work / "content", "--delete-anyway")
        return read_tree(self.work / "content")

    def follow(self, *command):
        return BackgroundCommand(self.work, *command, "--follow", "--json", *self.flags)


@pytest.fixture
def place(shared, tmp_path):
    return Place(tmp_path, "--server", shared.address, "--keyspace", tmp_path.name)


@pytest.fixture
def repository(tmp_path):
    run("repo", "init", tmp_path / "repo")
    return Place(tmp_path, "--repo", tmp_path / "repo")


@pytest.fixture(params=["place", "repository"])
def anywhere(request):
    return request.getfixturevalue(request.param)


# Successors


@pytest.mark.main_rows("place")
def test_the_next_checkpoint_reaches_deployments_but_no_plain_copy(anywhere, tmp_path):
    anywhere.push(checkpoint(500), "--atomic")
    anywhere.run("pull", tmp_path / "plain")
    anywhere.deploy(tmp_path / "machine")
    anywhere.run("push", tree(anywhere.source, checkpoint(1000)), "--dry-run")
    assert anywhere.push(checkpoint(1000))["version"] == 2
    anywhere.deploy(tmp_path / "machine")
    assert read_tree(tmp_path / "machine/current") == checkpoint(1000)
    assert ONLY_ATOMIC in anywhere.run("pull", tmp_path / "plain", code=5).stderr
    assert read_tree(tmp_path / "plain") == checkpoint(500)


def test_the_first_atomic_push_retains_what_it_replaces(place, tmp_path):
    place.push(checkpoint(500))
    for machine in ("machine", "written"):
        place.deploy(tmp_path / machine)
    assert ONLY_ATOMIC in place.refused_push(checkpoint(1000))
    place.run("push", place.source, "--atomic", "--dry-run")
    assert place.push(checkpoint(1000), "--atomic")["version"] == 2
    place.run("pull", tmp_path / "old", "--at", "v1")
    assert read_tree(tmp_path / "old") == checkpoint(500)
    place.deploy(tmp_path / "machine")
    assert read_tree(tmp_path / "machine/current") == checkpoint(1000)
    upload = {"upload": noise("upload", 3 * SIZE)}
    write_tree(tmp_path / "written/current", upload)
    place.deploy(tmp_path / "written")
    assert read_tree(tmp_path / "written/current") == checkpoint(1000) | upload


def test_a_deployment_of_other_content_does_not_trust_the_first_version(place, shared, tmp_path):
    run("push", tree(tmp_path / "other", checkpoint(1)), "--keyspace", "other", server=shared)
    run(*deploying_once(tmp_path / "machine", name="other"), server=shared)
    place.push(checkpoint(500))
    place.push(checkpoint(1000), "--atomic")
    place.deploy(tmp_path / "machine", code=5)


def test_a_version_that_would_be_forgotten_has_no_successors(place):
    place.push(checkpoint(1), "--atomic", "--tag", "stable")
    place.run("version", "keep", "1")
    place.push(checkpoint(2))
    assert ONLY_ATOMIC in place.refused_push(checkpoint(3), "--tag", "next")
    place.run("version", "keep", "2")
    place.push(checkpoint(3))


@pytest.mark.main_rows("place")
def test_each_deleted_file_needs_a_successor_of_its_size(anywhere):
    def shards(step, count, size):
        return {f"model-{number:05}-of-{count:05}": noise(f"{step} {number}", size) for number in range(count)}

    anywhere.push(shards(1, 4, 60_000), "--atomic")
    unfilled = dict.fromkeys(shards(2, 5, 0), b"")
    for files in (shards(2, 1, 60_000), shards(2, 4, 30_000), unfilled):
        message = anywhere.refused_push({name.replace("00004", "00009"): files[name] for name in files})
        assert "more than half" in message
    anywhere.push(shards(3, 6, 40_000))


def test_the_size_of_a_small_file_is_compared_too(place):
    place.push({"app-1.0.jar": noise(1, 1500)}, "--atomic")
    assert "app-1.0.jar has no successor" in place.refused_push({"app-1.1.jar": noise(2, 100)})
    place.push({"app-1.1.jar": noise(2, 1600)})


@pytest.mark.main_rows("True")
@pytest.mark.parametrize("is_whole", [True, False])
def test_a_patch_has_successors_too(place, tmp_path, is_whole):
    def release(step):
        return {f"step-{step}/weights": weights(1, 1_500_000, step), "tokens": b"the same"}

    place.push({**release(1), "step-1/optimizer": noise(1, 2_000_000)}, "--atomic")
    base = shutil.copytree(place.source, tmp_path / "base")
    if not is_whole:
        write_tree(base, {"step-1/optimizer": noise("other")})
    files = {**release(2), "step-2/optimizer": noise(1, 1_700_000)[::-1]}
    place.run("version", "keep", "1")
    assert ONLY_ATOMIC in place.refused_push(files, "--base", base)
    place.run("version", "keep", "2")
    assert place.push(files, "--base", base)["patched"]
    assert place.content() == files


def test_an_interrupted_push_of_a_successor_resumes(server, tmp_path):
    run("push", tree(tmp_path / "source", checkpoint(1, 2_000_000)), "--atomic", server=server)
    source = tree(tmp_path / "source", checkpoint(2, 2_000_000))
    abandon_push(server, source, limit=1_000_000)
    assert run_json("version", "log", server=server)["draft"]
    result = run_json("push", source, server=server)
    assert result["version"] == 2 and result["bytes_sent"] < 1_800_000


def test_a_successor_that_changes_during_the_push_is_judged_again(server, tmp_path):
    run("push", tree(tmp_path / "source", checkpoint(1, 3_000_000)), "--atomic", server=server)
    for step, size, code in ((2, 1_000_000, 5), (3, 2_900_000, 0)):
        source = tree(tmp_path / "source", checkpoint(step, 3_000_000))
        with stalled_push(server, source, "--inflight-max", "262144", limit=200_000) as (push, hold):
            write_tree(source, {f"checkpoint-{step}/model.safetensors": noise("rewritten", size)})
            hold.resume()
            assert push.process.wait(120) == code, push.stderr.read_text()
    run("verify", source, server=server)


def test_followers_take_one_checkpoint_after_another(server, tmp_path):
    place = Place(tmp_path, "--server", server.address)
    place.push(checkpoint(0), "--atomic")
    with (
        Server(tmp_path / "target") as target,
        FollowingMirror(tmp_path, server, target, "--atomic", STOP) as mirror,
        place.follow("push", place.source, STOP) as push,
        BackgroundCommand(tmp_path, *deploying(tmp_path / "machine"), server=target) as pull,
    ):
        current = tmp_path / "machine/current"
        push.wait_until(push.lines, "the first round")
        pull.wait_until(current.exists, "the first tree")
        for step in range(1, 4):
            staged = write_tree(tmp_path / "staged", checkpoint(step))
            (place.source / f"checkpoint-{step - 1}").rename(tmp_path / f"removed-{step}")
            (staged / f"checkpoint-{step}").rename(place.source / f"checkpoint-{step}")
            pull.wait_until((current / f"checkpoint-{step}").exists, "the next checkpoint")
            assert read_tree(current) == checkpoint(step)
    assert "lost" not in push.stderr.read_text() + pull.stderr.read_text() + mirror.errors.read_text()


# Edited copies


@pytest.mark.main_rows("flags0")
@pytest.mark.parametrize("flags", [("--delta", "never"), ("--delta", "always"), ("--exclude", "*.log")])
def test_a_pull_takes_an_edited_copy(place, tmp_path, flags):
    place.push(site(0, 1_500_000) | {"build.log": b"0"}, "--atomic")
    place.run("pull", tmp_path / "copy", *flags)
    place.push(site(1, 1_500_000) | {"build.log": b"1"})
    place.run("pull", tmp_path / "copy", "--dry-run", *flags)
    result = place.json("pull", tmp_path / "copy", *flags)
    assert read_tree(tmp_path / "copy", lambda path: path.suffix == ".log") == site(1, 1_500_000)
    if "--delta" in flags:
        assert result["patches"] == ("always" in flags)


def test_a_pull_takes_an_edited_copy_of_a_file_with_pages(place, tmp_path):
    for build in range(2):
        place.push(site(build, 12_000_000))
        place.run("pull", tmp_path / "copy", "--delta", "never")
    assert read_tree(tmp_path / "copy") == site(1, 12_000_000)


@pytest.mark.main_rows("repository")
def test_one_edited_copy_accounts_for_one_file(anywhere, tmp_path):
    anywhere.push(site(0))
    anywhere.run("pull", tmp_path / "copy")
    anywhere.push(site(1))
    anywhere.run("pull", tmp_path / "copy")
    assert read_tree(tmp_path / "copy") == site(1)
    copies = {name: noise("bundle") + name.encode() for name in "abc"}
    anywhere.push(site(1) | copies)
    anywhere.run("pull", tmp_path / "copy")
    anywhere.refused_push(site(2))
    anywhere.push(site(2), "--delete-anyway")
    anywhere.run("pull", tmp_path / "copy", code=5)
    assert read_tree(tmp_path / "copy") == site(1) | copies


def test_followers_and_deployments_take_edited_copies(place, tmp_path):
    root = place.push(site(0))["root"]
    place.deploy(tmp_path / "machine")
    with place.follow("pull", tmp_path / "copy", STOP) as pull:
        for build in (1, 2):
            pull.wait_until(lambda root=root: [line["root"] for line in pull.lines()[-1:]] == [root], "a round")
            root = place.push(site(build))["root"]
            place.deploy(tmp_path / "machine")
        pull.wait_until(lambda: pull.lines()[-1]["root"] == root, "the last round")
    assert read_tree(tmp_path / "copy") == read_tree(tmp_path / "machine/current") == site(2)


@pytest.mark.parametrize(("old", "new", "code"), [(site(0), site(1), 0), (checkpoint(1), checkpoint(2), 5)])
def test_a_guarded_mirror_counts_only_shared_content(place, shared, server, tmp_path, old, new, code):
    keyspace = place.flags[2:]
    place.push(new, "--atomic")
    run(*mirror_command(shared, server, *keyspace))
    run("mirror", "--detach", "--to", server.address, *keyspace)
    run("push", tree(tmp_path / "old", old), "--delete-anyway", *keyspace, server=server)
    run(*mirror_command(shared, server, "--atomic", "--accept-loss", *keyspace), codes=(code,))
    run("verify", tmp_path / "old" if code else place.source, *keyspace, server=server)


# Links out of the tree

MODEL = {"weights": noise("weights"), "config.json": b"{}", "README": b"text"}


def linked(root, names, target="../../blobs/{}"):
    tree(root, MODEL)
    for name in names:
        (root / name).unlink()
        (root / name).symlink_to(target.format(name))
    return root


@pytest.mark.main_rows("place-files", "repository-pieces")
@pytest.mark.parametrize("names", [["weights"], ["config.json", "README"]], ids=["pieces", "files"])
def test_a_file_that_a_link_out_of_the_tree_replaces_is_deleted(anywhere, tmp_path, names):
    anywhere.push(MODEL)
    anywhere.run("pull", tmp_path / "copy")
    base = tree(tmp_path / "base", MODEL)
    assert "--copy-links" in anywhere.refusal("push", linked(anywhere.source, names))
    assert "--copy-links" in anywhere.run("push", anywhere.source, "--atomic", "--base", base, code=5).stderr
    anywhere.run("push", anywhere.source, "--delete-anyway")
    anywhere.run("pull", tmp_path / "copy")
    assert (tmp_path / "copy" / names[0]).is_symlink()
    anywhere.run("push", linked(anywhere.source, names, "../../other/{}"))


@pytest.mark.parametrize(("names", "target"), [(["README"], "../{}"), (MODEL, "blobs/{}"), (MODEL, "/srv/{}")])
def test_few_or_other_links_pass(place, names, target):
    place.push(MODEL)
    place.run("push", linked(place.source, names, target))


def test_a_follower_adds_up_the_files_that_links_replace(place, tmp_path):
    names = [f"file-{number}" for number in range(20)]
    tree(place.source, {name: name.encode() for name in names})
    with place.follow("push", place.source, STOP) as push:
        push.wait_until(push.lines, "the first round")
        for count, name in enumerate(names[:11], 1):
            push.wait_until(lambda count=count: len(push.lines()) >= count, "a round")
            (tmp_path / "link").symlink_to(f"../{name}")
            (tmp_path / "link").rename(place.source / name)
        wait_until(lambda: push.process.poll() is not None, 90, "the refusal")
    assert push.process.returncode == 5
    assert "lost 11 of 20" in push.stderr.read_text() and "--copy-links" in push.stderr.read_text()
