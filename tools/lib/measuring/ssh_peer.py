"""rsync over ssh, with an sshd and keys of its own in a host of a lab."""

import getpass
import shlex
import subprocess
from pathlib import Path

from lab import Lab
from rsync import Rsync
from streamdiff_tools import require, wait_until

# The lab's host has no other server.
PORT = 2222
AES_GCM = "aes128-gcm@openssh.com"


class RsyncOverSSH(Rsync):
    """Without `cipher`, ssh chooses its default."""

    def __init__(self, work: Path, lab: Lab, cipher: str | None = None) -> None:
        self.target = work / "rsync-target"
        self.target.mkdir()
        self.client = lab.left.command
        account = f"{getpass.getuser()}@{lab.right.address}"
        self.url = f"{account}:{self.target}/"
        # One key identifies both ends.
        key, known_hosts = work / "ssh-key", work / "known_hosts"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        known_hosts.write_text(f"[{lab.right.address}]:{PORT} {key.with_suffix('.pub').read_text()}")
        Path("/run/sshd").mkdir(exist_ok=True)
        settings = (f"ListenAddress={lab.right.address}", f"AuthorizedKeysFile={key}.pub", "StrictModes=no")
        settings_flags = (f"-o{each}" for each in (*settings, "PidFile=none", "PasswordAuthentication=no"))
        serving = ("/usr/sbin/sshd", "-D", "-f", "/dev/null", "-h", key, "-p", PORT, *settings_flags)
        self.process = subprocess.Popen(lab.right.command(*serving))
        self.ssh = ["ssh", "-F", "none", "-i", str(key), "-p", str(PORT), f"-oUserKnownHostsFile={known_hosts}"]
        self.ssh += ["-oBatchMode=yes", *(["-c", cipher] if cipher else [])]

        def accepts_key() -> bool:
            require(self.process.poll() is None, f"sshd ended with {self.process.returncode}")
            return subprocess.run(self.client(*self.ssh, account, "true"), capture_output=True).returncode == 0

        wait_until(accepts_key, 30, "sshd")

    def copy(self, *arguments: object) -> int:
        return int(super().copy("-e", shlex.join(self.ssh), *arguments))
