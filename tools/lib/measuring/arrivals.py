"""Measures a running transfer by the bytes that the receiver's TCP has taken in order, as `ss` reports them."""

import re
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

from background_command import BackgroundCommand
from lab import Host, Lab
from link_transfers import Transfer
from streamdiff_tools import require

# A packet of 1500 bytes has 52 bytes of IP and TCP headers, with timestamps.
PAYLOAD_FRACTION = 1448 / 1500
SAMPLE_SECONDS = 1.0


class Window(NamedTuple):
    """The measurement skips `skip` seconds, and then lasts for `seconds`."""

    skip: float = 10
    seconds: float = 30

    @property
    def end(self) -> float:
        return self.skip + self.seconds


class Arrival(NamedTuple):
    bits_per_second: float
    # The sender's congestion control at the end.
    congestion: str


def share_of_link(payload_bits_per_second: float, link_bits_per_second: float) -> float:
    """1 is all the payload that TCP can carry on the link."""
    return payload_bits_per_second / (link_bits_per_second * PAYLOAD_FRACTION)


def sockets(host: Host, peer: Host, port: int) -> dict[str, str]:
    """The TCP details of each connection to the peer that has this port at either end, by its two addresses."""
    listing = host.run("ss", "-tinHO", f"dst {peer.address} and ( sport = :{port} or dport = :{port} )")
    rows = [line.split(maxsplit=5) for line in listing.splitlines()]
    return {f"{each[3]} {each[4]}": each[5] for each in rows if len(each) == 6}


def counter(details: str, name: str) -> int:
    """`ss` omits a counter that is 0."""
    found = re.search(rf"\b{name}:(\d+)", details)
    return int(found[1]) if found else 0


def received_rate(sender: Host, receiver: Host, port: int, window: Window, check: Callable[[], None]) -> float:
    """In bits per second. The window counts from this call, and `check` runs after each sample.

    Bytes behind a lost packet count when the gap closes, so each edge of the window can be off by the bytes in flight.
    """
    started = time.monotonic()
    # A connection that closes keeps its last sample.
    received: dict[str, int] = {}

    def sample_until(seconds: float) -> tuple[float, int]:
        while True:
            time.sleep(max(0, min(SAMPLE_SECONDS, started + seconds - time.monotonic())))
            for name, details in sockets(receiver, sender, port).items():
                received[name] = counter(details, "bytes_received")
            elapsed = time.monotonic() - started
            check()
            if elapsed >= seconds:
                return elapsed, sum(received.values())

    begin, before = sample_until(window.skip)
    end, after = sample_until(window.end)
    return (after - before) * 8 / (end - begin)


def measure_arrival(transfer: Transfer, client: BackgroundCommand, window: Window) -> Arrival:
    """Fails if the client ends before the window does, or if nothing arrives."""

    def require_running() -> None:
        code = client.process.poll()
        require(code is None, f"the client exited with {code} before the window ended: {client.stderr.read_text()}")

    rate = received_rate(transfer.sender, transfer.receiver, transfer.port, window, require_running)
    sending = sockets(transfer.sender, transfer.receiver, transfer.port).values()
    require(sending and rate > 0, f"nothing arrived during the window: {client.stderr.read_text()}")
    busiest = max(sending, key=lambda details: counter(details, "bytes_acked"))
    algorithm = re.search(r"\b(bbr|cubic|reno)\b", busiest)
    return Arrival(rate, algorithm[1] if algorithm else "unknown")


def check_lab(lab: Lab, name: str, allows_unsound: bool) -> None:
    """A lab that gets too little CPU time loses packets that its link would have carried."""
    stats = lab.stats()
    lost = sum(stats[side][cause] for side in ("up", "down") for cause in ("ring_drops", "overflows", "refused"))
    message = f"the lab itself lost {lost} packets"
    require(not lost or allows_unsound, f"{message}; --allow-unsound reports the figure anyway")
    if lost:
        print(f"  {name}: {message}", file=sys.stderr, flush=True)
