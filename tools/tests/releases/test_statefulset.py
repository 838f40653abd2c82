"""Replays the StatefulSet's command, and the commands of its manual page, with one process for each pod."""

import contextlib
import os
import pathlib
import re
import shlex
import shutil
import ssl
import subprocess
import urllib.request

import pytest

from broken_disk_shim import shim
from streamdiff_tools import BINARY, ROOT, free_port, run, wait_until

MANIFEST = (ROOT / "tools/packaging/statefulset.yaml").read_text()
COMMAND = " ".join(re.search(r"- >-\n((?: {14}.*\n)+)", MANIFEST)[1].split())
MEMBER_VARIABLES, ADMIN_VARIABLES = (
    dict(re.findall(r'\{name: (STREAMDIFF_\w+), value: "?([^"}]+)', part))
    for part in MANIFEST.split("kind: Deployment")
)
PAGE = (ROOT / "Sources/Documentation/Groups.md").read_text()


class Cluster:
    """Gives each pod a loopback address, a name and a directory, and acts out the page's kubectl commands."""

    def __init__(self, work):
        self.work = work
        self.ports = {"7400": free_port(), "7401": free_port()}
        self.pods = {}
        (work / "zone").mkdir()
        for pod in range(5):
            (work / f"zone/streamdiff-{pod}.streamdiff").write_text(f"{self.address(pod)} 0")
        for service in ("streamdiff", "streamdiff-client"):
            (work / "zone" / service).write_text(f"{self.address(2)} 0")
        self.environment = {
            **os.environ,
            "PATH": f"{pathlib.Path(BINARY).parent}:{os.environ['PATH']}",
            "LD_PRELOAD": str(shim(work, pathlib.Path(__file__).parents[1] / "shims/fake_dns.c")),
            "FAKE_DNS": str(work / "zone"),
        }

    @staticmethod
    def address(pod):
        return f"127.0.1.{pod + 1}"

    def local(self, text, pod):
        text = re.sub(r":(740[01])\b", lambda port: f":{self.ports[port[1]]}", text)
        return text.replace("0.0.0.0", self.address(pod)).replace("/data/", f"volume-{pod}/")

    def inside(self, pod):
        variables = {name: value.replace("/tls/", "streamdiff-tls/") for name, value in MEMBER_VARIABLES.items()}
        server = self.local(f"streamdiff-{pod}.streamdiff:7400", pod)
        return {**self.environment, **variables, "HOSTNAME": f"streamdiff-{pod}", "STREAMDIFF_SERVER": server}

    def start(self, *pods):
        for pod in pods:
            (self.work / f"volume-{pod}/lost+found").mkdir(parents=True, exist_ok=True)
            with open(self.work / f"pod-{pod}.log", "ab") as log:
                command = ["/bin/sh", "-c", self.local(f"{COMMAND} --election 2s", pod)]
                self.pods[pod] = subprocess.Popen(command, cwd=self.work, env=self.inside(pod), stdout=log, stderr=log)
        self.wait_for("/livez", *pods)

    def kill(self, *pods):
        for pod in pods:
            process = self.pods.pop(pod)
            process.kill()
            process.wait()

    def lose_volumes(self, *pods):
        self.kill(*pods)
        for pod in pods:
            shutil.rmtree(self.work / f"volume-{pod}")
            (self.work / f"pod-{pod}.log").unlink()
        self.start(*pods)

    def log(self, pod):
        return (self.work / f"pod-{pod}.log").read_text()

    def probe(self, pod, path):
        """As the kubelet, which neither checks the server's certificate nor has one."""
        assert self.pods[pod].poll() is None, self.log(pod)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        with contextlib.suppress(OSError), opener.open(self.local(f"https://0.0.0.0:7401{path}", pod), timeout=10):
            return True
        return False

    def wait_for(self, path, *pods):
        wait_until(lambda: all(self.probe(pod, path) for pod in pods), 60, f"{path} of pods {pods}", pause=0.2)

    def shell(self, line, environment):
        done = subprocess.run(["bash", "-c", line], cwd=self.work, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{line}: {done.stderr}"
        return done.stdout

    def execute(self, pod, line):
        return self.shell(self.local(line, pod), self.inside(pod))

    def administer(self, line):
        variables = {
            name: self.local(value, 0).replace("/tls/", "streamdiff-admin/") for name, value in ADMIN_VARIABLES.items()
        }
        return self.shell(self.local(line, 0), {**self.environment, **variables})

    def follow(self, heading):
        """Runs the commands in a section of the page."""
        for line in re.search(rf"## {heading}\n.*?```sh\n(.*?)```", PAGE, re.DOTALL)[1].splitlines():
            match shlex.split(line):
                case ["streamdiff", *_]:
                    self.shell(line, self.environment)
                case ["kubectl", "create", "secret", "generic", name, files]:
                    self.shell(f"mkdir {name} && cp {files.removeprefix('--from-file=')} {name}", self.environment)
                case ["kubectl", "apply", *_]:
                    self.start(0, 1, 2)
                    self.wait_for("/readyz", 0, 1, 2)
                case ["kubectl", "scale", *_, "--replicas=5"]:
                    self.start(3, 4)
                case ["kubectl", "exec", "deploy/streamdiff-admin", "--", *words]:
                    self.administer(shlex.join(words))
                case _:
                    pytest.fail(f"unknown command: {line}")

    def voters(self):
        return re.findall(r"^ *(\d) .* voter ", self.administer("streamdiff member list"), re.MULTILINE)


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        cluster.follow("Create the group")
        yield cluster
    finally:
        cluster.kill(*cluster.pods)


def test_one_command_line_survives_a_lost_volume_and_growth(cluster):
    cluster.administer("streamdiff put k v --server streamdiff:7400")
    assert cluster.execute(0, "streamdiff status").startswith("member 1")
    names = cluster.shell("openssl x509 -in certs/node.crt -noout -ext subjectAltName", cluster.environment)
    assert "DNS:localhost" in names and "IP Address:127.0.0.1" in names

    cluster.lose_volumes(1)
    wait_until(lambda: "`streamdiff member remove 2`" in cluster.log(1), 60, "the advice to replace node 2")
    # With the emptied pod's vote, node 1 would have a quorum.
    cluster.kill(2)
    wait_until(lambda: not cluster.probe(0, "/readyz"), 60, "node 1 to lose its leader", pause=0.2)
    assert cluster.probe(1, "/livez") and not cluster.probe(1, "/readyz")
    cluster.start(2)
    cluster.wait_for("/readyz", 0, 2)

    cluster.follow("Replace a lost volume")
    cluster.follow("Grow to five")
    assert cluster.voters() == list("12345")
    cluster.kill(*cluster.pods)
    cluster.start(*range(5))
    cluster.wait_for("/readyz", *range(5))
    for pod in range(5):
        assert cluster.execute(pod, "streamdiff get k --consistency local") == "v"
        assert "has no effect" not in cluster.log(pod)

    # All founders lose their volumes while the later members still have the data.
    cluster.lose_volumes(0, 1, 2)
    for pod in range(3):
        advice = f"`streamdiff member remove {pod + 1}`"
        wait_until(lambda pod=pod, advice=advice: advice in cluster.log(pod), 60, "the founders to find the group")
        assert not cluster.probe(pod, "/readyz")


def test_the_secret_lets_the_members_admit_and_revoke_tokens(cluster):
    cluster.administer("streamdiff put k v")
    invite = cluster.local("streamdiff invite --setup certs --server streamdiff-client:7400", 0)
    cluster.shell(f"{invite} default --name web > token", cluster.environment)
    assert cluster.shell("streamdiff get k --token-file token", cluster.environment) == "v"
    cluster.shell(f"{invite} --revoke web", cluster.environment)
    cluster.shell("! streamdiff get k --token-file token", cluster.environment)
    assert "web" not in (cluster.work / "streamdiff-tls/roles.conf").read_text()


def test_a_list_of_one_cannot_tell_whether_the_group_exists(tmp_path):
    flags = ("--listen=127.0.0.1:0", "--node-id=1", "--peers=1=127.0.0.1:1", "--join")
    refused = run("serve", "--data-dir", tmp_path / "data", *flags, codes=(5, 64))
    assert "list all founding members" in refused.stderr
