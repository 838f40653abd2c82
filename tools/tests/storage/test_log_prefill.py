"""STREAMDIFF_LOG_PREFILL decides whether an idle server writes spare log segments."""

from streamdiff_tools import Server, run, wait_until


def spares(server):
    return [path for path in (server.data_dir / "wal").iterdir() if path.name.startswith(("spare-", "filling-"))]


def test_only_the_default_fills_spare_segments(tmp_path):
    with (
        Server(tmp_path / "off", environment={"STREAMDIFF_LOG_PREFILL": "off"}) as off,
        Server(tmp_path / "default", environment={"STREAMDIFF_LOG_PREFILL": ""}) as default,
    ):
        # The server that started first has been idle for longer.
        wait_until(lambda: sum(path.name.startswith("spare-") for path in spares(default)) == 2, 90, "two spares")
        assert spares(off) == []


def test_another_value_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMDIFF_LOG_PREFILL", "no")
    assert "choose on or off" in run("serve", "--data-dir", tmp_path / "data", codes=(64,)).stderr
