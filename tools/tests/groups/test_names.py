"""Groups and clients keep working when name lookups are slow, hang or fail."""

import pathlib

import pytest

from broken_disk_shim import shim
from replica_group import Group
from streamdiff_tools import run

FOREVER = 3600


@pytest.fixture
def publish(tmp_path, monkeypatch):
    """Sets what NAME.test resolves to in processes started from now on. An address of None removes the name."""
    zone = tmp_path / "zone"
    zone.mkdir()
    monkeypatch.setenv("LD_PRELOAD", str(shim(tmp_path, pathlib.Path(__file__).parents[1] / "shims/fake_dns.c")))
    monkeypatch.setenv("FAKE_DNS", str(zone))

    def publish(name, address="127.0.0.1", seconds=0):
        if address is None:
            (zone / f"{name}.test").unlink()
        else:
            (zone / f"{name}.test").write_text(f"{address} {seconds * 1000}")

    return publish


@pytest.fixture
def named(tmp_path, publish):
    """Three replicas, not yet started, that know each other as 1.test, 2.test and 3.test."""
    group = Group(tmp_path)
    group.client_flags = ("--insecure",)
    peers = ",".join(f"{each.number}={each.number}.test:{each.port}" for each in group.replicas)
    for replica in group.replicas:
        replica.arguments = ("--node-id", str(replica.number), "--peers", peers, "--insecure", "--election", "2s")
        publish(replica.number)
    return group


def test_group_forms_when_lookups_take_longer_than_the_connect_timeout(named, publish):
    for number in (1, 2, 3):
        publish(number, seconds=3)
    with named:
        named.leader(60)
        run("put", "k", "v", server=named)
        assert run("get", "k", server=named).stdout == "v"


def test_hanging_name_does_not_block_other_members(named, publish):
    with named:
        named.leader()
        run("put", "k", "v", server=named)
        named.agreed()
        publish(1, seconds=FOREVER)
        for replica in named.replicas:
            replica.kill()
        for replica in named.replicas[1:]:
            replica.start()
        named.leader()
        assert run("get", "k", server=named).stdout == "v"


@pytest.mark.main_rows("hangs")
@pytest.mark.parametrize("outage", [{"seconds": FOREVER}, {"address": None}], ids=["hangs", "unknown"])
def test_members_reconnect_to_the_last_address_during_an_outage(named, publish, outage):
    with named:
        named.leader()
        named.agreed()
        for number in (1, 2, 3):
            publish(number, **outage)
        restarted = named.replicas[0]
        restarted.kill()
        named.rejoin(restarted)
        assert named.leader()


def test_client_reports_an_unknown_name(publish):
    done = run("status", "--server", "absent.test:7400", "--insecure", codes=(4,))
    assert "absent.test:7400: the name has no address" in done.stderr
