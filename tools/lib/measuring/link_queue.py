"""`tools/bench sync_links queue`: what a pull does to the other users of a slow link with a deep queue."""

import argparse
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from arrivals import Window, check_lab, measure_arrival, received_rate, share_of_link
from host_models import HOSTS
from lab import Lab
from lab import transfer as tcp_flow
from link_transfers import direct, random_files
from streamdiff_tools import cache_directory, require, scratch
from tables import header, row

# In bits per second. The pull runs at the fast rate for FAST_SECONDS, and the window counts from the fall.
FAST_RATE, SLOW_RATE = 50_000_000, 5_000_000
FAST_SECONDS = 6
# The queue holds 2 s at the slow rate.
LINK = ("--rtt", "40ms", "--rate", f"{FAST_RATE // 1000}kbit", "--queue", "1250KB")
PING_SECONDS = 0.2
# The port of `lab.transfer`.
FLOW_PORT = 5001
CASES = ("alone", "beside-cubic")
# The targets: for the median of the added delay when alone, and for our share beside a cubic flow.
MOST_ADDED_MS = 250
LEAST_SHARE = 0.25


class Outcome(NamedTuple):
    congestion: str
    share: float
    cubic_share: float | None
    # For each ping, the milliseconds above the round trip of the idle link.
    added_delays: list[float]


def measure(host: str, case: str, data: Path, window: Window, allows_unsound: bool) -> Outcome:
    with scratch(directory=cache_directory()) as work, Lab(*LINK) as lab, ThreadPoolExecutor(3) as pool:
        HOSTS[host].apply(lab)
        idle = min(lab.left.ping(lab.right))

        def ping_during_window() -> list[float]:
            time.sleep(window.skip)
            return lab.left.ping(lab.right, max(2, round(window.seconds / PING_SECONDS)), PING_SECONDS)

        def cubic_rate() -> float:
            """The flow's own count starts after its handshake, which a full queue delays by seconds."""
            flow = pool.submit(tcp_flow, lab.right, lab.left, window.end + 1, 0)
            rate = received_rate(
                lab.right, lab.left, FLOW_PORT, window, lambda: require(not flow.done(), "the cubic flow ended early")
            )
            flow.result()
            return rate

        with direct(lab, Path(work), data, is_pull=True) as transfer, transfer.start() as client:
            measure_arrival(transfer, client, Window(0, FAST_SECONDS))
            lab.set("--rate", f"{SLOW_RATE // 1000}kbit")
            pings = pool.submit(ping_during_window)
            cubic = None
            if case != "alone":
                HOSTS[host].allow_cubic_flows(lab)
                cubic = pool.submit(cubic_rate)
            arrival = measure_arrival(transfer, client, window)
            delays = [each - idle for each in pings.result()]
            cubic_share = share_of_link(cubic.result(), SLOW_RATE) if cubic else None
            check_lab(lab, f"{case}, host {host}", allows_unsound)
    require(len(delays) >= 2, f"{case}, host {host}: only {len(delays)} pings came back")
    return Outcome(arrival.congestion, share_of_link(arrival.bits_per_second, SLOW_RATE), cubic_share, delays)


def bench(options: argparse.Namespace) -> str:
    window = Window(options.skip, options.seconds)
    runs = [(host, case) for case in options.cases for host in options.hosts]
    data = random_files(FAST_RATE, FAST_SECONDS + (window.end + 10) * SLOW_RATE / FAST_RATE)
    with ThreadPoolExecutor(1 if options.serial else len(runs)) as pool:
        outcomes = [pool.submit(measure, host, case, data, window, options.allow_unsound) for host, case in runs]
    print(f"A pull over {window.seconds:g} s, from {window.skip:g} s after the rate fell to {SLOW_RATE / 1e6:g} Mbit/s")
    header("pull", "hosts", "our share", "cubic's share", "added delay, ms: median", "95th percentile", "target")
    missed = []
    for (host, case), future in zip(runs, outcomes, strict=True):
        outcome = future.result()
        median = statistics.median(outcome.added_delays)
        high = statistics.quantiles(outcome.added_delays, n=20, method="inclusive")[-1]
        if outcome.cubic_share is None:
            other, target, holds = "", f"at most {MOST_ADDED_MS} ms", median <= MOST_ADDED_MS
        else:
            other, target, holds = f"{outcome.cubic_share:.2f}", f"at least {LEAST_SHARE}", outcome.share >= LEAST_SHARE
        row(case, host, f"{outcome.share:.2f} ({outcome.congestion})", other, f"{median:.0f}", f"{high:.0f}", target)
        if not holds:
            missed.append(f"{case}, host {host}")
    require(not missed or window != Window(), f"targets missed: {'; '.join(missed)}")
    return f"{len(runs)} pulls"
