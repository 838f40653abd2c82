"""The order in which a server encodes the patches of one keyspace."""

import contextlib
from pathlib import Path

from background_command import BackgroundCommand
from broken_disk_shim import shim
from file_trees import read_tree
from local_files import write_tree
from mishaps import weights
from streamdiff_tools import ROOT, Server, observe, run, wait_until

MB = 1_000_000


def test_a_hotfix_passes_a_build_and_a_superseded_patch_is_dropped(tmp_path: Path) -> None:
    gate, held = tmp_path / "gate", tmp_path / "held"
    library = shim(tmp_path, ROOT / "tools/tests/shims/held_encoder.c")
    environment = {"LD_PRELOAD": library, "HELD_GATE": gate, "HELD_AFTER": MB, "HELD_MARK": held}
    sizes = {"staging": 2 * MB, "canary": 2 * MB, "stable": 50_000}

    def files(channel: str, step: int) -> dict[str, bytes]:
        return {"app": weights(list(sizes).index(channel), sizes[channel], step)}

    def publish(channel: str, step: int) -> None:
        source = write_tree(tmp_path / f"{channel}-{step}", files(channel, step))
        run("publish", source, f"app:{channel}", "--no-wait", "--no-keep-base", "--delete-anyway", server=server)

    def wait_for(channel: str, step: int) -> None:
        machine = machines[channel]
        machine.wait_until(lambda: sum(each["switched"] for each in machine.lines()) == step, f"{channel} to switch")
        assert read_tree(tmp_path / channel / "current") == files(channel, step)

    def counters(*names: str) -> list[int]:
        values = observe(server)["counters"]
        return [values[name] for name in names]

    with Server(tmp_path / "data", environment=environment) as server, contextlib.ExitStack() as stack:
        machines = {}
        for channel in sizes:
            publish(channel, 1)
            deploy = ("deploy", f"app:{channel}", tmp_path / channel, "--name", channel, "--json")
            machines[channel] = stack.enter_context(BackgroundCommand(tmp_path, *deploy, server=server))
            wait_for(channel, 1)
        gate.touch()
        try:
            publish("staging", 2)
            wait_until(held.exists, 60, "the encoder to be held")
            publish("canary", 2)
            publish("stable", 2)
            wait_for("stable", 2)
            assert counters("patches_encoded", "patch_hits", "patches_skipped") == [1, 1, 0]

            machines["canary"].process.kill()
            machines["canary"].process.wait()
            run("rollback", "app:canary", "--no-wait", server=server)
            wait_until(lambda: counters("patches_skipped") != [0], 60, "the canary's patch to be dropped")
        finally:
            gate.unlink()
        wait_for("staging", 2)
        wait_until(lambda: counters("patches_encoded") != [1], 60, "the build's patch")
