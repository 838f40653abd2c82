"""The parts `pi4` and `pi5` of tools/package-check: the arm64 package, tarball and wheel on an emulated host."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import test_transcripts
from arm_check import KERNELS
from arm_host import TAP, emulated_host
from arm_processors import CORTEX_A72, CORTEX_A76
from arm_program import INSTRUCTIONS, instruction_probes
from isolated_network import IsolatedNetwork
from private_host import private_host
from streamdiff_tools import ROOT, Server, run
from tcp_proxy import Proxy
from test_transcripts import SUBNET

PACKAGE = Path(os.environ["ARM64_PACKAGE"])
KERNEL = KERNELS[os.environ["ARM64_BOARD"]]
PROCESSOR = {"pi4": CORTEX_A72, "pi5": CORTEX_A76}[os.environ["ARM64_BOARD"]]
ADDRESS = f"{SUBNET}.9"


def write_files(files):
    """The host has no Python, so this one's pip installs the wheel."""
    (files / "tarball").mkdir(parents=True)
    instruction_probes(files)
    for path in (PACKAGE, *(ROOT / f"tools/packaging/check-{name}" for name in ("common", "portable", "emulated"))):
        shutil.copy(path, files)
    tarball = PACKAGE.with_suffix(".tar.gz")
    subprocess.run(["tar", "-xf", tarball, "--strip-components=1", "-C", files / "tarball"], check=True)
    flags = ["--quiet", "--no-index", "--no-deps", "--platform=manylinux2014_aarch64", f"--target={files}/wheel"]
    subprocess.run([sys.executable, "-m", "pip", "install", *flags, os.environ["ARM64_WHEEL"]], check=True)
    return files


@pytest.fixture(scope="module")
def network():
    with IsolatedNetwork() as isolated:
        yield isolated


@pytest.fixture(scope="module")
def booted(network, tmp_path_factory):
    work = tmp_path_factory.mktemp("host")
    with emulated_host(PROCESSOR, KERNEL, write_files(work / "files"), network, work) as host:
        host.output(f"ip address add {ADDRESS}/24 dev eth0")
        host.output(f"apt-get install --yes --no-install-recommends /mnt/{PACKAGE.name}")
        yield host


@pytest.fixture
def host(booted):
    yield booted
    booted.output("systemctl stop 'streamdiff*'")
    # pytest shows this if the test has failed.
    print(booted.output("journalctl --lines=40"))


@contextlib.contextmanager
def connected(network, host, others):
    """Connects the emulated host to the other networks, which get the addresses from 2."""
    network.bridge(SUBNET, others)
    network.ip(f"link set {TAP} up master hub")
    host.output("ip neighbour flush all")
    try:
        yield
    finally:
        network.ip("link delete hub", *(f"link delete port{number}" for number, _ in enumerate(others, 2)))


def test_the_host_has_the_pages_and_instructions_of_its_board(host, capsys):
    assert host.output("uname -m; cut -d. -f1 /etc/debian_version; cat /proc/1/comm") == "aarch64\n12\nsystemd"
    assert host.output("getconf PAGESIZE") == str(KERNEL.page_size)
    listed = host.output("sed -n 's/^Features.*: //p' /proc/cpuinfo")
    assert INSTRUCTIONS.keys() & listed.split() == PROCESSOR.features
    for feature in INSTRUCTIONS:
        assert host.run(f"/mnt/{feature}").returncode == (0 if feature in PROCESSOR.features else 128 + signal.SIGILL)
    with capsys.disabled():
        print(f"\nLinux {host.output('uname -r')}, pages of {KERNEL.page_size} bytes, {PROCESSOR.model}: {listed}")


@pytest.mark.parametrize(("role", "unit"), [("web-1", "streamdiff-deploy@srv-site"), ("server", "streamdiff")])
def test_the_readme_works_with_the_host_as(role, unit, host, network):
    names = [name for name in ("server", "laptop", "web-1") if name != role]
    hosts_line = f"{ADDRESS if role == 'server' else f'{SUBNET}.2'} deploy.example.com"
    host.output(f"sed -i /example.com/d /etc/hosts; echo {hosts_line} >>/etc/hosts")
    with contextlib.ExitStack() as stack:
        others = {name: stack.enter_context(private_host(name, hosts_line)) for name in names}
        stack.enter_context(connected(network, host, [other.network for other in others.values()]))
        test_transcripts.test_the_transcript_leads_to_a_rollback_on_another_host(
            ROOT / "README.md", others | {role: host}
        )
        # A restart would hide a crash.
        state = host.output(f"systemctl show --property=SubState,NRestarts {unit}")
        assert set(state.split()) == {"SubState=running", "NRestarts=0"}


def test_the_controller_gets_the_kernels_measurements(host, network, tmp_path):
    """A trace has `rtt_ns` and the totals of bytes only from TCP_INFO."""
    server = Server(tmp_path / "data")
    with (
        server,
        connected(network, host, []),
        Proxy(server.address, listener=network.listen(host=f"{SUBNET}.1")) as proxy,
    ):
        host.output("mkdir numbers; seq 400000 >numbers/file")
        flags = f"--server {SUBNET}.1:{proxy.port} --insecure --codec none --rate-max 1MB --trace trace --json"
        host.output(f"streamdiff push numbers {flags} >pushed")
        run("pull", tmp_path / "copy", server=server)
    assert (tmp_path / "copy/file").read_text() == "".join(f"{number + 1}\n" for number in range(400_000))
    sent = json.loads(host.output("cat pushed"))["bytes_sent"]
    sample = json.loads(host.output("grep -w rtt_ns trace | tail -n 1"))
    assert 0 < sample["min_rtt_ns"] <= sample["rtt_ns"] < 10**10
    assert sent / 2 < sample["bytes_acknowledged"] < sent * 1.1


@pytest.mark.parametrize(("form", "libraries"), [("tarball", "lib"), ("wheel", "libexec")])
def test_the_portable_program_serves_and_transfers(host, form, libraries):
    # Without the setup that `init` may have left, as on a host that never had the package.
    host.output("rm -rf /etc/streamdiff/*")
    host.output(f"setpriv --reuid nobody --regid nogroup --clear-groups /mnt/check-emulated /mnt/{form} {libraries}")


def test_each_form_starts_at_random_addresses(host):
    """The other tests run without that, to save time."""
    programs = "{/usr,/mnt/tarball,/mnt/wheel}/bin/streamdiff"
    host.output("echo 2 >/proc/sys/kernel/randomize_va_space")
    versions = host.output(f"for program in {programs} {programs}; do $program --version; done").splitlines()
    assert [line.split()[0] for line in versions] == [PACKAGE.name.split("_")[1].split("-")[0]] * 6
