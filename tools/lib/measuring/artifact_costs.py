"""The bytes and CPU time of an update to a real artifact on each route, for `tools/bench delta --parts artifacts`."""

import contextlib
import json
import math
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from lab import Lab, served
from real_artifacts import (
    debian_root,
    fat_jar,
    geoip_database,
    go_program,
    oci_image,
    output_of,
    precompressed_web_build,
    stripped_go_program,
    virtualenv,
    web_build,
    wheels,
)
from rsync import Rsync
from streamdiff_tools import BINARY, processor_seconds, require_data, scratch
from transfer_cost import Cost, measure
from update_data import Versions

LINK = ("--rate", "100mbit", "--rtt", "20ms")
SEEDING_LINK = ("--rate", "1000mbit", "--rtt", "2ms")
RSYNC_FLAGS = ("-azHcy", "--compress-choice=zstd", "--numeric-ids", "--delete-after")  # -y needs the old names
TIMEOUT_SECONDS = 600


class Artifact(NamedTuple):
    title: str
    versions: Callable[[], Versions]
    flags: tuple[str, ...] = ()
    # Targets for a push without a base.
    push_megabytes: float = math.inf
    push_over_rsync: float = math.inf
    # The target for a push with a base, and for a pull.
    patch_megabytes: float = math.inf


ARTIFACTS = {
    "jar": Artifact("fat jar, OpenAPI Generator 7.14 to 7.15", fat_jar, push_megabytes=12, patch_megabytes=3),
    "root": Artifact("Debian 12 root, security updates, --archive", debian_root, ("--archive",), push_over_rsync=1.1),
    "oci": Artifact("that root as an OCI layout with a gzip layer", oci_image, patch_megabytes=12),
    "geoip": Artifact("GeoIP database of countries, a month later", geoip_database, push_over_rsync=1.1),
    "web-plain": Artifact("web build, Streamlit 1.49.0 to 1.49.1", web_build),
    "web": Artifact("that web build with .gz and .br", precompressed_web_build, patch_megabytes=6),
    "wheels": Artifact("wheels, Django 5.2.6 to 5.2.7 and NumPy 2.2.5 to 2.2.6", wheels),
    "venv": Artifact("virtualenv built afresh, Django 5.2.6 to 5.2.7", virtualenv),
    "go": Artifact("Go program, rclone 1.73.1 to 1.73.3", go_program),
    "go-stripped": Artifact("that program without debug sections", stripped_go_program),
}


class Transfer(NamedTuple):
    size: int  # bytes in both directions
    cost: Cost


class Routes(NamedTuple):
    push: Transfer
    push_with_base: Transfer
    pull: Transfer


def measure_transfer(client: Callable[[], int], server_cpu: Callable[[], float] = lambda: 0) -> Transfer:
    """`client` returns the bytes that it transferred."""
    sizes = []
    cost = measure(lambda: sizes.append(client()), server_cpu)
    return Transfer(sizes[0], cost)


def exact_copy(tree: Path, copy: Path) -> Path:
    """Unlike `fresh_copy`, keeps links, owners and devices."""
    output_of("cp", "--archive", "--no-target-directory", tree, copy)
    return copy


def require_same_content(tree: Path, copy: Path) -> None:
    """Compares with rsync, because diff cannot compare devices."""
    changes = output_of("rsync", "-rlcDH", "--delete", "--dry-run", "--itemize-changes", f"{tree}/", copy)
    require_data(not changes, f"{copy} differs from {tree}: {changes[:1000].decode(errors='replace')}")


@contextlib.contextmanager
def seeded_server(lab: Lab, work: Path, old: Path, flags: tuple[str, ...]) -> Iterator[Callable[..., Transfer]]:
    """Starts a server with the version `old`. Yields a function that measures a command whose cache is empty."""
    with served(lab, work / "state") as (server, remote):

        def client(*arguments: object) -> int:
            with scratch(directory=work) as cache:
                line = ("env", f"STREAMDIFF_CACHE_DIR={cache}", BINARY, *arguments, *flags, *remote)
                summary = json.loads(lab.left.run(*line, "--delete-anyway", "--json", timeout=TIMEOUT_SECONDS))
            return int(summary["bytes_sent"] + summary["bytes_received"])

        lab.set(*SEEDING_LINK)
        client("push", old, "--atomic")
        lab.set(*LINK)
        yield lambda *arguments: measure_transfer(lambda: client(*arguments), lambda: processor_seconds(server.pid))


def measure_routes(work: Path, versions: Versions, flags: tuple[str, ...]) -> Routes:
    """The pull follows the push without a base, so the server has to encode the patch itself."""
    old, new = versions
    copy = exact_copy(old, work / "copy")
    with Lab(*LINK) as lab:
        with seeded_server(lab, work, old, flags) as transfer:
            push, pull = transfer("push", new), transfer("pull", copy, "--delete")
        require_same_content(new, copy)
        with seeded_server(lab, work, old, flags) as transfer:
            push_with_base = transfer("push", new, "--base", old)
            # This pull changes the copy only if the server rebuilt something else from the patch.
            transfer("pull", copy, "--delete")
        require_same_content(new, copy)
    shutil.rmtree(copy)
    return Routes(push, push_with_base, pull)


def measure_rsync(work: Path, versions: Versions) -> Transfer:
    """Measures a pull, because a daemon without chroot rewrites the symbolic links that it receives."""
    old, new = versions
    copy = exact_copy(old, work / "rsync-copy")
    with Lab(*LINK) as lab:
        daemon = Rsync(work, lab.right.address, lab.right.command, lab.left.command)
        try:
            exact_copy(new, daemon.target)
            pull = measure_transfer(lambda: daemon.copy(*RSYNC_FLAGS, daemon.url, copy), daemon.processor_seconds)
        finally:
            daemon.stop()
    require_same_content(new, copy)
    return pull
