"""What an update costs in reads, writes and bytes, as counts that do not depend on the machine's speed."""

import contextlib
import random
import shutil
from pathlib import Path

import pytest

from background_command import BackgroundCommand
from deploy_commands import deploying
from file_trees import read_tree
from local_files import write_tree
from mishaps import weights
from monitoring import HTTP_FLAGS, metrics
from process_usage import usage
from proxy_faults import Hold
from streamdiff_tools import Server, run, run_json, wait_until
from tcp_proxy import Fault, Proxy

SIZE = 12_000_000


def step(directory, number, spacing=250):
    return write_tree(directory, {"weights": weights(1, SIZE, number, spacing)})


def test_a_patched_update_reads_and_writes_in_file_order(server, tmp_path):
    old, new, deployed = step(tmp_path / "old", 0), step(tmp_path / "new", 1), tmp_path / "deployed"
    run("push", old, "--atomic", server=server)
    with BackgroundCommand(tmp_path, *deploying(deployed, "--json"), server=server) as follower:
        follower.wait_until(follower.lines, "the first version")
        pids = server.process.pid, follower.process.pid
        before = [usage(pid) for pid in pids]
        assert run_json("push", new, "--base", old, server=server)["patched"]
        follower.wait_until(lambda: len(follower.lines()) == 2, "the second version")
        served, pulled = (usage(pid).since(start) for pid, start in zip(pids, before, strict=True))
    assert read_tree(deployed / "current") == read_tree(new)
    # The file has about 1,300 pieces.
    assert pulled.writes < 400
    assert pulled.read < 2.5 * SIZE
    assert served.read < 4 * SIZE


