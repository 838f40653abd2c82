"""Hosts in namespaces, on which root can run `init` and `deploy --service` without changing the real host."""

import contextlib
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from isolated_network import IsolatedNetwork
from streamdiff_tools import BINARY, require

VARIABLES = ["PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/run/home", "STREAMDIFF_LOG_PREFILL=off"]
# It runs as the first process of the namespaces, so the kernel ends the host's services when it exits.
BOOT = """
hostname "$1"
umask 022
for directory in /run /srv /var/lib /var/log; do mount -t tmpfs -o mode=755 private $directory; done
mkdir -p /run/bin /run/home /run/systemd/system
cp -a /etc /run/etc
mount --bind /run/etc /etc
rm -rf /etc/streamdiff /etc/systemd/system /etc/hosts
mkdir -p /etc/systemd/system
if [ -d /lib/systemd/system ]; then mount -t tmpfs private /lib/systemd/system; fi
printf '127.0.0.1 localhost\\n%s\\n' "$2" > /etc/hosts
touch /run/bin/streamdiff
mount --bind "$3" /run/bin/streamdiff
install "$4" /run/bin/systemctl
printf '#!/bin/sh\\nexec "$@"\\n' > /run/bin/sudo
chmod +x /run/bin/sudo
echo ready
exec cat
"""
SYSTEMCTL = Path(__file__).with_name("systemctl-stand-in")


@dataclass
class PrivateHost:
    network: IsolatedNetwork
    pid: int

    def run(self, line: str, paste: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a line of Bash in the home directory. `stdout` has both streams, as a terminal would."""
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--uts", "--net"]
        enter.append(f"--pid=/proc/{self.pid}/ns/pid_for_children")
        command = [*enter, "env", "-i", *VARIABLES, "bash", "--norc", "-c", f"umask 022; cd; {line}"]
        return subprocess.run(
            command, input=paste, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=180
        )


@contextlib.contextmanager
def private_host(name: str, hosts_line: str) -> Iterator[PrivateHost]:
    """`hosts_line` goes into the host's /etc/hosts."""
    unshare = ["unshare", "--uts", "--pid", "--mount-proc", "--kill-child"]
    command = [*unshare, "sh", "-ec", BOOT, "-", name, hosts_line, BINARY.resolve(), SYSTEMCTL]
    with (
        IsolatedNetwork() as network,
        network(subprocess.Popen, command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
    ):
        require(process.stdout and process.stdout.readline() == b"ready\n", f"the host {name} did not start")
        yield PrivateHost(network, process.pid)
