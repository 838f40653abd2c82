"""An emulated arm64 host with Debian 12 and systemd, which runs commands as a `PrivateHost` does."""

import base64
import contextlib
import select
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from arm_images import Kernel, disk_options, system_disk, write_disk
from arm_processors import Processor
from isolated_network import IsolatedNetwork
from streamdiff_tools import require

TAP = "emulated"
COMMAND_SECONDS = 500
START = """\
#!/bin/sh -e
cat >/etc/systemd/system/commands.service <<END
[Service]
User=root
Environment=LC_ALL=C.UTF-8 PACKAGE_CHECK=1
ExecStart=/mnt/commands
END
ln -s ../commands.service /etc/systemd/system/multi-user.target.wants
for unit in getty.target timers.target e2scrub_reap.service; do ln -s /dev/null /etc/systemd/system/$unit; done
echo emulated >/etc/hostname
echo '127.0.0.1 localhost emulated' >/etc/hosts
: >/etc/resolv.conf
exec /lib/systemd/systemd
"""
# Answers each line "COMMAND INPUT" on the virtual serial port with "STATUS OUTPUT". The texts are in Base64.
COMMANDS = """\
#!/bin/bash
cd
exec 3<>"$(echo /dev/vport*)"
echo 0 >&3
while read -r line input <&3; do
  base64 -d <<<"$input" | bash -c "$(base64 -d <<<"$line")" &>/run/output 3>&-
  echo "$? $(base64 -w0 /run/output)" >&3
done
"""


@dataclass
class EmulatedHost:
    emulator: subprocess.Popen[bytes]
    console: Path

    def run(self, line: str, paste: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a line of Bash in root's home directory. `stdout` has both streams."""
        assert self.emulator.stdin
        self.emulator.stdin.write(b"%s %s\n" % (base64.b64encode(line.encode()), base64.b64encode(paste.encode())))
        self.emulator.stdin.flush()
        return self.await_answer(line)

    def output(self, line: str) -> str:
        done = self.run(f"set -e -o pipefail; {line}")
        require(done.returncode == 0, f"{line}: exit {done.returncode}\n{done.stdout}")
        return done.stdout.strip()

    def await_answer(self, line: str) -> subprocess.CompletedProcess[str]:
        port = self.emulator.stdout
        assert port
        answer = port.readline() if select.select([port], [], [], COMMAND_SECONDS)[0] else b""
        if not answer:
            # A late answer would be taken for that of the next command.
            self.emulator.kill()
        require(
            answer, f"{line}: no answer; the console ends with:\n{self.console.read_text(errors='replace')[-4000:]}"
        )
        status, _, output = answer.partition(b" ")
        return subprocess.CompletedProcess(line, int(status), base64.b64decode(output).decode(errors="replace"))


@contextlib.contextmanager
def emulated_host(
    processor: Processor, kernel: Kernel, files: Path, network: IsolatedNetwork, work: Path
) -> Iterator[EmulatedHost]:
    """The host has the directory `files` at /mnt. Its eth0 leads to the interface TAP in `network`."""
    for name, script in (("start", START), ("commands", COMMANDS)):
        (files / name).write_text(script)
        (files / name).chmod(0o755)
    write_disk(work / "files.disk", files)
    console = work / "console"
    console.touch()
    command = [
        *processor.emulator("qemu-system-aarch64", work),
        *kernel.boot_options("/mnt/start"),
        *disk_options(system_disk(), 0, keeps_writes=False),
        *disk_options(work / "files.disk", 1, keeps_writes=True),
        *("-netdev", f"tap,id=net,ifname={TAP},script=no,downscript=no", "-device", "virtio-net-device,netdev=net"),
        *("-chardev", "stdio,id=port", "-device", "virtio-serial-device", "-device", "virtserialport,chardev=port"),
        *("-serial", f"file:{console}"),
    ]
    with network(lambda: subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)) as emulator:
        try:
            host = EmulatedHost(emulator, console)
            host.await_answer("the boot")
            host.output(f"date --set=@{time.time()}; ip link set eth0 up")
            yield host
        finally:
            emulator.kill()
