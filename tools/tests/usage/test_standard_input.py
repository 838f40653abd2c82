"""Commands refuse wrong standard input before it ends, and name a full TMPDIR."""

import subprocess

import pytest

from background_command import BackgroundCommand
from streamdiff_tools import run, run_json

LINE = b'{"key":"a","value":"b"}\n'


def refusal(work, words, beginning, server=None):
    """The exit code and the message of a command whose input stays open."""
    with BackgroundCommand(work, *words, server=server, stdin=subprocess.PIPE) as command, command.process.stdin:
        command.process.stdin.write(beginning)
        command.process.stdin.flush()
        return command.process.wait(90), command.stderr.read_text()


@pytest.mark.parametrize("verb", ["push", "verify"])
def test_a_wrong_line_is_refused_as_in_a_file(server, tmp_path, verb):
    run("put", "a", "b", server=server)
    (tmp_path / "lines").write_bytes(LINE + b"wrong\n")
    from_file = run(verb, tmp_path / "lines", server=server, codes=None)
    code, said = refusal(tmp_path, [verb, "-"], LINE + b"wrong\n", server)
    assert code == from_file.returncode != 0 and "line 2, column 1" in said


def test_a_wrong_export_is_refused_by_its_header(server, tmp_path):
    run("put", "a", "b", server=server)
    export = run("snapshot", "export", "-", server=server, text=False).stdout
    readers = (["snapshot", "verify", "-"], ["snapshot", "restore", "-", "--data-dir", tmp_path / "new"])
    for words in (*readers, ["get", "a", "--backup", "-"]):
        code, said = refusal(tmp_path, words, LINE)
        assert code == 3 and "the header is missing" in said
    code, said = refusal(tmp_path, readers[0], export[:100] + b"x" + export[101:4096])
    assert code == 3 and "checksum" in said
    assert "looks like an export" in refusal(tmp_path, ["push", "-"], export[:4096], server)[1]


def test_a_line_may_arrive_in_parts(server, tmp_path):
    """A pipe holds less than one of these lines, and all of them exceed a block."""
    lines = "".join(f'{{"key":"k{number}","value":"{"v" * 900_000}"}}\n' for number in range(10))
    run("push", "-", stdin=lines.rstrip(), server=server)
    (tmp_path / "lines").write_text(lines)
    assert run_json("verify", tmp_path / "lines", server=server)["equal"]


def test_a_full_temporary_directory_is_named(server, small_disk, monkeypatch):
    run("put", "a", "b", server=server)
    header = run("snapshot", "export", "-", server=server, text=False).stdout[:4096]
    disk = small_disk(1)
    monkeypatch.setenv("TMPDIR", str(disk))
    pushed = run("push", "-", stdin=LINE * 100_000, text=False, server=server, codes=(1,))
    verified = run("snapshot", "verify", "-", stdin=header + bytes(2 << 20), text=False, codes=(1,))
    for said in (pushed.stderr.decode(), verified.stderr.decode()):
        assert f"TMPDIR ({disk})" in said and "set TMPDIR" in said
