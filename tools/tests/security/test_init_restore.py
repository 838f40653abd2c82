"""`init --restore`, and what `init` says about surviving the loss of its host."""

import json
import os
import shutil
import tarfile
from types import SimpleNamespace

import pytest

from file_trees import read_entries
from initialized_server import InitializedServer, command
from local_files import write_tree
from manual_pages import MANUAL
from page_examples import steps_of
from private_host import private_host
from recordings import certificate_date
from streamdiff_tools import ROOT, Server


@pytest.fixture(scope="module")
def lost(tmp_path_factory):
    """What remains of a server: backups, and a copy of its setup from before a grant and a revocation."""
    work = tmp_path_factory.mktemp("lost")
    server = InitializedServer(work)
    leaked = server.invite("site", "--publish", "--name=leaked")["token"]
    shutil.copytree(server.setup, work / "streamdiff-copy")
    for path in (work / "streamdiff-copy").rglob("*"):
        path.chmod(0o777)
    command("repo", "keygen", work / "sign.key")
    command("repo", "keygen", work / "data.key", "--encryption")
    writer = ("--sign-key", work / "sign.key", "--encrypt-key", work / "data.key")
    command("repo", "init", work / "backups", *writer)
    with server:
        for channel in ("stable", "canary"):
            server.operate("publish", write_tree(work / "site", {"page": channel.encode()}), f"site:{channel}")
        later = server.invite("site")["token"]
        server.invite("--revoke=leaked")
        server.operate("repo", "backup", work / "backups", "--all", *writer)
        server.operate("snapshot", "export", work / "backup.sdx")
    server.setup.rename(work / "disk")
    files = {"work": work, "copy": work / "streamdiff-copy", "export": work / "backup.sdx"}
    return SimpleNamespace(**files, address=server.address, later=later, leaked=leaked)


def restore(setup, *arguments, **options):
    return command("init", "--restore", *arguments, "--setup", setup, **options)


def check_restored(lost, setup, **clock):
    assert [(setup / name).stat().st_mode & 0o777 for name in ("ca.key", "node.key", "data")] == [0o600, 0o600, 0o700]
    # The file must hold the revocation by itself.
    assert "deny = CN=token-leaked" in (setup / "roles.conf").read_text()
    with Server(setup / "data", environment={"STREAMDIFF_SETUP": setup, **clock}) as server:
        deploy = ("deploy", "site", setup.parent / "web", "--once", "--server", server.address)
        command(*deploy, STREAMDIFF_TOKEN=lost.later, **clock)
        assert (setup.parent / "web/current/page").read_bytes() == b"stable"
        if not clock:
            assert "revoked" in command(*deploy, STREAMDIFF_TOKEN=lost.leaked, code=5).stderr


def test_a_copy_with_an_expired_certificate_restores_an_export(lost, tmp_path):
    clock = certificate_date(tmp_path, 2500)
    assert "expired" in command("serve", "--probe", "--setup", lost.copy, code=5, **clock).stderr
    done = restore(tmp_path / "setup", lost.export, lost.copy, "--json", **clock)
    assert "revocations since" in done.stderr
    result = json.loads(done.stdout)
    assert result["address"] == lost.address and {"stable", "canary"} <= set(result["tags"]["site"])
    check_restored(lost, tmp_path / "setup", **clock)


def test_the_key_alone_restores_a_repository(lost, tmp_path):
    keys = ("--trust", lost.work / "sign.key.pub", "--encrypt-key", lost.work / "data.key")
    arguments = (tmp_path / "setup", lost.work / "backups", lost.copy / "ca.key", *keys)
    assert "--address" in restore(*arguments, code=5).stderr
    restore(*arguments, "--address", lost.address)
    check_restored(lost, tmp_path / "setup")


def test_a_damaged_version_can_be_left_out(lost, tmp_path):
    damaged = bytearray(lost.export.read_bytes())
    # The older version precedes the list, the seal and the footer.
    damaged[-4 * 4096 + 20] ^= 1
    (tmp_path / "damaged.sdx").write_bytes(damaged)
    arguments = (tmp_path / "setup", tmp_path / "damaged.sdx", lost.copy)
    assert "--no-versions" in restore(*arguments, code=3).stderr
    assert "which was not on stable" in restore(*arguments, "--no-versions").stderr


def test_a_repository_may_be_in_s3(lost, s3, tmp_path):
    command("snapshot", "restore", lost.export, "--versions", "--data-dir", tmp_path / "data")
    command("repo", "init", s3.url)
    with Server(tmp_path / "data") as server:
        command("repo", "backup", s3.url, "--all", "--server", server.address)
    restore(tmp_path / "setup", s3.url, lost.copy)
    check_restored(lost, tmp_path / "setup")


def test_a_moved_disk_is_adopted_and_never_overwritten(lost, tmp_path):
    setup = shutil.copytree(lost.work / "disk", tmp_path / "setup")
    (setup / "node.key").unlink()
    before = read_entries(setup)
    assert "overwrites nothing" in restore(setup, lost.export, lost.copy, code=5).stderr
    assert read_entries(setup) == before
    assert "adopted" in restore(setup).stdout
    check_restored(lost, setup)


