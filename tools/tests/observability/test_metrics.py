"""/metrics and tools/monitoring, checked by promtool and a real Prometheus."""

import random
import re
import subprocess
from math import inf

import pytest

from certificates import Authority
from deployed_machine import Machine
from manual_pages import MANUAL
from migration_workload import migrate
from mirrors import mirror_command
from monitoring import HTTP_FLAGS, fetch, metrics, page_status
from prometheus import MONITORING, dashboard_panels, prometheus
from replica_group import Group
from single_batch import start_rollout
from snapshots import WHOLE_CHUNKS
from stores import Redis
from streamdiff_tools import ROOT, Server, ndjson, run, status, wait_until
from test_health import connect
from test_repair import flip


@pytest.fixture
def group(tmp_path):
    with Group(tmp_path, arguments=HTTP_FLAGS) as running:
        run("put", "k", "v", server=running)
        running.agreed()
        yield running


def promtool(*arguments, stdin=None):
    # With the default setting, the rule tests spend a third of their time on garbage collection.
    command = ["env", "GOGC=800", "GOMAXPROCS=1", "promtool", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, cwd=MONITORING)
    assert done.returncode == 0, done.stdout + done.stderr


def assert_lint_free(text):
    promtool("check", "metrics", stdin=text)
    assert re.findall(r"# TYPE (\w+) untyped", text) == []


def assert_documented(text):
    """The manual has each exported metric, with its type and labels."""
    rows = re.findall(r"(?m)^\| `(\w+)` \| (\w+) \| (.*?) \|", (MANUAL / "Metrics.md").read_text())
    documented = {name: (kind, set(re.findall(r"\w+", labels))) for name, kind, labels in rows}
    for name, kind, sample in re.findall(r"# TYPE (\w+) (\w+)\n(.*)", text):
        family = re.sub(r"requests_ok_\w+_total", "requests_ok_METHOD_total", name)
        assert documented.get(family) == (kind, set(re.findall(r'(\w+)="', sample)) - {"le"}), name


def test_rule_tests_fire_every_alert():
    promtool("check", "config", "prometheus.yml")
    promtool("test", "rules", "rules_test.yml")
    alerts = re.findall(r"alert: (\w+)", (MONITORING / "rules.yml").read_text())
    fired = re.findall(r'alertname="(\w+)",alertstate="firing"', (MONITORING / "rules_test.yml").read_text())
    assert set(alerts) == set(fired)


def test_metrics_count_what_clients_did(tmp_path):
    ndjson(tmp_path / "source.ndjson", 500)
    with Server(tmp_path / "data", *HTTP_FLAGS) as server, connect(server) as channel:
        for number in range(120):
            channel.unary_unary("/streamdiff.v1.KeyValue/Put")(b"\x0a\x03%03d\x12\x01k" % number)
            channel.unary_unary(f"/no.Such/Method{number}").future(b"").exception()
        run("push", tmp_path / "source.ndjson", server=server)
        run("snapshot", "create", server=server)
        counters = status(server)["counters"]
        wait_until(lambda: metrics(server).get('keyspace_entries{keyspace="default"}') == 500, 60, "the keyspaces")
        found = metrics(server)
        assert_lint_free(fetch(server, "/metrics").text)
        assert_documented(fetch(server, "/metrics").text)
    assert [name for name in counters if name not in found and f"{name}_total" not in found] == []
    assert found["operations_applied_total"] == counters["operations_applied"] == 620
    assert found['rpc_duration_seconds_count{method="streamdiff.v1.KeyValue/Put"}'] == 120
    assert found['rpc_calls_total{code="UNIMPLEMENTED"}'] == 120
    for stage in ("commit", "log_sync", "apply"):
        assert found[f"{stage}_duration_seconds_count"] >= 120 and found[f"{stage}_duration_seconds_sum"] > 0
    assert found['transfer_plain_bytes_total{kind="push"}'] > 500 * 80
    assert found["snapshots_kept"] == 1 and found["snapshot_age_seconds"] < 600
    # Clients cannot create label values without limit.
    assert not any("no.Such" in name for name in found)
    assert sum(name.startswith("keyspace_entries") for name in found) == 101
    assert found['keyspace_entries{keyspace="(other)"}'] == 21


def test_a_rollout_in_batches_counts_as_halted_only_after_a_failure(tmp_path):
    channel = 'channel="stable",keyspace="default"'

    def shows(phase, **gauges):
        expected = {f"rollout_{name}{{{channel}}}": value for name, value in gauges.items()}
        expected[f'rollout_phase{{{channel},phase="{phase}"}}'] = 1
        machine.wait(lambda: expected.items() <= metrics(server).items(), f"the metrics {expected}")

    with Server(tmp_path / "data", *HTTP_FLAGS) as server, Machine(tmp_path, server) as machine:
        machine.flags += [f"--health=test ! -e {tmp_path}/sick"]
        machine.deploy(1)
        start_rollout(machine, 2, "--bake=1h")
        shows("advancing", batch=1, batches=1, baking=1, halted=0)
        assert metrics(server)[f'rollout_machines{{{channel},state="failed"}}'] == 0
        assert_lint_free(fetch(server, "/metrics").text)
        assert_documented(fetch(server, "/metrics").text)
        run("rollback", "default", server=server)
        shows("dropped", baking=0, halted=0)
        machine.mark("fail-check-3")
        start_rollout(machine, 3)
        shows("dropped", halted=1)
        machine.deploy(4)
        machine.wait(lambda: f"rollout_halted{{{channel}}}" not in metrics(server), "the end of the halt")
        machine.mark("sick")
        machine.wait(lambda: metrics(server).get('rollout_unhealthy{keyspace="default"}') == 1, "the failed check")
        assert metrics(server)[f'rollout_machines{{{channel},state="failed"}}'] == 1


