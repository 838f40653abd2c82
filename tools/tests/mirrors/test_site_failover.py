"""A standby site takes over, and the first site comes back: no channel loses a move, and the machines go on."""

import pytest

from background_command import BackgroundCommand
from initialized_server import InitializedServer, command
from local_files import write_tree
from mirrors import mirror_command
from streamdiff_tools import Server, run


@pytest.fixture
def west(tmp_path):
    with Server(tmp_path / "west") as running:
        yield running


def publish(site, work, text, channel="stable"):
    run("publish", write_tree(work / "source", {"page": text.encode()}), f"app:{channel}", "--no-wait", server=site)


def page(site, channel="stable"):
    return run("get", "page", f"--in=app:{channel}", server=site).stdout


def mirror(source, target, *flags, code=0):
    return run(*mirror_command(source, target, *(flags or ["app"])), codes=(code,)).stderr


def detach(site):
    run("mirror", "--detach", "app", "--to", site.address)


def test_a_hotfix_of_the_standby_survives_the_failback(server, west, tmp_path):
    publish(server, tmp_path, "vulnerable")
    mirror(server, west)
    detach(west)
    publish(west, tmp_path, "hotfix")
    mirror(west, server, "--keyspace=app", "--at=@newest")
    detach(server)
    assert "has moved channel stable" in mirror(server, west, code=5)
    # The mirror of another channel attaches the keyspace, which does not expose this one.
    publish(server, tmp_path, "next", "canary")
    mirror(server, west, "app:canary")
    assert "has moved channel stable" in mirror(server, west, code=5)
    detach(west)
    mirror(west, server)
    detach(server)
    publish(server, tmp_path, "after the hotfix")
    assert (page(west), page(server, "canary")) == ("hotfix", "next")
    mirror(server, west)
    assert page(west) == "after the hotfix"


@pytest.mark.parametrize("side", ["standby", "first site"])
@pytest.mark.parametrize("move", ["rollback", "removal", "recreation"])
def test_no_mirror_undoes_a_withdrawal(server, west, tmp_path, side, move):
    for text in ("good", "bad"):
        publish(server, tmp_path, text)
        mirror(server, west)
    detach(west)
    source, target = (server, west) if side == "standby" else (west, server)
    if move == "rollback":
        run("rollback", "app", server=target)
    else:
        run("version", "untag", "stable", "--yes", "--keyspace=app", server=target)
    if move == "recreation":
        run("version", "tag", "v1", "stable", "--keyspace=app", server=target)
    target.stop()
    target.start()
    assert f"has {'removed' if move == 'removal' else 'moved'} channel stable" in mirror(source, target, code=5)
    assert f":stable --keyspace app --server {target.address}`" in mirror(source, target, "app", "--accept-loss")
    assert page(target) == "bad"


def test_a_rollback_between_two_rounds_reaches_the_target(server, west, tmp_path):
    for text in ("good", "bad"):
        publish(server, tmp_path, text)
        mirror(server, west)
    run("rollback", "app", server=server)
    publish(server, tmp_path, "hotfix")
    mirror(server, west)
    assert page(west) == "hotfix"
    detach(west)
    run("rollback", "app", server=west)
    assert page(west) == "good"


def test_a_canary_at_the_first_site_does_not_hinder_the_failback(server, west, tmp_path):
    publish(server, tmp_path, "one")
    mirror(server, west)
    publish(server, tmp_path, "unproven", "canary")
    detach(west)
    publish(west, tmp_path, "hotfix")
    mirror(west, server)
    assert (page(server), page(server, "canary")) == ("hotfix", "unproven")


def test_machines_take_a_detached_standby_for_a_restored_server(server, west, tmp_path):
    def deploy(name, site, code=0):
        return run("deploy", "app", tmp_path / name, "--once", server=site, codes=(code,)).stderr

    for text in ("one", "two", "three"):
        publish(server, tmp_path, text)
    mirror(server, west)
    deploy("equal", server)
    publish(server, tmp_path, "never mirrored")
    deploy("ahead", server)
    assert "another group" in deploy("equal", west, code=5)
    detach(west)
    deploy("equal", west)
    assert "was restored" in deploy("ahead", west, code=5)
    with BackgroundCommand(tmp_path, "deploy", "app", tmp_path / "ahead", server=west) as machine:
        machine.wait_until(lambda: "was restored" in machine.stderr.read_text(), "the hold")
        publish(west, tmp_path, "hotfix")
        machine.wait_until(lambda: (tmp_path / "ahead/current/page").read_text() == "hotfix", "the release")
    deploy("equal", west)
    # v2 follows v3 as a release, after which browsers may still ask for the former files.
    assert (tmp_path / "equal/.streamdiff-previous/page").read_text() == "three"
    # One machine ran a version that the west has never had.
    assert "--to v1" in run("rollback", "app", "--no-wait", server=west, codes=(5,)).stderr
    run("rollback", "app", "--to=v1", "--no-wait", server=west)
    deploy("equal", west)
    assert not (tmp_path / "equal/.streamdiff-previous").exists()


def test_each_side_takes_a_token(tmp_path):
    with InitializedServer(tmp_path / "east") as east, InitializedServer(tmp_path / "west") as west:
        east.operate("publish", write_tree(tmp_path / "source", {"page": b"one"}), "app")
        write_tree(tmp_path, {"east.token": east.invite("app")["token"].encode(), "west.token": west.operator.encode()})
        source, home = ("--from-token-file", tmp_path / "east.token"), {"XDG_CONFIG_HOME": tmp_path / "config"}
        assert "name the target" in command("mirror", "app", *source, code=64, **home).stderr
        assert "now names v1" in command("mirror", "app", *source, "--token-file=-", stdin=west.operator).stdout
        assert "already names" in west.operate("mirror", "app:stable", *source).stdout
        command("login", stdin=west.operator, **home)
        assert "already names" in command("mirror", "app", *source, **home).stdout
        assert "detached" in command("mirror", "--detach", "app", "--login", **home).stdout
        released = ("mirror", "--detach", "--keyspace=app", "--to")
        west.operate(*released, west.address)
        # The variable's token is for another group, so the command behaves as it does without it.
        assert (
            east.operate(*released, west.address, code=None).stderr
            == command(*released, west.address, code=None).stderr
        )


def test_a_name_excludes_the_released_flags(server, west):
    for flags in (["app", "--keyspace=app"], ["app:canary", "--at=stable"]):
        assert "either NAME" in mirror(server, west, *flags, code=64)
