"""Real etcd, Redis and Redis Cluster servers on loopback, behind one interface. Keys and values are bytes.

With `proxied`, `url` leads through links that a test can cut; the methods here always reach the store directly.
With `tls`, `url` requires a client certificate from the same CA.
"""

import abc
import base64
import contextlib
import http.client
import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.retry import Retry

from certificates import Identity
from store_link import StoreLink, Trap
from streamdiff_tools import Failure, free_port, require, wait_until

# Part of every key that a migration keeps in a store for itself.
MARKER = b"!streamdiff-migration/"


class Store(abc.ABC):
    scheme = ""
    nodes = 1

    def __init__(
        self, directory: Path, *arguments: str, proxied: bool = False, tls: Identity | None = None, port: int = 0
    ) -> None:
        self.ports = [port or free_port(), *(free_port() for _ in range(1, self.nodes))]
        self.peer_ports = [free_port() for _ in self.ports]
        self.served_ports = [free_port() for _ in self.ports] if tls else self.ports
        self.links = [StoreLink(port) for port in self.served_ports] if proxied else []
        self.public_ports = [link.port for link in self.links] or self.served_ports
        self.url = f"{self.scheme}{'s' if tls else ''}://127.0.0.1:{self.public_ports[0]}"
        self.directory = Path(directory) / f"{self.scheme}-{self.ports[0]}"
        self.arguments = arguments
        self.tls = tls
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as failure:
            failure.push(self.__exit__)
            self.start()
            failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        for link in self.links:
            link.proxy.close()

    def start(self) -> None:
        """Starts the servers on the data that they had."""
        for node in range(self.nodes):
            home = self.directory / str(node)
            home.mkdir(parents=True, exist_ok=True)
            with open(home / "log", "ab") as log:
                command = [*map(str, self._command(node)), *self.arguments]
                self.processes.append(subprocess.Popen(command, cwd=home, stdout=log, stderr=log))
        wait_until(self._is_ready, 60, f"the store in {self.directory}", pause=0.02)

    def kill(self) -> None:
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def cut(self) -> None:
        require(self.links, "the store was started without proxied=True")
        for link in self.links:
            link.cut()

    def heal(self) -> None:
        for link in self.links:
            link.heal()

    def trap(self, pattern: bytes, disconnects: bool = False) -> Trap:
        trap = Trap(pattern, disconnects)
        for link in self.links:
            link.trap = trap
        return trap

    def put(self, key: bytes, value: bytes) -> None:
        self.load({key: value})

    def dump(self, prefix: bytes = b"") -> dict[bytes, bytes | None]:
        """The user's entries. A value that is not a string is None."""
        return {key: value for key, value in self._entries(prefix).items() if MARKER not in key}

    def migration_keys(self) -> list[bytes]:
        return [key for key in self._entries(b"") if MARKER in key]

    def _is_ready(self) -> bool:
        for node, process in enumerate(self.processes):
            require(process.poll() is None, (self.directory / str(node) / "log").read_text()[-2000:])
        with contextlib.suppress(OSError, Failure, redis.RedisError):
            self._ping()
            return True
        return False

    @abc.abstractmethod
    def get(self, key: bytes) -> bytes | None: ...

    @abc.abstractmethod
    def load(self, entries: Mapping[bytes, bytes]) -> None: ...

    @abc.abstractmethod
    def put_expiring(self, key: bytes, value: bytes) -> None: ...

    @abc.abstractmethod
    def delete(self, key: bytes) -> None: ...

    @abc.abstractmethod
    def wipe(self) -> None: ...

    @abc.abstractmethod
    def require_password(self, password: str) -> None: ...

    @abc.abstractmethod
    def writes(self) -> int:
        """A counter that rises with each key that is written or deleted."""

    @abc.abstractmethod
    def _entries(self, prefix: bytes) -> Mapping[bytes, bytes | None]: ...

    @abc.abstractmethod
    def _command(self, node: int) -> list[object]: ...

    @abc.abstractmethod
    def _ping(self) -> None: ...


