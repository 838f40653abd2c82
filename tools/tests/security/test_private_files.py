"""Other users of a host cannot read what StreamDiff keeps for itself, or a copy of a private directory."""

import os
import stat
import subprocess

import pytest

from background_command import BackgroundCommand
from broken_disk_shim import SOURCE, shim
from local_files import write_tree
from proxy_faults import Hold
from streamdiff_tools import BINARY, Server, run, run_json
from tcp_proxy import Proxy


@pytest.fixture(autouse=True)
def usual_umask():
    former = os.umask(0o022)
    yield
    os.umask(former)


def mode(path):
    return stat.S_IMODE(path.stat().st_mode)


def redirected(path, *arguments):
    with path.open("w") as file:
        subprocess.run([BINARY, *map(str, arguments)], stdout=file, check=True, timeout=120)
    assert path.stat().st_size > 0
    return path


def test_data_backups_and_traces_are_private(tmp_path):
    source = write_tree(tmp_path / "source", {"password": b"secret"})
    with Server(tmp_path / "data", "--trace", str(tmp_path / "traces")) as server:
        assert mode(server.data_dir) == 0o700
        run("push", source, "--trace", tmp_path / "push.trace", server=server)
        assert (mode(tmp_path / "traces"), mode(tmp_path / "push.trace")) == (0o700, 0o600)
        export = redirected(tmp_path / "export", "snapshot", "export", "-", "--server", server.address)
        assert mode(export) == 0o600

        backups, releases = tmp_path / "backups", tmp_path / "releases"
        for repository in (backups, releases):
            run("repo", "init", repository)
        run("repo", "backup", backups, "--all", server=server)
        run("push", source, "--repo", releases)
        assert (mode(backups), mode(releases)) == (0o700, 0o755)
        backups.chmod(0o750)
        run("put", "key", "value", "--keyspace=keys", server=server)
        run("repo", "backup", backups, "--all", server=server)
        assert mode(backups) == 0o750

        server.stop()
        log = (server.data_dir / "wal").rename(tmp_path / "other-disk")
        (server.data_dir / "wal").symlink_to(log)
        server.data_dir.chmod(0o755)
        server.start()
        assert (mode(server.data_dir), mode(log)) == (0o700, 0o700)

    (tmp_path / "existing").mkdir()
    run("snapshot", "restore", export, "--data-dir", tmp_path / "existing")
    run("repo", "restore", backups, "--data-dir", tmp_path / "new")
    assert (mode(tmp_path / "existing"), mode(tmp_path / "new")) == (0o700, 0o700)

    run("serve", "--data-dir", source, "--listen=127.0.0.1:0", codes=(5,))
    run("snapshot", "restore", export, "--data-dir", source, codes=(5,))
    assert mode(source) == 0o755


def test_a_file_that_gets_a_token_becomes_private(tmp_path):
    setup = ("--setup", tmp_path / "setup")
    assert mode(redirected(tmp_path / "admin.token", "init", "127.0.0.1:1", *setup)) == 0o600
    assert mode(redirected(tmp_path / "site.json", "invite", "site", "--json", *setup)) == 0o600
    assert mode(redirected(tmp_path / "list", "invite", "--list", *setup)) == 0o644
    assert (mode(tmp_path / "setup"), mode(tmp_path / "setup/ca.crt")) == (0o755, 0o644)


class Copies:
    """Pulls into a new directory each time."""

    def __init__(self, work):
        self.work, self.count = work, 0

    def mode(self, server, *flags):
        self.count += 1
        dest = self.work / f"copy-{self.count}"
        run("pull", dest, *flags, server=server)
        assert any(dest.iterdir())
        return mode(dest)


def test_a_new_destination_is_as_private_as_the_pushed_directory(server, tmp_path):
    copies = Copies(tmp_path)
    source = write_tree(tmp_path / "source", {f"key-{number}": b"secret" for number in range(30)})
    source.chmod(0o700)
    run("push", source, server=server)
    assert copies.mode(server) == 0o700
    (tmp_path / "existing").mkdir()
    run("pull", tmp_path / "existing", server=server)
    assert mode(tmp_path / "existing") == 0o755
    run("verify", tmp_path / "existing", server=server)

    # A push that the deletion guard refuses leaves the private files in place.
    run("push", write_tree(tmp_path / "wrong", {"page": b"public"}), server=server, codes=(5,))
    assert copies.mode(server) == 0o700
    for bits in (0o755, 0o750):
        source.chmod(bits)
        run("push", source, server=server)
        assert copies.mode(server) == bits


