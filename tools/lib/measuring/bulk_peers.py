"""First copies of a tree with other programs. Each ends with a sync, because StreamDiff's copies are durable too."""

import os
import socket
import subprocess
from pathlib import Path

from bulk_trial import Trial
from rsync import Rsync
from shipping import require_equal
from streamdiff_tools import require


def copy_with_rsync(trial: Trial, tree: Path) -> None:
    lab = trial.lab
    daemon = Rsync(trial.work, lab.right.address, lab.right.command, lab.left.command)
    trial.resources.callback(daemon.stop)
    with trial.timed():
        daemon.push(tree, "-az", "--zc=zstd")
        os.sync()
    require_equal(tree, daemon.target)


def copy_with_tar(trial: Trial, tree: Path) -> None:
    """The two pipelines write to and read from one TCP connection directly."""

    def start(pipeline: str, directory: Path, stdin: int | None, stdout: int | None) -> subprocess.Popen[bytes]:
        command = ["bash", "-o", "pipefail", "-c", pipeline]
        return subprocess.Popen(command, cwd=directory, stdin=stdin, stdout=stdout)

    copy = trial.work / "copy"
    copy.mkdir()
    with trial.lab.right.entered():
        listener = trial.resources.enter_context(socket.create_server((trial.lab.right.address, 0)))
    with trial.lab.left.entered():
        sending = trial.resources.enter_context(socket.socket())
    with trial.timed():
        sending.connect(listener.getsockname())
        with sending:
            sender = start("tar -c . | zstd -q --adapt", tree, None, sending.fileno())
        with listener.accept()[0] as receiving:
            receiver = start("zstd -q -d | tar -x", copy, receiving.fileno(), None)
        # A wait with a timeout polls, and would add up to 50 ms.
        codes = [sender.wait(), receiver.wait()]
        os.sync()
    require(codes == [0, 0], f"the pipelines of tar and zstd exited with {codes}")
    require_equal(tree, copy)
