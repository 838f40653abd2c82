"""Patches between members: their counters, and test data."""

import random
from pathlib import Path
from typing import NamedTuple

from monitoring import HTTP_FLAGS, metrics
from peer_network import PeerNetwork
from replica_group import Group
from retries import eventually
from streamdiff_tools import Server, run, wait_until

FORCED = ("--delta", "always", *HTTP_FLAGS)


class Counters(NamedTuple):
    patches: int
    fallbacks: int
    saved_bytes: int


def counters(member: Server, direction: str) -> Counters:
    """What a member has "sent" or "received" since its start. It needs `HTTP_FLAGS`."""
    samples = metrics(member)
    names = ("member_patches", "member_patch_fallbacks", "member_patch_saved_bytes")
    return Counters(*(int(samples[f'{name}_total{{direction="{direction}"}}']) for name in names))


def lead(group: Group, member: Server) -> None:
    """Makes a member the leader."""
    group.leader()
    eventually("transfer-leader", group.replicas.index(member) + 1, server=group)
    wait_until(lambda: group.leader() is member, 60, f"{member.address} to lead", pause=0.1)


class ChangingTree:
    """A directory of incompressible files, so that only a patch can make an update small."""

    def __init__(self, path: Path, seed: int = 1, files: int = 8, size: int = 60_000) -> None:
        self.path = path
        self.random = random.Random(seed)
        (path / "data").mkdir(parents=True)
        for number in range(files):
            (path / f"data/file-{number}").write_bytes(self.random.randbytes(size))

    def files(self) -> list[Path]:
        return sorted(each for each in self.path.rglob("*") if each.is_file())

    def change(self) -> None:
        """Changes a byte in nearly every piece."""
        for file in self.files():
            content = bytearray(file.read_bytes())
            for offset in range(self.random.randrange(1000), len(content), 4000):
                content[offset] ^= self.random.randrange(1, 256)
            file.write_bytes(content)

    def rename(self) -> None:
        (directory,) = self.path.iterdir()
        directory.rename(self.path / f"data-{self.random.getrandbits(32):08x}")


class DamagingNetwork(PeerNetwork):
    """Flips a bit in the next patch of the keyspace `damaged`, at `share` of its length; in all with `repeats`."""

    FIELDS = b"\x12\x07damaged\x1a"
    share: float | None = None
    repeats = False

    def alter(self, data: bytes) -> bytes:
        start = data.find(self.FIELDS) + len(self.FIELDS)
        with self.lock:
            # The patch's length follows as a varint. One of a single byte is left alone.
            if self.share is None or not len(self.FIELDS) <= start < len(data) - 2 or data[start] < 0x80:
                return data
            position = start + 2 + int(self.share * (data[start] & 0x7F | data[start + 1] << 7))
            if position >= len(data):
                return data
            if not self.repeats:
                self.share = None
        return data[:position] + bytes([data[position] ^ 1]) + data[position + 1 :]


def lag_until_fallback(group: Group, network: PeerNetwork, tree: ChangingTree, keyspace: str) -> None:
    """Holds back two pushes from a follower, which then gets a patch whose base it has not applied yet.

    Both must end within the five seconds after which members reconnect, because resent entries have no patches.
    """

    def has_fallen_back() -> bool:
        leader = group.leader()
        follower = next(member for member in group.replicas if member is not leader)
        before = counters(follower, "received").fallbacks
        network.cut(leader.number, follower.number)
        for _ in range(2):
            tree.change()
            run("push", tree.path, "--keyspace", keyspace, server=leader)
        network.heal()
        group.agreed(60)
        return counters(follower, "received").fallbacks > before

    wait_until(has_fallen_back, 120, "a follower to lack the base of a patch")
