"""Certificates from other issuers: trust anchors, name constraints, lifetimes and faulty renewals."""

import shutil
import socket
import ssl

import pytest

from certificates import Identity, replace_file
from issuers import CA_EXTENSIONS, DAY, Issued, bundle
from monitoring import HTTP_FLAGS, fetch, metrics
from replica_group import Group
from streamdiff_tools import Server, run, run_json, wait_until
from upgrades import signal_upgrade

LOOPBACK_ONLY = "nameConstraints=critical,permitted;IP:127.0.0.0/255.0.0.0,permitted;DNS:corp.test"
REFUSAL = "the other members would refuse"
KEPT = "the previous certificate stays in use"


class Site:
    """A root and an issuing CA, and the files of the servers and of an operator."""

    def __init__(self, directory, *constraints):
        self.root = Issued.root(directory)
        self.issuing = self.root.authority(*constraints)
        self.ca, self.roles = directory / "ca.crt", directory / "roles.conf"
        self.trust(self.root)
        self.roles.write_text("node = node\noperator = admin\n")
        self.admin = self.issuing.leaf("admin").trusting(self.ca)

    def trust(self, *authorities):
        replace_file(self.ca, bundle(*authorities))

    def files(self, name, issued=None):
        """A server's own copy of a certificate, by default of a new one that members accept."""
        own = Identity(self.ca.with_name(f"{name}.crt"), self.ca.with_name(f"{name}.key"), self.ca)
        own.install((issued or self.issuing.leaf("node")).trusting(self.ca))
        return own

    def server(self, name, *flags, issued=None):
        server = Server(self.ca.with_name(name), *self.files(name, issued).flags, *flags)
        server.client_flags = self.admin.flags
        return server

    def pair(self):
        group = Group(self.ca.parent, count=2)
        group.client_flags = self.admin.flags
        for replica in group.replicas:
            replica.arguments += (*self.files(f"n{replica.number}").flags, *HTTP_FLAGS)
            replica.client_flags = self.admin.flags
        return group


def alarms(server):
    return " | ".join(each["problem"] for each in run_json("status", server=server)["alarms"])


def wait_for_log(server, words, start=0):
    wait_until(lambda: words in server.log_text()[start:], 30, f"{words!r} in the log")