class Etcd(Store):
    scheme = "etcd"
    token = ""

    def call(self, method: str, **request: object) -> Any:
        """Calls etcd's JSON gateway."""
        body = json.dumps(request, default=lambda data: base64.b64encode(data).decode())
        return json.loads(self._http("POST", f"/v3/{method}", body))

    def get(self, key: bytes) -> bytes | None:
        return self._range(key=key).get(key)

    def load(self, entries: Mapping[bytes, bytes]) -> None:
        puts = [{"request_put": {"key": key, "value": value}} for key, value in entries.items()]
        step = 128 if all(len(key) + len(value) < 8192 for key, value in entries.items()) else 1
        for start in range(0, len(puts), step):
            self.call("kv/txn", success=puts[start : start + step])

    def put_expiring(self, key: bytes, value: bytes) -> None:
        self.call("kv/put", key=key, value=value, lease=self.call("lease/grant", TTL=3600)["ID"])

    def delete(self, key: bytes) -> None:
        self.call("kv/deleterange", key=key)

    def wipe(self) -> None:
        self.call("kv/deleterange", key=b"\0", range_end=b"\0")

    def compact(self) -> None:
        self.call("kv/compaction", revision=self.call("kv/range", key=b"\0")["header"]["revision"], physical=True)

    def require_password(self, password: str) -> None:
        self.call("auth/user/add", name="root", password=password)
        self.call("auth/user/grant", user="root", role="root")
        self.call("auth/enable")
        self.token = self.call("auth/authenticate", name="root", password=password)["token"]

    def writes(self) -> int:
        names = ("etcd_mvcc_put_total ", "etcd_mvcc_delete_total ")
        lines = self._http("GET", "/metrics").splitlines()
        return sum(int(float(line.split()[1])) for line in lines if line.startswith(names))

    def _entries(self, prefix: bytes) -> dict[bytes, bytes]:
        found = self._range(key=prefix or b"\0", range_end=b"\0")
        return {key: value for key, value in found.items() if key.startswith(prefix)}

    def _range(self, **request: bytes) -> dict[bytes, bytes]:
        found = self.call("kv/range", **request).get("kvs", [])
        return {base64.b64decode(entry["key"]): base64.b64decode(entry.get("value", "")) for entry in found}

    def _http(self, method: str, path: str, body: str | None = None) -> str:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.ports[0], timeout=120)) as connection:
            connection.request(method, path, body, {"Authorization": self.token} if self.token else {})
            response = connection.getresponse()
            text = response.read().decode()
        require(response.status == 200, f"etcd, {path}: {text[:500]}")
        return text

    def _command(self, node: int) -> list[object]:
        clients = f"http://127.0.0.1:{self.ports[0]}"
        peer = f"http://127.0.0.1:{self.peer_ports[0]}"
        command: list[object] = ["etcd", "--heartbeat-interval", 20, "--election-timeout", 100, "--bcrypt-cost", 4]
        if self.tls:
            clients += f",https://127.0.0.1:{self.served_ports[0]}"
            command += ["--cert-file", self.tls.certificate, "--key-file", self.tls.key]
            command += ["--trusted-ca-file", self.tls.ca, "--client-cert-auth"]
        command += ["--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peer]
        return [*command, "--initial-advertise-peer-urls", peer, "--initial-cluster", f"default={peer}"]

    def _ping(self) -> None:
        self._http("GET", "/health")


class Redis(Store):
    scheme = "redis"
    password: str | None = None

    def start(self) -> None:
        self.password = None
        self._connect()
        super().start()

    def node_of(self, key: bytes) -> int:
        return 0

    def client(self, key: bytes) -> Any:
        return self.clients[self.node_of(key)]

    def everywhere(self, *command: object) -> list[Any]:
        return [client.execute_command(*command) for client in self.clients]

    def get(self, key: bytes) -> bytes | None:
        value: bytes | None = self.client(key).get(key)
        return value

    def load(self, entries: Mapping[bytes, bytes]) -> None:
        pipelines = [client.pipeline(transaction=False) for client in self.clients]
        for key, value in entries.items():
            pipelines[self.node_of(key)].set(key, value)
        for pipeline in pipelines:
            pipeline.execute()

    def put_expiring(self, key: bytes, value: bytes) -> None:
        self.client(key).set(key, value, ex=3600)

    def delete(self, key: bytes) -> None:
        self.client(key).delete(key)

    def wipe(self) -> None:
        self.everywhere("FLUSHALL")

    def require_password(self, password: str) -> None:
        self.everywhere("CONFIG", "SET", "requirepass", password)
        self.password = password
        self._connect()

    def writes(self) -> int:
        return sum(client.info()["rdb_changes_since_last_save"] for client in self.clients)

    def _entries(self, prefix: bytes) -> dict[bytes, bytes | None]:
        entries = {}
        for client in self.clients:
            keys = [key for key in client.keys() if key.startswith(prefix)]  # noqa: SIM118
            pipeline = client.pipeline(transaction=False)
            for key in keys:
                pipeline.mget(key)
            entries.update({key: values[0] for key, values in zip(keys, pipeline.execute(), strict=True)})
        return entries

    def _connect(self) -> None:
        options: dict[str, Any] = {"protocol": 2, "retry": Retry(NoBackoff(), 1), "socket_timeout": 120}
        self.clients: list[Any] = [redis.Redis("127.0.0.1", p, password=self.password, **options) for p in self.ports]

    def _command(self, node: int) -> list[object]:
        command: list[object] = ["redis-server", "--bind", "127.0.0.1", "--port", self.ports[node]]
        if self.tls:
            command += ["--tls-port", self.served_ports[node], "--tls-ca-cert-file", self.tls.ca]
            command += ["--tls-cert-file", self.tls.certificate, "--tls-key-file", self.tls.key]
        return [*command, "--save", "", "--appendonly", "yes", "--appendfsync", "no"]

    def _ping(self) -> None:
        self.everywhere("DBSIZE")


class RedisCluster(Redis):
    """Three primaries without replicas."""

    nodes = 3
    owners: list[int]

    def start(self) -> None:
        is_new = not self.directory.exists()
        super().start()
        if is_new:
            self.owners = [slot * self.nodes // 16384 for slot in range(16384)]
            for node in range(self.nodes):
                first = self.owners.index(node)
                self._cluster(node, "SET-CONFIG-EPOCH", node + 1)
                self._cluster(node, "ADDSLOTSRANGE", first, first + self.owners.count(node) - 1)
                for other in range(node):
                    self._cluster(node, "MEET", "127.0.0.1", self.public_ports[other], self.peer_ports[other])
        wait_until(self._has_formed, 60, "the cluster to form", pause=0.05)

    def node_of(self, key: bytes) -> int:
        return self.owners[key_slot(key)]

    def begin_move(self, key: bytes) -> None:
        """Starts to move the key's slot to the next node, and moves this key."""
        slot, source, target = self._move(key)
        self._cluster(target, "SETSLOT", slot, "IMPORTING", self._cluster(source, "MYID"))
        self._cluster(source, "SETSLOT", slot, "MIGRATING", self._cluster(target, "MYID"))
        self.clients[source].migrate("127.0.0.1", self.ports[target], [key], 0, 30_000)

    def end_move(self, key: bytes) -> None:
        slot, source, target = self._move(key)
        while keys := self._cluster(source, "GETKEYSINSLOT", slot, 1000):
            self.clients[source].migrate("127.0.0.1", self.ports[target], keys, 0, 30_000)
        for node in sorted(range(self.nodes), key=lambda node: node != target):
            self._cluster(node, "SETSLOT", slot, "NODE", self._cluster(target, "MYID"))
        self.owners[slot] = target

    def _move(self, key: bytes) -> tuple[int, int, int]:
        return key_slot(key), self.node_of(key), (self.node_of(key) + 1) % self.nodes

    def _cluster(self, node: int, *arguments: object) -> Any:
        return self.clients[node].execute_command("CLUSTER", *arguments)

    def _has_formed(self) -> bool:
        return all(b"cluster_state:ok" in info for info in self.everywhere("CLUSTER", "INFO"))

    def _command(self, node: int) -> list[object]:
        command = [*super()._command(node), "--cluster-enabled", "yes", "--cluster-port", self.peer_ports[node]]
        if self.tls:
            return [*command, "--tls-cluster", "yes", "--cluster-announce-tls-port", self.public_ports[node]]
        return [*command, "--cluster-announce-port", self.public_ports[node]]


KINDS: dict[str, type[Store]] = {"etcd": Etcd, "redis": Redis, "cluster": RedisCluster}
