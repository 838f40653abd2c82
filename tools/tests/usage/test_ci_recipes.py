"""Runs the jobs of "Publish from CI" on fresh runners, with caches that behave as those of GitHub and GitLab."""

import json
import os
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest
import yaml

from background_command import BackgroundCommand
from initialized_server import InitializedServer
from local_files import write_tree
from manual_pages import MANUAL
from mishaps import weights
from streamdiff_tools import BINARY, ROOT

RECIPES = re.findall(r"```yaml\n(.*?)```", (MANUAL / "PublishFromCI.md").read_text(), re.S)
SUBJECT = "Fix $(prices) and `more`"
SIZE = 1_500_000


class Service:
    def __init__(self, work, host):
        self.work, self.jobs, self.caches = work, 0, {}
        (work / "package/bin").mkdir(parents=True)
        (work / "package/bin/streamdiff").symlink_to(Path(BINARY).resolve())
        with tarfile.open(work / "streamdiff.tar.gz", "w:gz") as tarball:
            tarball.add(work / "package", "streamdiff_amd64")
        self.settings = {
            "PACKAGE_URL": (work / "streamdiff.tar.gz").as_uri(),
            "SITE_TOKEN": host.invite("site", "--publish")["token"],
            "PREVIEW_TOKEN": host.invite("previews", "--publish")["token"],
        }

    def begin(self):
        """Makes a runner, whose checkout has the next step of a model."""
        self.jobs += 1
        self.home = self.work / f"runner-{self.jobs}"
        self.project = write_tree(self.home / "project", {"public/model": weights(1, SIZE, self.jobs)})
        (self.home / "temp").mkdir()
        self.variables = {
            "HOME": str(self.home),
            "PATH": "/usr/bin:/bin",
            "TMPDIR": str(self.home / "temp"),
            "CI": "true",
        }
        identity = "-c user.name=test -c user.email=test@example.com"
        self.shell(f'git init -q && git {identity} commit -q --allow-empty -m "$SUBJECT"', SUBJECT=SUBJECT)

    def shell(self, script, **variables):
        words = ["bash", "-e", "-o", "pipefail", "-c", script]
        options = {"cwd": self.project, "env": self.variables | variables, "capture_output": True, "text": True}
        done = subprocess.run(words, **options, timeout=120)
        if done.returncode:
            raise ChildProcessError(done.stderr)
        return done.stdout

    def save(self, key, directory, kind):
        self.caches[key] = shutil.make_archive(self.work / f"cache-{self.jobs}", kind, directory)


class GitHub(Service):
    def run(self, job):
        self.begin()
        [definition] = yaml.safe_load(RECIPES[job != "publish"])["jobs"].values()
        context = {f"{scope}.{name}": value for name, value in self.settings.items() for scope in ("vars", "secrets")}
        context |= {"github.run_id": self.jobs, "github.run_attempt": 1, "github.event.number": 7}
        paths = self.home / "paths"
        paths.touch()
        self.variables |= {"RUNNER_TEMP": str(self.home / "temp"), "GITHUB_PATH": str(paths)}
        printed, cache = "", None
        for written in definition["steps"]:
            step = json.loads(re.sub(r"\$\{\{ (\S+) \}\}", lambda name: str(context[name[1]]), json.dumps(written)))
            if "if" in step and step["if"].endswith("== 'closed'") != (job == "remove-preview"):
                continue
            if "run" in step:
                path = ":".join([*paths.read_text().split(), self.variables["PATH"]])
                printed = self.shell(step["run"], PATH=path, **step["env"])
            elif step["uses"].startswith("actions/cache"):
                cache = step["with"] | {"path": step["with"]["path"].replace("~", str(self.home))}
                for key in [key for key in self.caches if key.startswith(cache["restore-keys"])][-1:]:
                    shutil.unpack_archive(self.caches[key], cache["path"])
        if cache and cache["key"] not in self.caches:
            self.save(cache["key"], cache["path"], "tar")
        return printed


class GitLab(Service):
    def run(self, job):
        self.begin()
        self.shell("chmod -R a+w public")  # as GitLab checks files out
        jobs = yaml.safe_load(RECIPES[2].replace("$CI_PROJECT_DIR", str(self.project)))
        base, definition = jobs[jobs[job]["extends"]], jobs[job]
        known = {"CI_MERGE_REQUEST_IID": "7", "CI_COMMIT_SHORT_SHA": "1a2b3c4d", "CI_COMMIT_TITLE": SUBJECT}
        cache = definition.get("cache")
        if cache and cache["key"] in self.caches:
            shutil.unpack_archive(self.caches[cache["key"]], self.project / cache["paths"][0])
        script = "\n".join(base["before_script"] + definition["script"])
        printed = self.shell(script, **self.settings, **known, **base["variables"])
        if cache:
            self.save(cache["key"], self.project / cache["paths"][0], "zip")
        return printed


def is_patch(printed):
    return float(re.search(r"([\d.]+) kB sent", printed)[1]) < SIZE / 10_000


@pytest.mark.parametrize("kind", [GitHub, GitLab])
def test_the_second_job_sends_a_patch_and_a_preview_comes_and_goes(kind, tmp_path):
    with InitializedServer(tmp_path) as host:
        service = kind(tmp_path, host)
        with pytest.raises(ChildProcessError, match="expected 1 machine"):
            service.run("publish")
        (tmp_path / "machine.token").write_text(host.invite("site")["token"])
        deploy = ["deploy", "site", tmp_path / "web", "--token-file", tmp_path / "machine.token"]
        with BackgroundCommand(tmp_path, *deploy):
            host.operate("rollout", "wait", "stable", "--count=1", "--keyspace=site")
            service.run("publish")
            for _ in range(2):
                assert is_patch(service.run("publish"))
        assert SUBJECT in host.operate("version", "log", "site").stdout
        service.run("preview")
        assert is_patch(service.run("preview")) and "pr-7" in host.operate("status", "previews").stdout
        service.run("remove-preview")
        assert "pr-7" not in host.operate("status", "previews").stdout


def test_the_workflows_pass_actionlint_and_use_the_tested_swift(tmp_path):
    own = sorted((ROOT / ".github/workflows").iterdir())
    assert len(own) == 2
    assert all(f"swift:{(ROOT / '.swift-version').read_text().strip()}-" in path.read_text() for path in own)
    linter = shutil.which("actionlint", path=f"{ROOT}/.conda-tools/bin:{os.environ['PATH']}")
    if not linter:
        pytest.skip("tools/setup has not installed actionlint")
    write_tree(tmp_path, {"publish.yml": RECIPES[0].encode(), "preview.yml": RECIPES[1].encode()})
    subprocess.run([linter, *own, *tmp_path.glob("*.yml")], cwd=tmp_path, check=True)


def test_setup_refuses_a_swift_that_is_too_old(tmp_path):
    write_tree(tmp_path, {"swift": b"#!/bin/sh\necho 'Swift version 5.10.1 (swift-5.10.1-RELEASE)'\n"})
    (tmp_path / "swift").chmod(0o755)
    variables = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run([ROOT / "tools/setup", "build"], env=variables, capture_output=True, text=True)
    assert done.returncode == 1 and "Swift 5.10.1 is too old" in done.stderr
