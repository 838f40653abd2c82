"""`push SOURCE NAME` and `pull NAME DEST`, which find the login as `publish` and `deploy` do."""

import pytest

from file_trees import read_tree
from initialized_server import InitializedServer, command
from local_files import write_tree

FILES = {"page": b"one", "docs/guide": b"guide"}


@pytest.mark.quick
def test_a_name_uses_the_login_and_overrides_the_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setenv("STREAMDIFF_KEYSPACE", "other")
    source = write_tree(tmp_path / "source", FILES)
    with InitializedServer(tmp_path) as host:
        command("login", stdin=host.operator)
        command("push", source, "site", "--atomic", "--tag=stable")
        command("push", write_tree(source, {"page": b"two"}), "site", "--tag=canary")
        for name, page in (("site", b"one"), ("site:canary", b"two")):
            command("pull", name, tmp_path / "copy")
            assert read_tree(tmp_path / "copy") == FILES | {"page": page}

        command("push", "-", "users", stdin='{"key":"ada","value":"1"}\n')
        assert '"ada"' in command("pull", "users", "-").stdout
        assert "other" not in host.operate("ls", "--keyspaces").stdout.split()


def test_a_pull_takes_a_token_from_standard_input(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    with InitializedServer(tmp_path) as host:
        host.operate("push", write_tree(tmp_path / "source", FILES), "site")
        command("pull", "site", tmp_path / "copy", stdin=host.invite("site")["token"])
    assert read_tree(tmp_path / "copy") == FILES


def test_with_a_repository_the_name_is_a_keyspace_in_it(tmp_path):
    repo = tmp_path / "repo"
    command("repo", "init", repo)
    command("push", write_tree(tmp_path / "source", FILES), "site", "--repo", repo)
    for words in (["site", tmp_path / "named"], ["--keyspace=site", tmp_path / "flagged"]):
        command("pull", *words, "--repo", repo)
        assert read_tree(words[1]) == FILES


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("push . site --keyspace site", "either NAME or --keyspace"),
        ("push . site:canary", "streamdiff publish SOURCE site:canary"),
        ("push . site more", "Write: streamdiff push SOURCE NAME"),
        ("pull site copy --keyspace site", "either NAME or --keyspace"),
        ("pull site copy more", "Write: streamdiff pull NAME DEST"),
    ],
)
def test_wrong_usage_gets_advice(words, advice, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert advice in command(*words.split(), code=64).stderr
