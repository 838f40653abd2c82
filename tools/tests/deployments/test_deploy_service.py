"""`deploy --service` for a service that is already installed, and `deploy --remove`, on a private host."""

import contextlib
import itertools
import json
import shlex
import shutil
from pathlib import Path

import pytest

from private_host import private_host
from streamdiff_tools import wait_until

NUMBERS = itertools.count()


def shell(host, line, code=0):
    done = host.run(line)
    assert done.returncode == code, f"{line}\n{done.stdout}"
    return done.stdout


class Service:
    def __init__(self, host, name):
        self.host = host
        self.root = Path(f"/proc/{host.pid}/root")
        self.dest = f"/srv/{name}"
        self.current = self.root / f"srv/{name}/current"
        self.unit = self.root / f"etc/systemd/system/streamdiff-deploy@srv-{name}.service"
        self.token = self.root / f"etc/streamdiff/deploy/srv-{name}.token"

    def deploy(self, flags, target="site", code=0):
        return shell(self.host, f"streamdiff deploy {target} {self.dest} {flags}", code)

    def install(self, flags="", target="site"):
        self.deploy(f"--service {flags} --json > /run/result", target)
        return json.loads((self.root / "run/result").read_text())

    def first_round(self):
        """A busy machine may need longer than one command waits."""

        def result():
            found = self.install()["first_round"]
            return found["outcome"] not in ("pending", "unknown") and found

        return wait_until(result, 120, "the result of the first round")

    def pid(self):
        return int((self.root / f"run/{self.unit.name}.pid").read_text())

    def edit(self, old, new):
        assert old in self.unit.read_text()
        self.unit.write_text(self.unit.read_text().replace(old, new))

    def kill_at(self, verb, flags):
        """Runs `deploy` with a systemctl that kills it in place of one step."""
        script = self.root / "run/fatal/systemctl"
        script.parent.mkdir(exist_ok=True)
        script.write_text(f'#!/bin/sh\nif [ "$1" = {verb} ]; then kill -9 $PPID; else /run/bin/systemctl "$@"; fi\n')
        script.chmod(0o755)
        shell(self.host, f"PATH=/run/fatal:$PATH streamdiff deploy site {self.dest} {flags}; exit $?", code=137)


@pytest.fixture(scope="module")
def host():
    with contextlib.ExitStack() as stack:
        try:
            started = stack.enter_context(private_host("web", ""))
        except PermissionError as error:
            pytest.skip(str(error))
        shell(started, "streamdiff init 127.0.0.1 > operator.token && streamdiff login < operator.token")
        shell(started, "streamdiff invite site > old.token && streamdiff invite site > new.token")
        shell(started, "mkdir public && echo one > public/page && streamdiff publish public site --no-wait")
        yield started


@pytest.fixture
def service(host):
    made = Service(host, f"site{next(NUMBERS)}")
    yield made
    shell(host, f"systemctl stop {made.unit.name}")


def test_a_new_token_changes_only_the_token(host, service):
    reload = f"cat {service.dest}/current/page >> {service.dest}/reloads"
    service.install(f"--exec '{reload}' --check true --exclude .env < old.token")
    assert service.first_round() == {"outcome": "current", "message": "this machine runs v1"}
    (service.current / ".env").write_text("secret")
    shutil.chown(service.current / ".env", service.current.stat().st_uid)
    before = service.unit.read_text(), service.pid()

    said = service.deploy("--service < new.token")
    assert "is unchanged" in said and "kept    --exclude .env" in said and "saved token-" in said
    assert "warning" not in said and "[Service]" not in said
    assert service.token.read_text() == shell(host, "cat new.token")
    assert service.first_round()["outcome"] == "current"
    assert (service.unit.read_text(), service.pid()) == before

    shell(host, "echo two > public/page && streamdiff publish public site --no-wait")
    assert service.first_round()["message"] == "this machine runs v2"
    assert (service.current / ".env").read_text() == "secret"
    assert (service.current.parent / "reloads").read_text() == "one\ntwo\n"


def test_a_service_saves_the_flags_of_the_controller(service):
    service.install("--rate-max 1MB --level-min -3 < old.token")
    assert service.first_round()["outcome"] == "current"
    assert "--level-min=-3 --rate-max 1MB" in service.unit.read_text()


def test_a_service_saves_what_it_takes_and_from_which_part(host, service):
    shell(host, "echo '*.log' > /srv/patterns && chmod 644 /srv/patterns")
    flags = "--or-newest --path page --exclude-from patterns --checksum --stop-on-mass-deletion --wait 5s"
    shell(host, f"(cd /srv && streamdiff deploy site {service.dest} --service {flags}) < old.token")
    wait_until((service.current / "page").exists, 120, "the first version")
    kept = service.install("--exec true --exec-grace 1m")["kept_flags"]
    assert set(kept) >= set(flags.replace("patterns", "/srv/patterns").split())
    assert "--exec-grace 1m" in service.unit.read_text()
    service.install("--reset --at @newest")
    assert "@newest" in service.unit.read_text() and "--or-newest" not in service.unit.read_text()


def test_a_failed_first_round_is_reported_with_exit_code_0(service):
    service.install("--check false --name failing < old.token")
    result = service.first_round()
    assert result["outcome"] == "failed" and "--check" in result["message"]
    assert "no server answers" in service.deploy("--service --server 127.0.0.1:1")


