"""The network between the replicas of a group: proxies that hold back what one of them sends to another."""

import pathlib
import socket
import threading
import time


class PeerNetwork:
    """One proxy before each replica. `cut` and `heal` may be called at any time, from any thread."""

    def __init__(self):
        self.cuts = set()
        self.held = set()  # the cuts that have held back traffic since the last `heal`
        self.pids = {}  # of the replicas, by number
        self.carried = 0  # bytes, both ways
        self.lock = threading.Lock()

    def proxy(self, number, port):
        """Returns the port at which the others reach replica `number`."""
        listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._accept, args=(listener, number, port), daemon=True).start()
        return listener.getsockname()[1]

    def cut(self, sender, receiver):
        self.cuts.add((sender, receiver))

    def isolate(self, number):
        for other in self.pids:
            if other != number:
                self.cuts |= {(number, other), (other, number)}

    def heal(self):
        with self.lock:
            self.cuts, self.held = set(), set()

    def alter(self, data):
        """Returns the bytes to forward. A subclass may damage them."""
        return data

    def _accept(self, listener, number, port):
        while True:
            client, address = listener.accept()
            threading.Thread(target=self._connect, args=(client, address[1], number, port), daemon=True).start()

    def _connect(self, client, source, number, port):
        caller, proxy = None, client.getsockname()[1]

        def is_cut(inbound):
            # Looked up at the first cut: a replica connects before its process id is in `pids`.
            nonlocal caller
            if self.cuts and caller is None:
                caller = self._replica(source, proxy)
            direction = (caller, number) if inbound else (number, caller)
            with self.lock:
                self.held |= self.cuts & {direction}
                return direction in self.cuts

        while is_cut(True) or is_cut(False):
            time.sleep(0.02)
        try:
            server = socket.create_connection(("127.0.0.1", port), timeout=5)
        except OSError:
            client.close()
            return
        server.settimeout(None)
        for each in (client, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=self._forward, args=(client, server, lambda: is_cut(True)), daemon=True).start()
        self._forward(server, client, lambda: is_cut(False))

    def _replica(self, port, proxy):
        """The replica whose socket has this port: the system knows which process that is."""
        rows = (line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines())
        found = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}") and row[2].endswith(f":{proxy:04X}")}
        for number, pid in self.pids.items():
            for descriptor in pathlib.Path(f"/proc/{pid}/fd").glob("*") if found else ():
                try:
                    if str(descriptor.readlink()) in found:
                        return number
                except OSError:
                    continue
        return None

    def _forward(self, source, destination, is_cut):
        try:
            while data := source.recv(1 << 16):
                while is_cut():
                    time.sleep(0.005)
                destination.sendall(self.alter(data))
                with self.lock:
                    self.carried += len(data)
        except OSError:
            pass
        for each in (source, destination):
            try:
                each.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
