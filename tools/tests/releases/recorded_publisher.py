"""What a release's `publish` has left: its cache beside a server, and a signed repository with one machine."""

import json
import shutil

from file_trees import read_tree
from initialized_server import command
from local_files import write_tree
from mishaps import weights
from recordings import pack
from streamdiff_tools import Server

ARCHIVE = "publisher.tar.xz"
SIZE = 300_000


def verb(work, *words, code=0):
    """Runs a command with the recorded cache and state, and returns what it has printed."""
    variables = {"STREAMDIFF_CACHE_DIR": work / "cache", "XDG_STATE_HOME": work / "state"}
    return command(*words, code=code, **variables)


def publish_model(work, server, step):
    """Overwrites the source, so only the cache has the former weights."""
    source = write_tree(work / "model", {"weights": weights(1, SIZE, step), "config": b"unchanged"})
    return json.loads(verb(work, "publish", source, "model", "--server", server.address, "--json").stdout)


def write_repository(work, *words, code=0):
    return verb(work, *words, "--repo", work / "bucket", "--sign-key", work / "sign.key", code=code)


def publish_page(work, page, channel="stable"):
    source = write_tree(work / "site", {"page": page, "style.css": b"css"})
    write_repository(work, "publish", source, f"site:{channel}")


def deployed_page(work):
    reading = ("--repo", work / "bucket", "--trust", work / "sign.key.pub")
    verb(work, "deploy", "site", work / "dest", "--once", *reading)
    return (work / "dest/current/page").read_bytes()


def channels(work):
    listed = json.loads(write_repository(work, "status", "site", "--json").stdout)["channels"]
    return {each["channel"]: each["version"] for each in listed}


def record(folder, work):
    """In the repository, `stable` was rolled back from v2 to v1, and `canary` names v3."""
    with Server(work / "data", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as server:
        assert "kept_base" in publish_model(work, server, 1)
        assert server.stop() == 0
    command("repo", "keygen", work / "sign.key")
    for page in (b"one", b"two"):
        publish_page(work, page)
        assert deployed_page(work) == page
    write_repository(work, "rollback", "site")
    assert deployed_page(work) == b"one"
    publish_page(work, b"three", "canary")
    pack(folder / ARCHIVE, work, "data", "cache", "state", "bucket", "dest", "sign.key", "sign.key.pub")


def cached_base(work):
    with Server(work / "data") as server:
        published = publish_model(work, server, 2)
        assert published["patched"] and published["bytes_sent"] < SIZE / 10
        verb(work, "deploy", "model", work / "machine", "--once", "--server", server.address)
    assert read_tree(work / "machine/current") == read_tree(work / "model")


def repository_of_the_verbs(work):
    assert channels(work) == {"stable": 1, "canary": 3}
    recorded_tree = (work / "dest/current").readlink()
    assert deployed_page(work) == b"one" and (work / "dest/current").readlink() == recorded_tree
    assert "already rolled back" in write_repository(work, "rollback", "site", code=5).stderr
    write_repository(work, "promote", "site")
    assert deployed_page(work) == b"three"
    publish_page(work, b"four")
    assert deployed_page(work) == b"four"
    write_repository(work, "rollback", "site")
    shutil.rmtree(work / "dest")
    assert deployed_page(work) == b"three"
    command("repo", "verify", work / "bucket/site", "--trust", work / "sign.key.pub")


PARTS = [cached_base, repository_of_the_verbs]