def test_dead_member_has_unknown_and_then_growing_lag(group):
    leader, dead = group.leader(), group.followers()[0]
    dead.kill()

    def member():
        return page_status(leader)["members"][dead.number - 1]

    wait_until(lambda: member()["unreachable"], 60, "the lost connection")
    assert member()["lag"] != 0
    run("put", "k", "w", server=group)
    lag = f'member_lag_seconds{{member="{dead.number}"}}'
    wait_until(lambda: metrics(leader).get(lag, 0) > 0.5, 60, "the lag")
    wait_until(lambda: metrics(leader)["peer_connection_failures_total"], 60, "a failed connection")
    dead.start()
    wait_until(lambda: metrics(leader).get(lag) == 0 and not member()["unreachable"], 60, "the member")


def test_counters_survive_a_repair(group, tmp_path):
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree/file").write_bytes(random.Random(1).randbytes(1 << 20))
    run("push", tmp_path / "tree", "--keyspace", "tree", *WHOLE_CHUNKS, server=group)
    group.agreed()
    member = group.followers()[0]
    member.stop()
    flip(max(member.data_dir.glob("state/*.pack"), key=lambda path: path.stat().st_size), 500_000)
    group.rejoin(member)
    run("put", "k", "w", server=group)
    seen = metrics(member)

    def has_found_damage():
        # The exit code proves nothing, because a member refuses the command during its repair.
        run("verify", "--deep", server=member, codes=None)
        return metrics(member).get("reads_damaged_total")

    wait_until(has_found_damage, 60, "the member to notice the flipped bit")

    def is_repaired():
        now = metrics(member)
        counters = [name for name in seen if re.search(r"_(total|count)\b", name)]
        assert [name for name in counters if now.get(name, inf) < seen[name]] == []
        seen.update(now)
        return now["copies_taken_total"] and now["ready"]

    wait_until(is_repaired, 90, "the repair")
    # Only the replica that was replaced can have counted this.
    assert seen["reads_damaged_total"] > 0


@pytest.fixture
def featured(group, tmp_path):
    """A server with certificates, a mirrored keyspace, a migration and a backup."""
    flags = [*HTTP_FLAGS, *Authority(tmp_path / "certs").node().flags, "--tls=optional"]
    with Server(tmp_path / "featured", *flags) as server, Redis(tmp_path) as store:
        run(*mirror_command(group, server))
        store.load({b"key": b"value"})
        migrate(server, "start", "--from", store.url, "--keyspace=moving")
        run("snapshot", "export", tmp_path / "backup", server=server)
        yield server


def test_every_dashboard_query_about_servers_returns_data(group, featured, tmp_path):
    """test_fleet_health.py has the panels about machines and the controller."""
    panels = dashboard_panels()
    assert len({panel["id"] for panel in panels}) == len(panels)
    assert all(panel["gridPos"]["x"] + panel["gridPos"]["w"] <= 24 for panel in panels)
    queries = ["sum(up) == 4", "consensus_commit_latency_99", "peer_discovery_fail_rate"]
    queries += [target["expr"] for panel in panels for target in panel.get("targets", [])]
    run("repo", "init", tmp_path / "repository")
    run("repo", "backup", tmp_path / "repository", "--all", server=group)
    servers = [*group.replicas, featured]
    with prometheus(tmp_path, servers) as values:
        for query in queries:

            def is_answered(query=query):
                if re.search("_rollout_|_controller_(?!decisions)", query) or values(query):
                    return True
                run("put", "k", "v", server=group)

            wait_until(is_answered, 60, query, pause=0.5)
    for server in servers:
        assert_lint_free(fetch(server, "/metrics").text)
        assert_documented(fetch(server, "/metrics").text)


def test_rules_name_only_declared_metrics():
    """Some metrics exist only with TLS or with a feature in use, so this reads their declarations."""
    sources = "".join(path.read_text() for path in (ROOT / "Sources").rglob("*.swift"))
    suffixes = {"counter": "_total", "gauge": "", "histogram": "_bucket"}
    declared = {name + suffixes[kind] for kind, name in re.findall(r'\.(counter|gauge|histogram)\(\s*"(\w+)"', sources)}
    assert set(re.findall(r"streamdiff_(\w+)", (MONITORING / "rules.yml").read_text())) - declared == set()
