"""What etcd sends to a member that its log has left behind."""

import base64
import concurrent.futures
import http.client
import json
import random
import threading
import time

from etcd_group import Etcd
from streamdiff_tools import free_port, wait_until
from tcp_proxy import Proxy


class EtcdLaggingMember:
    """Three members with entries of so many bytes. The last one is away while some of them change."""

    def __init__(self, work, entries, value_bytes):
        port, self.random, self.value_bytes = free_port(), random.Random(1), value_bytes
        self.proxy = Proxy(port)
        flags = ["--quota-backend-bytes", str(8 << 30), "--snapshot-count", "1000"]
        self.group = Etcd(work, *flags, ports={2: port}, advertised={2: self.proxy.port})
        self.entries = entries
        wait_until(lambda: self.revision(2) is not None, 60, "etcd's third member")
        batches = [range(start, min(start + 100, entries)) for start in range(0, entries, 100)]
        self.each(batches, lambda keys: ("txn", {"success": [{"requestPut": self.put(key)} for key in keys]}))

    def put(self, number):
        value = self.random.randbytes(self.value_bytes * 3 // 4)
        return {
            "key": base64.b64encode(b"user/%07d" % number).decode(),
            "value": base64.b64encode(base64.b64encode(value)).decode(),
        }

    def each(self, items, request):
        """One call for each item, 16 at a time."""
        local = threading.local()

        def call(item):
            method, body = request(item)
            for _ in range(20):
                try:
                    if not hasattr(local, "connection"):
                        if (leader := self.group.leader) is None:
                            raise OSError("etcd has no leader now")
                        local.connection = http.client.HTTPConnection(leader, timeout=60)
                    local.connection.request("POST", f"/v3/kv/{method}", json.dumps(body))
                    response = local.connection.getresponse()
                    response.read()
                    if response.status == 200:
                        return
                except (OSError, http.client.HTTPException):
                    pass
                vars(local).pop("connection", None)
                time.sleep(0.2)
            raise RuntimeError("etcd takes no writes")

        with concurrent.futures.ThreadPoolExecutor(16) as pool:
            list(pool.map(call, items))

    def revision(self, number):
        connection = http.client.HTTPConnection("127.0.0.1", self.group.clients[number], timeout=5)
        try:
            connection.request("POST", "/v3/maintenance/status", "{}")
            return int(json.loads(connection.getresponse().read())["header"]["revision"])
        except (OSError, KeyError, ValueError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def catches_up(self, percent):
        """Returns bytes both ways, and the seconds from the member's start until it has the others' revision."""
        self.group.kill(2)
        # One entry each, so that the log is cut behind the member.
        changed = self.random.sample(range(self.entries), int(self.entries * percent / 100))
        self.each(changed, lambda key: ("put", self.put(key)))
        before, started = self.proxy.carried, time.monotonic()
        self.group.start(2)
        wanted = max(self.revision(number) or 0 for number in (0, 1))
        wait_until(lambda: (self.revision(2) or 0) >= wanted, 900, "etcd's third member to have everything")
        return self.proxy.carried - before, time.monotonic() - started
