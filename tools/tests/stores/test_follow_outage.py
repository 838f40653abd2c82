"""Continuous transfers outlast a server's full disk."""

import random

from background_command import BackgroundCommand
from streamdiff_tools import Server, run
from test_disk_space import leave_free
from test_rocksdb_source import await_equal, program, scan, writer  # noqa: F401


def test_push_and_mirror_outlast_a_full_disk(writer, server, small_disk, tmp_path):  # noqa: F811
    writer.start()
    writer.fill(100)
    run("push", writer.source, "--keyspace", "copy", server=server)
    with (
        Server(small_disk(64) / "data") as target,
        BackgroundCommand(tmp_path, "push", writer.source, "--follow", server=target) as push,
        BackgroundCommand(
            tmp_path, "mirror", "--from", server.address, "--to", target.address, "--keyspace", "copy", "--follow"
        ) as mirror,
    ):

        def await_both():
            await_equal(push, writer, target)
            mirror.wait_until(lambda: scan(target, "--keyspace", "copy") == writer.content, "an equal mirror")

        mirror.wait_until(mirror.stdout.read_text, "the mirror's first round")
        push.wait_until(push.stdout.read_text, "the push's first round")
        await_both()
        leave_free(target, 4)
        writer.churn(random.Random(1), 20)
        run("push", writer.source, "--keyspace", "copy", server=server)
        for command in (push, mirror):
            command.wait_until(lambda each=command: "MiB free" in each.stderr.read_text(), "a refused write")
        assert scan(target) != writer.content
        (target.data_dir.parent / "ballast").unlink()
        await_both()
