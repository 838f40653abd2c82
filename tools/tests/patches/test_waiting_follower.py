"""A machine that follows waits for a slow encoder, where a pull that a person has started compares."""

from background_command import BackgroundCommand
from broken_disk_shim import shim
from local_files import write_tree
from mishaps import weights
from streamdiff_tools import ROOT, Server, run, run_json, status

MB = 1_000_000


def test_only_the_follower_waits(tmp_path):
    gate = tmp_path / "gate"
    library = shim(tmp_path, ROOT / "tools/tests/shims/held_encoder.c")
    environment = {"LD_PRELOAD": library, "HELD_GATE": gate, "HELD_AFTER": 26 * MB}
    old, new = ({"model": weights(1, 48 * MB, step)} for step in (1, 2))
    with Server(tmp_path / "data", environment=environment) as server:
        run("push", write_tree(tmp_path / "person", old), "--atomic", server=server)
        with BackgroundCommand(tmp_path, "pull", tmp_path / "machine", "--follow", "--json", server=server) as machine:
            machine.wait_until(machine.lines, "the first copy")
            gate.touch()
            try:
                run("push", write_tree(tmp_path / "new", new), "--delta=never", server=server)
                assert (
                    "taken longer" in run_json("pull", tmp_path / "person", "--delete", server=server)["patch_fallback"]
                )
            finally:
                gate.unlink()
            machine.wait_until(lambda: len(machine.lines()) > 1, "the update")
        assert status(server)["counters"]["patch_hits"] == 1
        run("verify", tmp_path / "machine", server=server)
