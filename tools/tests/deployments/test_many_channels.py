"""With ten times the channels, a command causes at most twelve times the traffic."""

from local_files import write_tree
from streamdiff_tools import Server, run
from tcp_proxy import Proxy

COMMANDS = {
    "restore": ("restore", "{work}/export", "site"),
    "status": ("status", "site"),
    "version log": ("version", "log", "site"),
    "publish": ("publish", "{work}/source", "site"),
    "rollback": ("rollback", "site"),
}


def publish(server, work, text, name, *flags):
    run("publish", write_tree(work / "source", {"page": text.encode()}), name, *flags, server=server)


def traffic(work, channels):
    work.mkdir()
    carried = {}
    with Server(work / "data") as server:
        for number in range(channels):
            publish(server, work, str(number), f"site:preview-{number}" if number else "site")
        run("snapshot", "export", work / "export", server=server)
        write_tree(work / "source", {"page": b"new"})
        for name, words in COMMANDS.items():
            with Proxy(server.address) as proxy:
                run(*(word.format(work=work) for word in words), server=proxy)
                carried[name] = proxy.carried
    return carried


def test_traffic_grows_no_faster_than_the_channels(tmp_path):
    few, many = traffic(tmp_path / "few", 9), traffic(tmp_path / "many", 90)
    assert {name: (few[name], many[name]) for name in COMMANDS if many[name] > 12 * few[name]} == {}


def test_a_restore_moves_one_channel_between_unchanged_ones(server, tmp_path):
    for name in ("site", "site:a", "site:b", "site:c"):
        publish(server, tmp_path, name, name)
    run("snapshot", "export", tmp_path / "export", server=server)
    publish(server, tmp_path, "later", "site:b")
    lines = run("restore", tmp_path / "export", "site", server=server).stdout.splitlines()
    assert sum("nothing changed" in line for line in lines) == 3
    for name in ("site", "site:a", "site:b", "site:c"):
        channel = name.partition(":")[2] or "stable"
        assert run("get", "page", "--in=site", f"--at={channel}", server=server).stdout.strip() == name
