"""Compares a plain server with one that is scraped every second and traces 1 % of its calls."""

import statistics
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from monitoring import HTTP_FLAGS, metrics
from otlp_collector import Collector, messages
from streamdiff_tools import Server, processor_seconds, require, wait_until

SAMPLING = {"OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": "0.01"}

# Calls a method of a server many times, and returns the calls per second.
Load = Callable[[Server, str], float]


class CountingCollector(Collector):
    """Does not convert the spans, which would take processor time from the server."""

    count = 0

    def Export(self, request: Any, context: Any) -> Any:
        self.count += sum(len(scope.spans) for group in request.resource_spans for scope in group.scope_spans)
        return messages.ExportTraceServiceResponse()


def measure(server: Server, method: str, load: Load) -> tuple[float, float]:
    """Returns calls per second, and the server's processor seconds."""
    done = threading.Event()

    def scrape() -> None:
        while "--http" in server.arguments and not done.is_set():
            metrics(server)
            done.wait(1)

    before = processor_seconds(server.pid)
    with ThreadPoolExecutor(1) as pool:
        scraper = pool.submit(scrape)
        try:
            rate = load(server, method)
        finally:
            done.set()
        scraper.result()
    return rate, processor_seconds(server.pid) - before


def compare(work: Path, load: Load, pairs: int) -> None:
    print(f"metrics and 1 % sampling against neither, {pairs} pairs in alternating order, medians (wanted: 0.97)")
    collector = CountingCollector()
    medians = []
    with collector:
        environment = collector.environment() | SAMPLING
        del environment["OTEL_BSP_SCHEDULE_DELAY"]
        with Server(work / "off") as off, Server(work / "on", *HTTP_FLAGS, environment=environment) as on:
            for method in ("Put", "Get"):
                rates: dict[Server, list[float]] = {off: [], on: []}
                processor = {off: 0.0, on: 0.0}
                for pair in range(pairs):
                    for server in (off, on) if pair % 2 else (on, off):
                        rate, seconds = measure(server, method, load)
                        rates[server].append(rate)
                        processor[server] += seconds
                ratios = [a / b for a, b in zip(rates[on], rates[off], strict=True)]
                medians.append(statistics.median(ratios))
                print(
                    f"{method}: {statistics.median(rates[on]):.0f}/s against {statistics.median(rates[off]):.0f}/s,"
                    f" ratio {statistics.median(ratios):.3f} ({min(ratios):.2f} to {max(ratios):.2f}),"
                    f" processor time {processor[on] / processor[off]:.3f}"
                )
                found = metrics(on)
                timed = found[f'rpc_duration_seconds_count{{method="streamdiff.v1.KeyValue/{method}"}}']
                require(timed == found[f"requests_ok_{method.lower()}_total"], f"only {timed} calls were timed")
            on.stop()
        wait_until(lambda: collector.count, 10, "spans")
        print(f"the collector received {collector.count} spans")
    require(min(medians) >= 0.97, "monitoring costs more than 3 %")
