"""What the models of GitHub and GitLab share: a repository, the project's settings, and a fresh runner for each job."""

import re
import subprocess
import tarfile
import tempfile
from dataclasses import dataclass
from pathlib import Path

from local_files import write_tree
from manual_pages import MANUAL
from streamdiff_tools import BINARY

PAGE = (MANUAL / "BuildsAndCI.md").read_text()
SUBJECT = "Fix $(prices) and `more`"
# The user's own commands. `public` exists only after the build.
BUILD = "cp -R pages public"
TESTS = "test ! -e failing"


def holds(condition, variable, lookup):
    """Evaluates a condition of either service. `variable` is the pattern of a name, and `lookup` gives its value."""
    operators = {"&&": "and", "||": "or", "==": "==", "!=": "!=", "(": "(", ")": ")"}
    words = []
    for token in re.findall(r"""'[^']*'|"[^"]*"|[()]|[^\s()]+""", condition):
        if token[0] in "'\"":
            words.append(repr(token[1:-1]))
        elif re.fullmatch(variable, token):
            words.append(repr(lookup(token)))
        else:
            words.append(operators[token])
    return bool(eval(" ".join(words)))


@dataclass
class Result:
    """`status` is success, failed, skipped, or the reason why the service has not started the job."""

    status: str
    output: str = ""


class Project:
    """A Git repository, and the settings that the manual asks for."""

    def __init__(self, work, host):
        self.work, self.host = work, host
        self.repository = work / "repository"
        subprocess.run(["git", "init", "-q", self.repository], check=True)
        (work / "package/bin").mkdir(parents=True)
        (work / "package/bin/streamdiff").symlink_to(Path(BINARY).resolve())
        with tarfile.open(work / "streamdiff.tar.gz", "w:gz") as tarball:
            tarball.add(work / "package", "streamdiff_amd64")
        self.variables = {"PACKAGE_URL": (work / "streamdiff.tar.gz").as_uri()}
        self.secrets = {
            "SITE_TOKEN": host.invite("site", "--publish")["token"],
            "PREVIEW_TOKEN": host.invite("previews", "--publish")["token"],
        }

    def commit(self, content, fails_tests=False):
        write_tree(self.repository, {"pages/content": content})
        (self.repository / "failing").unlink(missing_ok=True)
        if fails_tests:
            (self.repository / "failing").touch()
        git = ["git", "-C", self.repository, "-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run([*git, "add", "--all"], check=True)
        subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", SUBJECT], check=True)
        return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()

    def has_preview(self, number):
        return f'"pr-{number}"' in self.host.operate("version", "log", "previews", "--json", code=None).stdout


class Runner:
    """An empty disk. `shell` is the command with which the service runs a script."""

    def __init__(self, project, shell, umask):
        self.project, self.shell, self.umask = project, shell, umask
        self.home = Path(tempfile.mkdtemp(prefix="runner-", dir=project.work))
        self.workspace, self.temp = self.home / "project", self.home / "temp"
        self.workspace.mkdir()
        self.temp.mkdir()
        self.variables = {"HOME": str(self.home), "PATH": "/usr/bin:/bin", "TMPDIR": str(self.temp), "CI": "true"}

    def run(self, script, variables=None):
        done = subprocess.run(
            [*self.shell, "-c", script],
            cwd=self.workspace,
            env=self.variables | (variables or {}),
            umask=self.umask,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
        )
        return Result("failed" if done.returncode else "success", done.stdout)

    def check_out(self, commit):
        done = self.run(f"git clone -q -n {self.project.repository} . && git checkout -q {commit}")
        assert done.status == "success", done.output