def test_each_change_is_printed_and_a_new_flag_keeps_the_others(service):
    flags = ["--check=--server", "--exec", "echo \"$A\" 'b' 5% \\\n\x1b[2J", "--exclude", "*.env"]
    first = service.install(f"{shlex.join(flags)} --zone east < old.token", "site:alpha")
    assert first["previous_channel"] is None

    said = service.deploy("--service", "site:beta")
    assert "changed the channel from alpha to beta" in said and "removed --zone east" in said
    assert "warning" not in said and "\x1b" not in said and "no version yet" in said

    result = service.install("--shared db --exclude '*.log' --exec-timeout 1m", "site:beta")
    assert result["removed_flags"] == [] and result["kept_flags"][: len(flags)] == flags
    assert result["added_flags"] == ["--exec-timeout", "1m", "--shared", "db", "--exclude", "*.log"]
    assert service.install("--exec true", "site:beta")["removed_flags"] == flags[1:3]

    said = service.deploy("--service --reset", "site:beta")
    assert "removed --shared db" in said and "warning" not in said and "--exec" not in service.unit.read_text()


def test_a_service_takes_the_saved_login_only_if_asked(service):
    assert "all rights of your saved token" in service.deploy("--service < /dev/null", code=5)
    assert not service.unit.exists() and not service.token.exists()
    assert "can write to the server" in service.deploy("--service --login")


def test_another_keyspace_does_not_inherit_flags(service):
    service.install("--exec true < old.token", "site:none")
    before = service.unit.read_text()
    assert "--exec true was meant for site" in service.deploy("--service < operator.token", "shop", code=5)
    assert service.unit.read_text() == before
    said = service.deploy("--service --reset < operator.token", "shop")
    assert "can write to the server" in said
    assert "changed the keyspace from site to shop" in said and "removed --exec true" in said


def test_no_edit_of_the_unit_is_lost_silently(service):
    service.install("--keep 3 < old.token", "site:none")
    for flags, reason in [("$FLAGS", "variable"), ("--keep 0", "at least 1"), ("--colour red", "--colour")]:
        service.edit("--keep 3", flags)
        before = service.unit.read_text(), service.token.read_text()
        said = service.deploy("--service < new.token", code=5)
        assert reason in said and "--reset" in said
        assert (service.unit.read_text(), service.token.read_text()) == before
        service.edit(flags, "--keep 3")

    service.edit("--keep 3", "\\\n  --exclude='a b'")
    service.edit("Type=exec", "Type=exec\nNice=5")
    assert "would lose Nice=5" in service.deploy("--service", code=5) and "Nice=5" in service.unit.read_text()
    service.edit("\nNice=5", "")
    drop_in = Path(f"{service.unit}.d/override.conf")
    drop_in.parent.mkdir()
    drop_in.write_text("[Service]\nExecStart=\nExecStart=/bin/true\n")
    said = service.deploy("--service")
    assert "kept    --exclude 'a b'" in said
    assert "override.conf sets ExecStart" in said and "now follows" not in said
    assert "override.conf stays" in service.deploy("--remove") and drop_in.exists()


def test_the_next_command_finishes_a_killed_one(service):
    service.install("< old.token")
    former = service.pid()
    service.kill_at("restart", "--service --keep 3")
    assert "--keep 3" in service.unit.read_text() and service.pid() == former
    assert service.install()["restarted"] and service.pid() != former
    assert not service.install()["restarted"]

    service.kill_at("stop", "--remove")
    shutil.copy(service.token, f"{service.token}.1f.tmp")
    shell(service.host, f"mv {service.dest} {service.dest}.gone")
    assert len(json.loads(service.deploy("--remove --json"))["removed_files"]) == 3
    shell(service.host, f"systemctl is-active {service.unit.name}", code=1)


def test_remove_takes_only_its_own_unit_and_token(host, service):
    service.install("--keep 3 < old.token")
    assert service.first_round()["outcome"] == "current"
    assert "deploys site, not shop" in service.deploy("--remove", "shop", code=5)
    assert f"still deploys site to {service.dest}" in shell(host, "streamdiff deploy site /srv/typo --remove")
    service.edit("# Written", "# Mine")
    for flags in ["--remove", "--service --reset"]:
        assert "not written by this command" in service.deploy(flags, code=5)
    service.edit("# Mine", "# Written")
    shell(host, f"systemctl is-active {service.unit.name}")

    assert "it had --keep 3" in service.deploy("--remove")
    shell(host, f"systemctl is-active {service.unit.name}", code=1)
    assert not list(service.unit.parent.rglob(f"{service.unit.name}*")) and not service.token.exists()
    assert (service.current / "page").read_text() == shell(host, "cat public/page")
    assert "nothing was removed" in service.deploy("--remove")


def test_a_service_follows_a_repository_without_a_token(host, service):
    publish = "streamdiff publish public site --repo /srv/releases --sign-key sign.key"
    shell(host, f"streamdiff repo keygen sign.key && streamdiff repo keygen other.key && {publish}")
    assert "nothing was saved" in service.deploy("--service --repo /srv/releases --trust other.key.pub", code=3)
    assert not service.unit.exists()

    assert service.install("--repo /srv/releases --trust sign.key.pub")["token_file"] is None
    shell(host, "rm sign.key.pub")
    assert "/srv/releases" in service.install("--interval 1s --exec true")["kept_flags"]
    assert service.first_round()["outcome"] == "current"
    shell(host, f"cp -r public next && echo new > next/added && {publish.replace('public', 'next')}")
    wait_until((service.current / "added").exists, 120, "the next version")
