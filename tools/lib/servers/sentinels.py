"""A Redis primary with one replica, and the Sentinels that monitor them."""

import contextlib
from pathlib import Path
from typing import Any, Self

import redis

from stores import Redis
from streamdiff_tools import wait_until

SERVICE = "main"


def follow(replica: Redis, primary: Redis) -> None:
    """Makes `replica` a replica of `primary`, and waits until it has all of the primary's writes."""
    primary.everywhere("CONFIG", "SET", "repl-diskless-sync", "no")
    replica.everywhere("REPLICAOF", "127.0.0.1", primary.ports[0])
    await_replication(replica, primary)


def await_replication(replica: Redis, primary: Redis) -> None:
    offset = primary.clients[0].info("replication")["master_repl_offset"]

    def has_caught_up() -> bool:
        info = replica.clients[0].info("replication")
        return bool(info.get("master_link_status") == "up" and info["slave_repl_offset"] >= offset)

    wait_until(has_caught_up, 60, "replication", pause=0.02)


class Sentinel(Redis):
    """One Sentinel. `settings` are lines of its configuration file."""

    def __init__(self, directory: Path, *settings: str) -> None:
        super().__init__(directory)
        self.configuration = self.directory / "sentinel.conf"
        self.directory.mkdir(parents=True)
        self.configuration.write_text("\n".join(["bind 127.0.0.1", f"port {self.ports[0]}", *settings, ""]))

    def ask(self, *words: object) -> Any:
        return self.clients[0].execute_command("SENTINEL", *words)

    def primary_port(self) -> int:
        return int(self.ask("GET-MASTER-ADDR-BY-NAME", SERVICE)[1])

    def _command(self, node: int) -> list[object]:
        return ["redis-server", self.configuration, "--sentinel"]

    def _ping(self) -> None:
        self.everywhere("PING")


class SentinelService:
    """By default the Sentinels fail over only on command, so that a busy machine causes no failover."""

    def __init__(self, directory: Path, sentinels: int = 3, down_after_ms: int = 600_000) -> None:
        self.primary = Redis(directory)
        self.replica = Redis(directory)
        settings = (
            f"sentinel monitor {SERVICE} 127.0.0.1 {self.primary.ports[0]} {sentinels // 2 + 1}",
            f"sentinel down-after-milliseconds {SERVICE} {down_after_ms}",
            f"sentinel failover-timeout {SERVICE} {5 * down_after_ms}",
        )
        self.sentinels = [Sentinel(directory, *settings) for _ in range(sentinels)]
        self.url = f"redis+sentinel://{','.join(f'127.0.0.1:{each.ports[0]}' for each in self.sentinels)}/{SERVICE}"

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as running:
            follow(running.enter_context(self.replica), running.enter_context(self.primary))
            for sentinel in self.sentinels:
                running.enter_context(sentinel)
            self.running = running.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.running.close()

    def fail_over(self) -> None:
        """Has the last Sentinel promote the replica. The former primary is not told until `rejoin`."""

        def has_begun() -> bool:
            # Sentinel refuses until it has inspected the replica, and while a failover is running.
            with contextlib.suppress(redis.ResponseError):
                return bool(self.sentinels[-1].ask("FAILOVER", SERVICE))
            return False

        wait_until(has_begun, 60, "a failover to begin", pause=0.05)
        self.await_failover()

    def await_failover(self) -> None:
        wait_until(lambda: self.sentinels[-1].primary_port() == self.replica.ports[0], 120, "a failover", pause=0.02)
        self.primary, self.replica = self.replica, self.primary

    def rejoin(self) -> None:
        """Makes the former primary a replica, and waits until every Sentinel could promote it."""
        if not self.replica.processes:
            self.replica.start()
        follow(self.replica, self.primary)

        def is_ready(sentinel: Sentinel) -> bool:
            replicas = [dict(zip(each[::2], each[1::2], strict=True)) for each in sentinel.ask("REPLICAS", SERVICE)]
            states = [(int(each[b"port"]), each[b"flags"], each[b"master-link-status"]) for each in replicas]
            peers = sentinel.ask("SENTINELS", SERVICE)
            return states == [(self.replica.ports[0], b"slave", b"ok")] and len(peers) == len(self.sentinels) - 1

        wait_until(lambda: all(map(is_ready, self.sentinels)), 120, "the Sentinels to see the replica", pause=0.1)