def client_context(identity=None):
    """Verifies nothing and allows weak keys, so that every refusal is the server's."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    if identity:
        context.load_cert_chain(identity.certificate, identity.key)
    return context


def connect(server, context):
    context.set_alpn_protocols(["h2"])
    return context.wrap_socket(socket.create_connection(("127.0.0.1", server.port), 30))


def presents(server, issued):
    with connect(server, client_context()) as connection:
        return connection.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(issued.alone.read_text())


def wait_until_presents(server, issued):
    wait_until(lambda: presents(server, issued), 30, "the new certificate")


def metrics_status(server, identity):
    return fetch(server, "/metrics", tls=client_context(identity)).status


def assert_refused(server, issued, ca, cause):
    """Both ports refuse a client that the roles file would admit."""
    start = len(server.log_text())
    identity = issued.trusting(ca)
    with (
        connect(server, client_context(identity)) as connection,
        pytest.raises(ssl.SSLError, match="CERTIFICATE_UNKNOWN"),
    ):
        connection.recv(1)
    wait_for_log(server, cause, start)
    with pytest.raises(OSError):
        metrics_status(server, identity)


def test_a_group_trusts_an_issuing_ca_with_name_constraints_and_nothing_beside_it(tmp_path):
    site = Site(tmp_path, LOOPBACK_ONLY)
    site.trust(site.issuing)
    with site.pair() as group:
        run("put", "k", "v", server=group)
        server = group.leader()
        assert REFUSAL not in alarms(server)
        assert metrics_status(server, site.admin) == 200
        for issued, cause in [
            (site.root.leaf("admin"), "'root' is not in"),
            (site.root.authority().leaf("admin"), "unknown CA"),
            (site.issuing.leaf("admin", hosts="IP:10.0.0.1"), "permitted subtree violation"),
            (site.issuing.leaf("admin", usage="serverAuth"), "it lacks the key usage clientAuth"),
            (site.issuing.leaf("admin", valid=(-DAY, -60)), "expired at"),
            (site.issuing.leaf("admin", valid=(DAY, 2 * DAY)), "not valid before"),
            (site.issuing.leaf("intern").leaf("admin"), "invalid CA certificate"),
            (site.issuing.authority(valid=(-DAY, -60)).leaf("admin"), "a CA that has expired"),
            (site.issuing.authority("extendedKeyUsage=serverAuth").leaf("admin"), "its CA lacks the key usage"),
        ]:
            assert_refused(server, issued, site.ca, cause)


def test_a_client_verifies_a_server_by_the_same_rules(tmp_path):
    site = Site(tmp_path, LOOPBACK_ONLY)
    site.trust(site.issuing)
    for name, issued, cause in [
        ("sibling", site.root.authority().leaf("node"), "unknown CA"),
        ("outside", site.issuing.leaf("node", hosts="IP:127.0.0.1,DNS:other.test"), "permitted subtree violation"),
        ("weak", site.issuing.leaf("node", key="rsa:1024"), "key too weak"),
    ]:
        with site.server(name, issued=issued) as server:
            assert cause in run("put", "k", "v", server=server, codes=(5,)).stderr


def test_clients_with_old_algorithms_that_were_accepted_stay_accepted(tmp_path):
    site = Site(tmp_path)
    old = Issued(tmp_path, "old", CA_EXTENSIONS, key="rsa:2048")
    site.trust(site.root, old)
    sha1, md5 = (
        Issued(tmp_path, "admin", ["extendedKeyUsage=clientAuth"], old, key="rsa:1024", digest=digest)
        for digest in ("sha1", "md5")
    )
    with site.server("data", *HTTP_FLAGS) as server:
        run("put", "k", "v", "--server", server.address, *sha1.trusting(site.ca).flags)
        assert_refused(server, md5, site.ca, "MD5 signatures can be forged")


def test_a_certificate_in_the_ca_file_gains_no_trust_that_its_issuer_denies(tmp_path):
    site = Site(tmp_path)
    constrained = Issued.root(tmp_path, LOOPBACK_ONLY)
    below = constrained.authority()
    unrelated = Issued.root(tmp_path)
    expired, listed = unrelated.authority(valid=(-DAY, -60)), unrelated.leaf("admin")
    site.trust(site.root, constrained, below, expired, listed)
    with site.server("data", *HTTP_FLAGS) as server:
        inside = below.leaf("admin", hosts="DNS:a.corp.test")
        run("put", "k", "v", "--server", server.address, *Identity(inside.alone, inside.key, site.ca).flags)
        assert_refused(server, below.leaf("admin", hosts="DNS:other.test"), site.ca, "permitted subtree violation")
        assert_refused(server, expired.leaf("admin"), site.ca, "a CA that has expired")
        assert_refused(server, listed, site.ca, "unknown CA")


def test_a_member_keeps_its_certificate_when_the_others_would_refuse_the_renewal(tmp_path):
    site = Site(tmp_path)
    working, bare = site.issuing.leaf("node"), site.issuing.leaf("node")
    shutil.copy(bare.alone, bare.chain)
    group = site.pair()
    first, second = group.replicas
    site.files("n1", working)
    with group:
        run("put", "k", "v", server=group)
        assert metrics(first)["tls_certificate_unfit"] == 0
        for renewal, cause in [
            (site.issuing.leaf("node", usage="serverAuth"), "lacks the key usage clientAuth"),
            (bare, "no intermediate CA follows"),
            (site.issuing.leaf("node", hosts="DNS:elsewhere.test"), "host name 127.0.0.1"),
            (site.issuing.leaf("renamed"), "needs the role node"),
        ]:
            site.files("n1", renewal)
            wait_for_log(first, cause)
            assert cause in alarms(first) and KEPT in alarms(first)
            assert presents(first, working)
        assert metrics(first)["tls_certificate_unfit"] == 1
        assert REFUSAL in signal_upgrade(first, "upgrade refused").split("upgrade refused")[1]
        site.files("n1", site.issuing.leaf("node", usage="clientAuth"))
        wait_until(lambda: "serverAuth" in alarms(first), 30, "the failed reload")
        assert "reload failed" in alarms(first) and REFUSAL not in alarms(first)
        site.files("n1", renewal)
        wait_until(lambda: cause in alarms(first), 30, "the refusal of the restored file")
        assert presents(first, working)
        second.kill()
        group.rejoin(second)
        run("put", "after", "restart", server=group)

        replace_file(site.roles, b"node = node, renamed\noperator = admin\n")
        wait_until_presents(first, renewal)
        assert REFUSAL not in alarms(first)
        signal_upgrade(first)
        assert run("get", "after", server=group).stdout.strip() == "restart"


def test_a_refused_renewal_delays_no_change_of_cas_and_replaces_an_expired_certificate(tmp_path):
    site = Site(tmp_path)
    successor, retired = Issued.root(tmp_path), Issued.root(tmp_path)
    site.trust(site.root, retired)
    working, early = site.issuing.leaf("node"), successor.leaf("node")
    with site.server("joining", "--join", "--node-id=2", *HTTP_FLAGS, issued=working) as server:
        assert metrics_status(server, retired.leaf("admin").trusting(site.ca)) == 200
        site.files("joining", early)
        wait_for_log(server, KEPT)
        site.trust(site.root)
        wait_for_log(server, "reloaded")
        assert_refused(server, retired.leaf("admin"), site.ca, "unknown CA")
        assert presents(server, working)
        site.trust(site.root, successor)
        wait_until_presents(server, early)

        unfit = site.issuing.leaf("node", usage="serverAuth")
        brief = site.issuing.leaf("node", valid=(-60, 8))
        site.files("joining", brief)
        wait_until_presents(server, brief)
        start = len(server.log_text())
        site.files("joining", unfit)
        wait_for_log(server, KEPT, start)
        wait_until_presents(server, unfit)


def test_a_server_alone_takes_any_certificate_and_alarms_once_it_has_peers(tmp_path):
    site = Site(tmp_path)
    with site.server("first") as first, site.server("second", "--join", "--node-id=2") as second:
        renewal = site.issuing.leaf("node", hosts="DNS:localhost")
        site.files("first", renewal)
        wait_until_presents(first, renewal)
        flags = ["--server", f"localhost:{first.port}", *site.admin.flags]
        assert run_json("status", *flags)["alarm"] is None
        run("member", "add", f"2={second.address}", *flags)
        wait_for_log(first, REFUSAL)
        assert first.stop() == 0
        first.start()
        problems = " | ".join(each["problem"] for each in run_json("status", *flags)["alarms"])
        assert "host name 127.0.0.1" in problems and KEPT not in problems

        start = len(first.log_text())
        site.files("first", site.issuing.leaf("node", usage="clientAuth"))
        wait_for_log(first, f"{REFUSAL} the certificate in use", start)


def test_a_probe_warns_of_a_certificate_that_the_members_would_refuse(tmp_path):
    site = Site(tmp_path)
    member = ("--node-id=1", "--peers=1=127.0.0.1:1,2=localhost:2")

    def probe(issued, *flags):
        done = run("serve", "--probe", "--data-dir", tmp_path / "data", *site.files("n1", issued).flags, *flags)
        assert done.stdout.startswith("probe ok")
        return done.stderr

    elsewhere = site.issuing.leaf("node", hosts="DNS:other.test")
    warning = probe(elsewhere, *member)
    assert REFUSAL in warning and "host name 127.0.0.1" in warning
    assert "clientAuth" in probe(site.issuing.leaf("node", usage="serverAuth"), "--join", "--node-id=2")
    assert REFUSAL not in probe(elsewhere)
    assert REFUSAL not in probe(site.issuing.leaf("node"), *member)


def test_the_expiry_alarm_starts_at_a_fifth_of_the_lifetime(tmp_path):
    site = Site(tmp_path)
    fresh = site.root.authority(valid=(-60, 7 * DAY)).leaf("node", valid=(-60, DAY - 60))
    with site.server("data", *HTTP_FLAGS, issued=fresh) as server:
        assert alarms(server) == ""
        assert metrics(server)["tls_certificate_lifetime_seconds"] == pytest.approx(DAY, abs=1)
        assert metrics(server)["tls_ca_lifetime_seconds"] == pytest.approx(400 * DAY + 60, abs=1)
        site.files("data", site.issuing.leaf("node", valid=(-20 * 3600, 4 * 3600)))
        wait_for_log(server, "reloaded")
        assert "data.crt expires at" in alarms(server)