def test_a_damaged_temporary_file_does_not_reach_the_destination(server, tmp_path):
    """The pieces in it are not hashed again, so only their checksums stand between the damage and the file."""
    old, new, copy = step(tmp_path / "old", 0, 16), step(tmp_path / "new", 1, 16), tmp_path / "copy"
    run("push", old, "--atomic", server=server)
    run("pull", copy, server=server)
    run("push", new, "--base", old, server=server)
    size = run_json("pull", shutil.copytree(old, tmp_path / "trial"), "--delete", server=server)["bytes_received"]
    hold = Hold(size * 9 // 10, replies=True)
    command = ("pull", copy, "--at=@newest")
    with Proxy(server.address, hold) as proxy, BackgroundCommand(tmp_path, *command, server=proxy) as pull:
        hold.wait()

        def decoded_values():
            for link in Path(f"/proc/{pull.process.pid}/fd").iterdir():
                with contextlib.suppress(FileNotFoundError):
                    if "streamdiff-sort" in link.readlink().name and link.stat().st_size > 1_000_000:
                        return link
            return None

        with wait_until(decoded_values, 60, "the first decoded values").open("r+b") as values:
            values.seek(500_000)
            values.write(b"damage")
        hold.resume()
        assert pull.process.wait(120) == 0, pull.stderr.read_text()
    assert "a file of new values is damaged" in pull.stdout.read_text()
    assert read_tree(copy) == read_tree(new)


def test_long_kept_runs_are_checked_side_by_side(server, tmp_path):
    """The patch reads only the end of the file, so only the check of the copied runs can find the edit."""
    content = random.Random(2).randbytes(20_000_000)
    old, new, copy = tmp_path / "old", tmp_path / "new", tmp_path / "copy"
    write_tree(old, {"file": content})
    write_tree(new, {"file": content[:-5000] + bytes(5000)})
    run("push", old, "--atomic", server=server)
    run("pull", copy, server=server)
    run("push", new, "--base", old, server=server)
    hold = Hold(at=b"SDRP", replies=True)
    command = ("pull", copy, "--at=@newest")
    with Proxy(server.address, hold) as proxy, BackgroundCommand(tmp_path, *command, server=proxy) as pull:
        hold.wait()
        with (copy / "file").open("r+b") as opened:
            opened.seek(9_000_000)
            opened.write(b"an edit after the scan")
        hold.resume()
        code = pull.process.wait(120)
    assert code != 0 and "changed" in pull.stderr.read_text()
    run("pull", copy, "--delete", server=server)
    assert read_tree(copy) == read_tree(new)


@pytest.fixture(scope="module")
def texts(tmp_path_factory):
    """Two versions of 3 MB of text, with a new sentence in every piece."""
    choice = random.Random(3)
    words = [choice.randbytes(choice.randint(2, 5)).hex() for _ in range(3000)]
    lines = [" ".join(choice.choices(words, k=8)) for _ in range(48_000)]
    edited = [choice.choice(lines)[:30] + line[:20] if number % 5 == 0 else line for number, line in enumerate(lines)]
    work = tmp_path_factory.mktemp("texts")
    for name, content in ("old", lines), ("new", edited):
        write_tree(work / name, {"text": "\n".join(content).encode()})
    return work / "old", work / "new"


class Pushes:
    """Each push goes to a keyspace of its own."""

    def __init__(self, server, texts):
        self.server, (self.old, self.new) = server, texts
        self.count = 0

    def seed(self):
        self.count += 1
        flags = "--keyspace", f"text-{self.count}"
        run("push", self.old, "--atomic", *flags, server=self.server)
        return flags

    def patch_bytes(self, *flags, through=None):
        result = run_json("push", self.new, "--base", self.old, *flags, server=through or self.server)
        assert result["patched"]
        return result["bytes_sent"]


@pytest.fixture
def monitored(tmp_path):
    with Server(tmp_path / "data", *HTTP_FLAGS) as server:
        yield server


def test_a_patch_is_small_unless_few_wait_behind_fast_links(monitored, texts, tmp_path):
    server = monitored
    pushes = Pushes(server, texts)
    small = pushes.patch_bytes(*pushes.seed(), "--delta", "always")
    # On a busy machine, a slow first PING makes loopback look like a distant link.
    wait_until(lambda: pushes.patch_bytes(*pushes.seed()) > 1.03 * small, 120, "a quick patch on loopback")

    assert pushes.patch_bytes(*pushes.seed(), "--rate-max", "20Mbit") < 1.01 * small
    with Proxy(server.address, delay=0.04) as distant:
        assert pushes.patch_bytes(*pushes.seed(), through=distant) < 1.01 * small
    flags = pushes.seed()
    # Without a version, a follower has a second watch, which waits for stable.
    following = ("--follow", "--at=@newest", "--json", *flags)
    with contextlib.ExitStack() as stack:
        fleet = [
            stack.enter_context(BackgroundCommand(tmp_path, "pull", tmp_path / f"m{number}", *following, server=server))
            for number in range(8)
        ]
        for machine in fleet:
            machine.wait_until(machine.lines, "the first copy")
        wait_until(lambda: metrics(server)["watchers"] == 8, 60, "eight watchers")
        assert pushes.patch_bytes(*flags) < 1.01 * small


class OtherHost(Fault):
    def admits(self, connection):
        connection.server.bind(("127.0.0.2", 0))
        return True


def test_a_follower_that_has_never_pulled_counts_as_slow(monitored, texts, tmp_path):
    """Its tree comes from an image, so the server knows only its watch."""
    server, pushes = monitored, Pushes(monitored, texts)
    small = pushes.patch_bytes(*pushes.seed(), "--delta", "always")
    flags = pushes.seed()
    run("version", "tag", "v1", "stable", *flags, server=server)
    deploy = ("deploy", flags[1], tmp_path / "machine", "--json")
    run(*deploy, "--once", server=server)
    with (
        Proxy(server.address, OtherHost(), delay=0.04) as distant,
        BackgroundCommand(tmp_path, *deploy, server=distant) as follower,
    ):
        follower.wait_until(lambda: follower.lines() and metrics(server)["watchers"], "the watch")
        assert pushes.patch_bytes(*flags) < 1.01 * small
