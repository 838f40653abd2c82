"""A repository whose signing key a release has replaced, a copy that a thief has continued, and three machines.

The machines trust the keys `first`, `second` and `third`, in that order. The repository has gone from the first to the
second. The machine `ahead` has seen that, `behind` has not, and `misled` runs the thief's version.
"""

import json
import shutil

from initialized_server import command
from local_files import write_tree
from recordings import pack

ARCHIVE = "rekey.tar.xz"
KEYS = ["first", "second", "third"]
MACHINES = ["ahead", "behind", "misled"]


def verb(work, *words, code=0):
    return command(*words, code=code, STREAMDIFF_CACHE_DIR=work / "cache", XDG_STATE_HOME=work / "state")


def write(work, key, *words, bucket="bucket", code=0):
    return verb(work, *words, "--repo", work / bucket, "--sign-key", work / f"keys/{key}", code=code)


def publish(work, key, page, bucket="bucket", code=0):
    source = write_tree(work / "site", {"page": page, "style.css": b"css"})
    return write(work, key, "publish", source, "site", bucket=bucket, code=code)


def rekey(work, new, code=0):
    keys = ("--trust", work / "keys/trusted", "--sign-key", work / f"keys/{new}")
    return verb(work, "repo", "rekey", work / "bucket/site", *keys, code=code)


def deploy(work, machine, bucket="bucket", code=0):
    reading = ("--repo", work / bucket, "--trust", work / "keys/trusted")
    return verb(work, "deploy", "site", work / machine, "--once", "--json", *reading, code=code)


def page(work, machine):
    return (work / machine / "current/page").read_bytes()


def record(folder, work):
    """The first key has signed v1 and v2. The second has signed both again, and v3."""
    (work / "keys").mkdir()
    for key in KEYS:
        verb(work, "repo", "keygen", work / f"keys/{key}")
    (work / "keys/trusted").write_text("".join((work / f"keys/{key}.pub").read_text() for key in KEYS))
    for content in (b"one", b"two"):
        publish(work, "first", content)
    for machine in MACHINES:
        deploy(work, machine)
    shutil.copytree(work / "bucket", work / "stolen")
    rekey(work, "second")
    publish(work, "second", b"three")
    deploy(work, "ahead")
    # The thief has another host, and gets further than the owner.
    thief = work / "thief"
    shutil.copytree(work / "keys", thief / "keys")
    for content in (b"bad", b"worse"):
        publish(thief, "first", content, bucket=work / "stolen")
    deploy(work, "misled", "stolen")
    assert [page(work, machine) for machine in MACHINES] == [b"three", b"two", b"worse"]
    pack(folder / ARCHIVE, work, "bucket", "stolen", "keys", *MACHINES)


def replaced_key(work):
    assert "replace that key" in deploy(work, "ahead", "stolen", code=5).stderr
    recorded_tree = (work / "ahead/current").readlink()
    for machine in MACHINES:
        assert json.loads(deploy(work, machine).stdout)["version"] == 3 and page(work, machine) == b"three"
    assert (work / "ahead/current").readlink() == recorded_tree, "the upgrade alone caused a switch"

    assert "whether the key was replaced" in publish(work, "first", b"late", code=3).stderr
    assert "never go back" in rekey(work, "first", code=5).stderr
    write(work, "second", "rollback", "site")
    deploy(work, "behind")
    assert page(work, "behind") == b"two"

    rekey(work, "third")
    publish(work, "third", b"four")
    deploy(work, "ahead")
    assert page(work, "ahead") == b"four"
    trusted = ("--trust", work / "keys/third.pub")
    verb(work, "repo", "verify", work / "bucket/site", *trusted)
    verb(work, "pull", work / "copy", "--repo", work / "bucket/site", "--at=v1", *trusted)
    assert (work / "copy/page").read_bytes() == b"one"


PARTS = [replaced_key]
