"""Groups with TLS: the manual's commands, peers and repairs, and changes under load."""

import os
import random
import subprocess

from altered_state import Alteration
from certificates import Authority, replace_file
from load import Load
from manual_pages import MANUAL
from page_examples import steps_of
from replica_group import Group
from streamdiff_tools import BINARY, Server, run, wait_until


def test_a_group_with_the_manuals_certificates_admits_curl_and_survives_its_leader(tmp_path):
    issue, *_ = [step for step in steps_of((MANUAL / "Security.md").read_text()) if "certs init" in step.commands]
    environment = {**os.environ, "PATH": f"{BINARY.parent}:{os.environ['PATH']}", "no_proxy": "*"}
    subprocess.run(["bash", "-ec", issue.commands], cwd=tmp_path, env=environment, check=True)
    certs = tmp_path / "certs"

    def flags(name):
        return [f"--tls-ca={certs}/ca.crt", f"--tls-cert={certs}/{name}.crt", f"--tls-key={certs}/{name}.key"]

    group = Group(tmp_path)
    group.client_flags = flags("admin")
    for replica in group.replicas:
        replica.arguments += tuple(flags("node"))
    with group:
        run("put", "greeting", "hello", server=group)
        leader = group.leader()
        curl = ["curl", "-sS", "--cacert", "ca.crt", "--cert", "admin.crt", "--key", "admin.key", "-D", "-"]
        curl += ["-H", "content-type: application/grpc", "-H", "te: trailers", "--data-binary", "@-"]
        curl.append(f"https://{leader.address}/grpc.health.v1.Health/Check")
        answer = subprocess.run(curl, input=bytes(5), cwd=certs, env=environment, capture_output=True, check=True)
        assert b"grpc-status: 0" in answer.stdout
        leader.kill()
        run("put", "after", "failover", server=group)
        assert "hello" in run("get", "greeting", server=group).stdout


def test_repairs_redirects_and_a_locked_out_member(tmp_path):
    authority = Authority(tmp_path / "certs")
    group = Group(tmp_path)
    group.client_flags = authority.client("alice").flags
    for replica in group.replicas:
        replica.arguments += tuple(authority.node(f"n{replica.number}").flags)
    first, *others = group.replicas
    with group:
        run("put", "k", "v", server=group)
        group.agreed()
        first.stop()
        Alteration(tmp_path).alter_value(first, b"k")
        group.rejoin(first)
        run("verify", "--deep", *group.client_flags, server=first, codes=None)
        wait_until(lambda: (now := group.status(first)) and now["counters"]["copies_taken"], 60, "a repair", pause=0.1)
        group.agreed()

        # Open connections survive a new certificate, so the leader keeps leading with one for another host.
        # It takes that one only in place of a certificate that the others refuse too.
        leader = group.leader()
        follower = next(replica for replica in group.replicas if replica is not leader)
        files = authority[f"n{leader.number}"]
        original = {path: path.read_bytes() for path in (files.certificate, files.key)}
        files.install(authority.node("interim"))
        wait_until(lambda: "reloaded" in leader.log_text(), 30, "the reload")
        replace_file(authority.roles, b"deny = interim")
        files.install(authority.node("elsewhere", "elsewhere.test"))
        wait_until(lambda: "name=elsewhere" in leader.log_text(), 30, "the second reload")
        run("status", "--server", f"{leader.address},{follower.address}", *group.client_flags)
        done = run("member", "list", *group.client_flags, server=follower, codes=(0, 5))
        assert "host name 127.0.0.1" in done.stderr or group.status(follower)["leader"] != leader.number
        for path, content in original.items():
            replace_file(path, content)
        group.agreed()

        # The others dial node 1, so they have to check the side that accepts.
        replace_file(authority.roles, b"deny = n1")
        wait_until(lambda: all("n1 (locked out" in each.log_text() for each in others), 30, "the lockout")
        wait_until(lambda: group.observe(first)["role"] != "leader", 30, "node 1 not to lead")
        run("put", "secret", "v", "--server", ",".join(each.address for each in others), *group.client_flags)
        run("get", "secret", "--consistency=local", *group.client_flags, server=first, codes=(1,))
        replace_file(authority.roles, b"")
        group.agreed()


def test_a_joining_member_needs_a_certificate_of_the_groups_ca(tmp_path):
    authority = Authority(tmp_path / "certs")
    foreign = Authority(tmp_path / "other").node().trusting(authority.ca)
    with (
        Server(tmp_path / "first", *authority.node().flags) as first,
        Server(tmp_path / "second", *foreign.flags, "--join", "--node-id=2") as second,
    ):
        first.client_flags = authority.client("alice").flags
        assert "unknown CA" in run("member", "add", f"2={second.address}", server=first, codes=(5,)).stderr
        foreign.install(authority.node("second"))
        wait_until(lambda: "reloaded" in second.log_text(), 30, "the reload")
        run("member", "add", f"2={second.address}", server=first)
        run("member", "promote", "2", server=first)
        run("put", "k", "v", server=first)


class Clients(Load):
    """Puts, gets and pushes by the command-line client. The first one that fails ends the test."""

    def __init__(self, group, directory):
        super().__init__(self.put, self.push, pause=0.2)
        self.group = group
        self.directory = directory
        directory.mkdir()

    def put(self):
        number = self.rounds[0]
        run("put", f"key-{number}", number, server=self.group)
        assert run("get", f"key-{number}", server=self.group).stdout.strip() == str(number)

    def push(self):
        """The rate keeps a push open for most of the time, at little cost."""
        (self.directory / "file").write_bytes(random.Random(self.rounds[1]).randbytes(200_000))
        run("push", self.directory, "--keyspace=files", "--rate-max=300kB", server=self.group)

    def advance(self, rounds=1):
        """Waits until the commands that are running now have ended."""
        super().advance(rounds)


def test_moving_to_tls_and_replacing_the_ca_fail_no_call(group, tmp_path):
    old, new = Authority(tmp_path / "old"), Authority(tmp_path / "new")
    node, alice = old.node(), old.client("alice")

    def restart_each(*flags):
        for replica in group.replicas:
            assert replica.stop() == 0
            replica.arguments += flags
            group.rejoin(replica)
            load.advance()

    def wait_for_reload(count):
        for replica in group.replicas:
            wait_until(lambda r=replica: r.log_text().count("reloaded the TLS") == count, 30, "a reload")
        load.advance()

    with Clients(group, tmp_path / "source") as load:
        restart_each(*node.flags, "--tls=optional")
        group.client_flags = alice.flags
        load.advance()
        restart_each("--tls=required")
        run("status", "--server", group.address, codes=(5,))

        replace_file(old.ca, old.ca.read_bytes() + new.ca.read_bytes())
        wait_for_reload(1)
        node.install(new.node())
        alice.install(new.client("alice"))
        wait_for_reload(2)
        retired = old.client("retired")
        replace_file(old.ca, new.ca.read_bytes())
        wait_for_reload(3)
        load.advance()
    assert "does not trust the CA" in run("status", "--server", group.address, *retired.flags, codes=(5,)).stderr
    assert {each["name"]: each["entries"] for each in group.agreed()}["default"] == load.rounds[0]
    run("verify", load.directory, "--keyspace=files", server=group)