def test_versions_mirrors_and_restores_keep_the_mode(server, tmp_path):
    copies = Copies(tmp_path)
    source = tmp_path / "source"
    for number, bits in enumerate((0o755, 0o700, 0o755, 0o700)):
        write_tree(source, {"page": b"%d" % number}).chmod(bits)
        run("push", source, "--atomic", server=server)
    assert [copies.mode(server, f"--at=v{number}") for number in (1, 2, 3, 4)] == [0o755, 0o700, 0o755, 0o700]
    run("deploy", "default", tmp_path / "deployed", "--once", "--or-newest", server=server)
    assert (mode(tmp_path / "deployed"), mode(tmp_path / "deployed/current")) == (0o755, 0o755)

    run("snapshot", "export", tmp_path / "backup.sdx", server=server)
    run("snapshot", "restore", tmp_path / "backup.sdx", "--data-dir", tmp_path / "restored")
    with Server(tmp_path / "restored") as restored:
        assert copies.mode(restored) == 0o700
    run("repo", "init", tmp_path / "backups")
    run("repo", "backup", tmp_path / "backups", "--all", server=server)
    assert copies.mode(None, "--backup", tmp_path / "backup.sdx") == 0o700
    assert copies.mode(None, "--repo", tmp_path / "backups") == 0o700
    with Server(tmp_path / "target") as target:
        run("mirror", "--keyspace=default", "--from", server.address, "--to", target.address)
        assert copies.mode(target) == 0o700


@pytest.mark.parametrize("bits", [0o700, 0o755], ids=oct)
def test_the_pull_after_a_killed_one_decides_the_mode(server, tmp_path, bits):
    source, dest = write_tree(tmp_path / "source", {"page": b"secret"}), tmp_path / "dest"
    source.chmod(bits)
    # The server's hello has its root.
    hold = Hold(at=bytes.fromhex(run_json("push", source, server=server)["root"]), replies=True)
    with Proxy(server.address, hold) as proxy, BackgroundCommand(tmp_path, "pull", dest, server=proxy) as pull:
        pull.wait_until(lambda: hold.is_holding and dest.exists(), "the empty destination")
    assert list(dest.iterdir()) == [] and mode(dest) & 0o077 == 0
    run("pull", dest, server=server)
    assert mode(dest) == bits and [path.name for path in dest.iterdir()] == ["page"]


def test_a_directory_whose_acl_is_unreadable_counts_as_private(server, tmp_path, monkeypatch):
    source = write_tree(tmp_path / "source", {"inner/page": b"secret"})
    with monkeypatch.context() as patch:
        patch.setenv("LD_PRELOAD", str(shim(tmp_path, SOURCE.with_name("unreadable_acl.c"))))
        run("push", source, server=server)
    run("pull", tmp_path / "dest", server=server)
    assert (mode(tmp_path / "dest"), mode(tmp_path / "dest/inner")) == (0o700, 0o700)


def test_a_repository_records_the_mode_of_a_pushed_or_published_directory(tmp_path):
    copies = Copies(tmp_path)
    source = write_tree(tmp_path / "source", {"page": b"first"})
    repository = ("--repo", tmp_path / "pushed")
    run("repo", "init", tmp_path / "pushed")
    for bits in (0o755, 0o700):
        source.chmod(bits)
        run("push", source, *repository)
        assert copies.mode(None, *repository) == bits
    # A push that leaves private files in place keeps their mode.
    other = write_tree(tmp_path / "other", {"more": b"public"})
    run("push", other, *repository, "--no-delete")
    assert copies.mode(None, *repository) == 0o700
    run("push", other, *repository, "--delete-anyway")
    assert [copies.mode(None, *repository, f"--at=v{number}") for number in (1, 2, 4)] == [0o755, 0o700, 0o755]

    run("repo", "keygen", tmp_path / "key")
    run("publish", source, "site", "--repo", tmp_path / "published", "--sign-key", tmp_path / "key")
    assert copies.mode(None, "--repo", tmp_path / "published/site") == 0o700
