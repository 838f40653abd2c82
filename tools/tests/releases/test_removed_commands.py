"""The package's preinst refuses an upgrade that would stop an enabled unit. A directory stands for the host."""

import shlex
import subprocess
from pathlib import Path

import pytest

from systemd_units import FILES, systemd_units

pytestmark = pytest.mark.quick

UNITS = "etc/systemd/system"
PULL = "/usr/bin/streamdiff pull /srv/site --keyspace site"


class Host:
    def __init__(self, root: Path) -> None:
        self.root = root
        for name, text in systemd_units().items():
            self.write(f"lib/systemd/system/{name}", text)

    def write(self, path: str, text: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def enable(self, unit: str, target: str = "multi-user") -> Path:
        link = self.root / UNITS / f"{target}.target.wants" / unit
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(f"/{UNITS}/{unit}")
        return link

    def add_pull(self, variables: str) -> Path:
        self.write("etc/streamdiff/pull-site.env", variables)
        return self.enable("streamdiff-pull@site.service")

    def add_service(self, settings: str) -> Path:
        self.write(f"{UNITS}/own.service", f"[Service]\n{settings}\n")
        return self.enable("own.service")

    def refusal(self, arguments: str = "upgrade 0.10.0-1 0.11.0-1") -> str:
        variables = {"PATH": "/usr/bin:/bin", "DPKG_ROOT": str(self.root)}
        command = [FILES / "preinst", *arguments.split()]
        done = subprocess.run(command, env=variables, cwd=self.root, capture_output=True, text=True, timeout=60)
        assert (done.returncode, done.stdout) == (1 if done.stderr else 0, ""), done.stderr
        return done.stderr.replace(str(self.root), "")


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path / "a host")


def test_the_steps_upgrade_before_they_use_a_new_flag(host):
    link = host.add_pull('STREAMDIFF_OPTIONS="/srv/site --keyspace site --atomic --unattended"\n')
    lines = [line.strip() for line in host.refusal().strip().splitlines()]
    assert lines[0].startswith("streamdiff: streamdiff-pull@site.service runs `pull --atomic`")
    assert lines[1] == "1. systemctl disable streamdiff-pull@site.service"
    assert lines[2].startswith("2. Upgrade the package.")
    assert lines[3:5] == [
        "3. systemctl stop streamdiff-pull@site.service",
        "streamdiff deploy site /srv/site --or-newest --service",
    ]
    assert host.refusal("install 0.10.0-1 0.11.0-1")
    assert host.refusal("install") == host.refusal("abort-upgrade 0.11.0-1") == ""
    link.unlink()
    assert host.refusal() == ""


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("--follow --unattended --wait-for-keyspace", "site /srv/site --or-newest"),
        ("", "site /srv/site --or-newest --once"),
        ("--follow --at canary", "site:canary /srv/site"),
        ("--at=1.2.0", "site:1.2.0 /srv/site --once"),
        ("--follow --at @newest", "site /srv/site --at @newest"),
        ("--at v12 --archive", "site /srv/site --at v12 --archive --once"),
        ("--backup /b -v", "site /srv/site --backup /b -v --once"),
        ("--follow --repo=s3://b --trust /k", "site /srv/site --or-newest --from s3://b --trust /k"),
        ("--follow --exec 'a; b $$X' --rollback-on-failure", "site /srv/site --or-newest --exec 'a; b $$X'"),
        ("--follow --name %H --server ${SERVER}", "site /srv/site --or-newest --name %H --server ${SERVER}"),
    ],
)
def test_a_command_line_is_converted(host, old, new):
    host.add_service(f"ExecStart=-{PULL} \\\n# a comment\n  {old} --atomic")
    refusal = host.refusal()
    assert f"In /{UNITS}/own.service, replace that line with:\n" in refusal
    assert f" ExecStart=-/usr/bin/streamdiff deploy {new}\n" in refusal


@pytest.mark.parametrize(
    "variables",
    [
        "STREAMDIFF_OPTIONS=/srv/site --atomic --keyspace site",
        "STREAMDIFF_OPTIONS = '/srv/site\n  --atomic --keyspace site'\r\n",
        'STREAMDIFF_OPTIONS="/srv/site \\\n--atomic"\nSTREAMDIFF_KEYSPACE=site\n',
        "# it's old\nSTREAMDIFF_OPTIONS=/srv/old\nEMPTY=\nSTREAMDIFF_OPTIONS=/srv/site \\\n --keyspace=site --atomic\n",
    ],
)
def test_each_syntax_of_an_environment_file_is_read(host, variables):
    host.add_pull(variables)
    assert " streamdiff deploy site /srv/site --or-newest --service\n" in host.refusal()


def test_a_users_text_stays_text(host):
    hook = "echo 'a & b' $(touch ran) `touch ran` %i; é"
    host.add_pull(f'X=$(touch ran)\nSTREAMDIFF_OPTIONS="/srv/site --keyspace site --atomic --exec \\"{hook}\\""\n')
    [line] = [line for line in host.refusal().splitlines() if "streamdiff deploy" in line]
    assert shlex.split(line)[-3:] == ["--exec", hook, "--service"]
    assert not (host.root / "ran").exists()


def test_variables_are_spelled_out_for_a_unit(host):
    host.write("etc/own.env", "FLAGS=--atomic --exec 'echo \"$A\" 5%'\n")
    host.add_service(f"Environment=FLAGS=-v\nEnvironmentFile=-/etc/own.env\nExecStart={PULL} --follow $FLAGS")
    assert r'deploy site /srv/site --or-newest --exec "echo \"$$A\" 5%%"' in host.refusal()


