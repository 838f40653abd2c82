"""Replays the compose file and the sidecar manifest, with the manual's commands and a directory for each volume."""

import contextlib
import http.client
import json
import os
import re
import shlex
import shutil
import subprocess

import pytest
import yaml

from background_command import BackgroundCommand
from local_files import write_tree
from manual_pages import MANUAL
from object_stores import Nginx
from streamdiff_tools import BINARY, ROOT, free_port, run, wait_until

PACKAGING = ROOT / "tools/packaging"
DOCKERFILE = (PACKAGING / "Dockerfile").read_text()
SERVICES = yaml.safe_load((PACKAGING / "compose.yaml").read_text())["services"]
SETTINGS, DEPLOYMENT = yaml.safe_load_all((PACKAGING / "sidecar.yaml").read_text())
POD = DEPLOYMENT["spec"]["template"]["spec"]
SIDECAR = POD["initContainers"][0]


def instruction(name):
    return re.search(rf"^{name} (.*)", DOCKERFILE, re.M)[1]


def commands(heading):
    return re.search(rf"### {heading}\n.*?```sh\n(.*?)```", (MANUAL / "Install.md").read_text(), re.S)[1].splitlines()


class Engine(contextlib.ExitStack):
    def __init__(self, work):
        super().__init__()
        self.work, self.port = work, free_port()
        for volume in ("data", "setup", "ca", "deploy", "token"):
            (work / volume).mkdir()
        target, link = re.search(r"ln -s (\S+) (\S+)", DOCKERFILE).groups()
        os.symlink(self.local(target), self.local(link))

    def local(self, word):
        word = word.replace("deploy.example.com", "localhost:7400").replace("0.0.0.0", "127.0.0.1")
        return re.sub(r"^/", f"{self.work}/", word.replace(":7400", f":{self.port}"))

    def command(self, words):
        return [BINARY if word == "streamdiff" else self.local(word) for word in words]

    @contextlib.contextmanager
    def mounts(self, service):
        """Hides the volumes that the service does not mount."""
        hidden = {"data", "setup", "ca"} - {each.split(":")[0] for each in SERVICES[service]["volumes"]}
        for volume in hidden:
            (self.work / volume).rename(self.work / f"{volume}.hidden")
        yield
        for volume in hidden:
            (self.work / f"{volume}.hidden").rename(self.work / volume)

    def start(self, arguments):
        return self.enter_context(BackgroundCommand(self.work, *self.command(arguments)))

    def follow(self, heading):
        for line in commands(heading):
            output = None
            # Each file that these commands write holds a secret.
            if private := re.fullmatch(r"\(umask 077; (.*) > (\S+)\)", line):
                line, output = private.groups()
            assert " > " not in line
            match [word for word in shlex.split(line) if word not in ("--rm", "-T")]:
                case ["docker", "compose", "run", "--entrypoint", program, service, *words]:
                    self.run(service, [program, *words], output)
                case ["docker", "compose", "run", service, *words]:
                    self.run(service, SERVICES[service]["entrypoint"] + words, output or f"{service}.out")
                case ["docker", "compose", "up", "-d"]:
                    with self.mounts("server"):
                        self.server = self.start(json.loads(instruction("CMD")))
                        run("status", "--wait", "--token-file", self.work / "init.out")
                case ["kubectl", "create", "secret", "generic", name, source]:
                    assert name in [each.get("secret", {}).get("secretName") for each in POD["volumes"]]
                    _, key, file = source.split("=")
                    shutil.copy(self.work / file, self.work / "token" / key)
                case ["kubectl", "apply", "-f", manifest] if ROOT / manifest == PACKAGING / "sidecar.yaml":
                    self.sidecar = self.start(SIDECAR["args"])
                case _:
                    pytest.fail(f"unknown command: {line}")

    def run(self, service, words, output):
        with self.mounts(service), (self.work / output).open("w") as file:
            subprocess.run(self.command(words), stdout=file, check=True, timeout=60)

    def has_started(self):
        return subprocess.run(self.command(SIDECAR["startupProbe"]["exec"]["command"])).returncode == 0


@pytest.mark.quick
def test_a_server_from_compose_feeds_a_sidecar(tmp_path, monkeypatch):
    with Engine(tmp_path) as engine:
        name, value = instruction("ENV").split("=")
        monkeypatch.setenv(name, engine.local(value))
        engine.follow("Run a server with Compose")
        assert "ca:/ca" not in SERVICES["server"]["volumes"]
        assert (tmp_path / "setup/ca.key").is_symlink() and "PRIVATE KEY" in (tmp_path / "ca.key").read_text()
        again = subprocess.run(engine.command([*SERVICES["init"]["entrypoint"], "localhost"]), capture_output=True)
        assert again.returncode == 5 and (tmp_path / "ca/ca.key").read_text() == (tmp_path / "ca.key").read_text()

        engine.follow("Run deploy as a sidecar")
        engine.sidecar.wait_until(engine.sidecar.stderr.read_text, "the sidecar to wait for a version")
        assert not engine.has_started()
        operator = ("--token-file", tmp_path / "init.out")
        page = tmp_path / "deploy/site/current/index.html"
        run("publish", write_tree(tmp_path / "public", {"index.html": b"one"}), "site", *operator)
        wait_until(engine.has_started, 60, "the startup probe")
        assert page.read_text() == "one"
        run("publish", write_tree(tmp_path / "public", {"index.html": b"two"}), "site", *operator)
        wait_until(lambda: page.read_text() == "two", 60, "the second version")

        engine.sidecar.process.terminate()
        engine.sidecar.process.wait(60)
        run("health", "site", *operator)


def test_the_sidecars_nginx_redirects_without_its_own_port_and_scheme(tmp_path):
    block = re.fullmatch(r"server \{(.*)\}\n", SETTINGS["data"]["default.conf"], re.S)[1]
    directives = re.sub(r"^ *(listen|root) .*", "", block, flags=re.M)
    site = write_tree(tmp_path / "site", {"pages/index.html": b"page"})
    with Nginx(tmp_path / "nginx", site, directives=directives) as nginx:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", nginx.port, timeout=60)) as connection:
            connection.request("GET", "/pages", headers={"Host": "www.example.com"})
            response = connection.getresponse()
    assert (response.status, response.headers["Location"]) == (301, "/pages/")


@pytest.mark.quick
def test_the_examples_name_this_release():
    version = run("--version").stdout.split()[-1]
    for path in [*PACKAGING.glob("*.yaml"), MANUAL / "Install.md"]:
        assert set(re.findall(r"streamdiff:(\d+\.\d+\.\d+)", path.read_text())) == {version}, path
