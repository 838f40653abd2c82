"""The TCP settings of typical machines, applied to the two network namespaces of a lab."""

from typing import NamedTuple

from lab import Lab

INTERFACE = "link0"


class HostModel(NamedTuple):
    # Follows `congctl` in a route. The kernel applies it at the handshake, over any earlier choice of the program.
    # Afterwards a program can choose another algorithm, unless the route says `lock`.
    congestion: str
    # The maxima of tcp_wmem and tcp_rmem, in bytes.
    send_buffer: int
    receive_buffer: int

    def apply(self, lab: Lab) -> None:
        for host, peer in ((lab.left, lab.right), (lab.right, lab.left)):
            host.run("ip", "route", "replace", peer.address, "dev", INTERFACE, "congctl", *self.congestion.split())
            host.run("sysctl", "-w", f"net.ipv4.tcp_wmem=4096 16384 {self.send_buffer}")
            host.run("sysctl", "-w", f"net.ipv4.tcp_rmem=4096 131072 {self.receive_buffer}")

    def allow_cubic_flows(self, lab: Lab) -> None:
        """A route would give BBR to every new connection. Open ones keep it."""
        if self.congestion == "bbr":
            self._replace(congestion="cubic").apply(lab)


HOSTS = {
    "package": HostModel("cubic", 64 << 20, 64 << 20),
    "usual": HostModel("lock cubic", 4 << 20, 6 << 20),
    "bbr": HostModel("bbr", 64 << 20, 64 << 20),
}
