"""A real Prometheus with the shipped configuration, and the shipped dashboard."""

import contextlib
import http.client
import json
import re
import subprocess
import urllib.parse
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from monitoring import http_address
from streamdiff_tools import ROOT, Server, free_port, require

MONITORING = ROOT / "tools/monitoring"


def dashboard_panels() -> list[dict[str, Any]]:
    """The rows and the panels, including those of collapsed rows."""
    outer = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    return [panel for each in outer for panel in [each, *each.get("panels", [])]]


@contextlib.contextmanager
def prometheus(work: Path, servers: Iterable[Server]) -> Iterator[Callable[[str], list[float]]]:
    """Scrapes the servers every second. Yields a function that returns the values of a panel's query."""
    targets = json.dumps([http_address(server) for server in servers])
    text = (MONITORING / "prometheus.yml").read_text().replace("15s", "1s")
    text = re.sub(r"targets: .*", f"targets: {targets}", text).replace("rules.yml", str(MONITORING / "rules.yml"))
    (work / "prometheus.yml").write_text(text)
    address = f"127.0.0.1:{free_port()}"

    def values(query: str) -> list[float]:
        query = query.replace("$job", "streamdiff").replace("$__rate_interval", "1m")
        with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
            try:
                connection.request("GET", "/api/v1/query?" + urllib.parse.urlencode({"query": query}))
            except ConnectionRefusedError:
                return []
            response = connection.getresponse()
            body = response.read().decode()
        require(response.status in (200, 503), body)
        series = json.loads(body)["data"]["result"] if response.status == 200 else []
        return [float(each["value"][1]) for each in series if each["value"][1] != "NaN"]

    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={address}"]
    with subprocess.Popen(["prometheus", "--log.level=warn", *flags], cwd=work) as process:
        try:
            yield values
        finally:
            process.kill()