def test_an_unknown_keyspace_is_not_guessed(host):
    host.add_pull("STREAMDIFF_OPTIONS=/srv/site --atomic --remote east\nSTREAMDIFF_KEYSPACE=site\n")
    assert "deploy <NAME> /srv/site --or-newest --remote east --service" in host.refusal()


@pytest.mark.parametrize("flags", ["--archive", "--accept-loss", "--exec 'a\x1bb'"])
def test_what_a_service_cannot_take_is_not_converted(host, flags):
    host.add_pull(f"STREAMDIFF_OPTIONS=/srv/site --keyspace site --atomic {flags}\n")
    assert "Set up `deploy NAME[:CHANNEL] DEST`" in host.refusal()


@pytest.mark.parametrize(
    ("settings", "new"),
    [
        (f"ExecStart=/bin/sh -c 'cd /srv&&{PULL} --exec \"a; b\" --atomic; true'", "`deploy NAME[:CHANNEL] DEST`"),
        (f"Environment='A=-v --atomic'\nExecStart=/bin/sh -c 'exec {PULL} $$A'", "`deploy NAME[:CHANNEL] DEST`"),
        (f"ExecStart={PULL} --atomic --at ${{AT}}", "`deploy NAME[:CHANNEL] DEST`"),
        (f"ExecStart={PULL} --atomic $UNKNOWN", "`deploy NAME[:CHANNEL] DEST`"),
        (f"ExecStartPre=flock /l {PULL} --atomic", "ExecStartPre=flock /l /usr/bin/streamdiff deploy site /srv/site"),
        ("ExecStart=streamdiff push /src --atomic --tag stable --move", "`publish SOURCE NAME:CHANNEL`"),
        ("ExecStop=streamdiff version rollback stable --in site", "`rollback NAME:CHANNEL`"),
    ],
)
def test_a_removed_command_is_found(host, settings, new):
    host.add_service(settings)
    assert new in host.refusal()


@pytest.mark.parametrize(
    "settings",
    [
        f"ExecStart={PULL} --follow\n#ExecStart={PULL} --atomic",
        f"Description={PULL} --atomic\nExecStart=/usr/bin/other pull --atomic",
        f"ExecStart={PULL} --exclude=--atomic ; streamdiff mirror site --atomic",
        "ExecStart=sh -c 'streamdiff push /src --atomic&&streamdiff version tag v1 stable --move'",
        "ExecStart=streamdiff deploy site /srv/site --exec 'git push --move'",
    ],
)
def test_a_command_that_remains_passes(host, settings):
    host.add_service(settings)
    host.add_pull("#STREAMDIFF_OPTIONS=/srv/docs --atomic\nSTREAMDIFF_OPTIONS=/srv/docs\n")
    assert host.refusal() == ""


def test_the_last_drop_in_decides(host):
    host.add_service(f"ExecStart={PULL}")
    host.write("lib/systemd/system/own.service.d/b.conf", f"[Service]\nExecStart=\nExecStart={PULL} --atomic")
    host.write(f"{UNITS}/own.service.d/a.conf", f"[Service]\nExecStart=\nExecStart={PULL}")
    assert "In /lib/systemd/system/own.service.d/b.conf," in host.refusal()
    (host.root / UNITS / "own.service.d/b.conf").symlink_to("/dev/null")
    assert host.refusal() == ""


def test_a_masked_unit_passes(host):
    host.add_pull("STREAMDIFF_OPTIONS=/srv/site --atomic\n")
    (host.root / UNITS / "streamdiff-pull@site.service").symlink_to("/dev/null")
    assert host.refusal() == ""


@pytest.mark.parametrize(("setting", "service"), [("", "nightly@"), ("Unit=other@%i.service", "other@")])
def test_the_service_of_an_enabled_timer_counts(host, setting, service):
    host.write(f"{UNITS}/nightly@.timer", f"[Timer]\nOnCalendar=daily\n{setting}\n")
    host.write(f"{UNITS}/{service}.service", "[Service]\nExecStart=streamdiff pull /srv/%i --keyspace %i --atomic\n")
    assert host.refusal() == ""
    host.enable("nightly@site.timer", "timers")
    refusal = host.refusal()
    assert f"{service}site.service runs" in refusal and "1. systemctl disable --now nightly@site.timer" in refusal
    assert "ExecStart=streamdiff deploy %i /srv/%i --or-newest --once\n" in refusal


def test_dpkg_keeps_the_former_release_until_the_unit_is_disabled(host, tmp_path):
    def install(release: str) -> int:
        tree = Host(tmp_path / release)
        fields = "Package: stand-in\nArchitecture: all\nMaintainer: test\nDescription: test\n"
        tree.write("DEBIAN/control", f"{fields}Version: {release}\n")
        tree.write("DEBIAN/preinst", (FILES / "preinst").read_text())
        tree.write("release", release)
        for path in ("DEBIAN", "DEBIAN/preinst"):
            (tree.root / path).chmod(0o755)
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree.root, tmp_path / "new.deb"], check=True)
        flags = [f"--root={host.root}", f"--log={tmp_path}/log", "--force-script-chrootless,not-root,bad-path"]
        return subprocess.run(["dpkg", *flags, "--install", tmp_path / "new.deb"]).returncode

    host.write("var/lib/dpkg/status", "")
    link = host.add_pull("STREAMDIFF_OPTIONS=/srv/site --atomic\n")
    assert install("0.10.0") == 0
    assert install("0.11.0") == 1
    assert (host.root / "release").read_text() == "0.10.0"
    assert "Status: install ok installed" in (host.root / "var/lib/dpkg/status").read_text()
    link.unlink()
    assert install("0.11.0") == 0