def test_a_failed_restore_changes_nothing(lost, tmp_path):
    damaged = bytearray(lost.export.read_bytes())
    damaged[len(damaged) // 2] ^= 1
    (tmp_path / "damaged.sdx").write_bytes(damaged)
    other = InitializedServer(tmp_path).setup
    occupied = write_tree(tmp_path / "occupied", {"notes": b"mine"})
    new = tmp_path / "new"
    before = read_entries(tmp_path)
    for cause, code, *arguments in [
        ("damaged.sdx", 3, new, tmp_path / "damaged.sdx", lost.copy),
        ("is not empty", 5, new, lost.export, lost.copy, "--data-dir", occupied),
        ("ca.key does not exist", 5, new, lost.export, occupied),
        ("no tokens of this CA", 5, new, lost.export, other / "ca.key", "--address=localhost"),
        ("has another CA", 5, other, lost.export, lost.copy),
        ("has no setup", 5, new, lost.export),
        ("has no data", 5, other),
    ]:
        assert cause in restore(*arguments, code=code).stderr
        assert read_entries(tmp_path) == before


def test_a_half_written_copy_gets_a_warning_for_its_lost_grants(lost, tmp_path):
    copy = shutil.copytree(lost.copy, tmp_path / "copy")
    for name in ("ca.crt", "roles.conf"):
        (copy / name).write_text("")
    assert "has no line for 2 of 3 tokens" in restore(tmp_path / "cut", lost.export, copy).stderr
    (copy / "roles.conf").unlink()
    restore(tmp_path / "setup", lost.export, copy)
    check_restored(lost, tmp_path / "setup")


def test_a_killed_restore_can_be_repeated(lost, tmp_path):
    setup = tmp_path / "setup"
    restore(setup, lost.export, lost.copy)
    # These are the files just before the data is complete.
    (setup / "data/format").rename(setup / "data/restore-incomplete")
    (setup / "node.key").unlink()
    shutil.copy(lost.copy / "roles.conf", setup)
    shutil.copy(lost.copy / "tokens/records", setup / "tokens")
    assert "has not finished" in restore(setup, code=5).stderr
    restore(setup, lost.export, lost.copy)
    check_restored(lost, setup)


def test_a_setup_of_format_1_is_restored_with_its_tokens(lost, tmp_path):
    clock = certificate_date(tmp_path, 2030)
    with tarfile.open(ROOT / "Tests/Fixtures/token-1/setup.tar.xz") as archive:
        archive.extractall(tmp_path)
    new = tmp_path / "new"
    assert "ca.crt" in restore(new, lost.export, tmp_path / "setup/ca.key", "--address=localhost", code=5).stderr
    done = restore(new, lost.export, tmp_path / "setup", "--data-dir", new / "data", **clock)
    assert "from another setup" in done.stderr
    assert "leaked" not in (new / "roles.conf").read_text()
    with Server(new / "data", environment={"STREAMDIFF_SETUP": new, **clock}) as server:
        for name, code in [("valid", 0), ("revoked", 5)]:
            command("status", f"--token-file={tmp_path}/{name}.token", "--server", server.address, code=code, **clock)


def test_init_refuses_or_warns_of_what_would_strand_the_machines(lost, tmp_path):
    plain = command("init", "deploy.example.com", "--setup", tmp_path / "plain").stderr
    assert "warning" not in plain and plain.count(f"copy of {tmp_path}/plain/ca.key") == 1
    risky = ["init", "192.0.2.1", "--setup", tmp_path / "risky", "--data-dir", lost.work / "disk/data"]
    refusal = command(*risky, code=5).stderr
    assert f"`streamdiff init --restore --setup {tmp_path}/risky`" in refusal and "--new-ca" in refusal
    assert not (tmp_path / "risky").exists()
    assert "member announce" in command(*risky, "--new-ca").stderr


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_guide_restores_the_user_the_owners_and_the_unit(lost):
    steps = steps_of((MANUAL / "Backups.md").read_text())
    (documented,) = [step.commands for step in steps if "sudo streamdiff init --restore" in step.commands]
    # The guide tells the reader of a signed and encrypted repository to add these flags.
    documented = f"{documented.strip()} --trust sign.key.pub --encrypt-key data.key"
    check = f"""
        streamdiff deploy site /srv/site --once <<< {lost.later}
        grep -x stable /srv/site/current/page
        test -z "$(find /var/lib/streamdiff ! -user streamdiff)"
        test "$(stat -c %U:%G:%a /etc/streamdiff/{{ca,node}}.key | xargs)" = 'root:root:600 root:streamdiff:640'
    """
    adopt = """
        streamdiff init --restore 2>&1 | grep 'is running'
        systemctl stop streamdiff.service
        rm /etc/systemd/system/streamdiff.service /var/log/streamdiff.service
        chown -R nobody /etc/streamdiff /var/lib/streamdiff
        streamdiff init --restore
    """
    drill = "streamdiff init --restore backup.sdx /etc/streamdiff --setup /srv/drill; test -d /srv/drill/data/wal"
    with private_host("new", "") as host:
        done = host.run(f"set -ex; cd {lost.work}; {documented}{check}{adopt}{check}{drill}")
    assert done.returncode == 0, done.stdout
