"""Runs the nginx blocks of the manual's recipes in front of a deploying machine."""

import contextlib
import http.client
import shutil

import pytest

from deployed_machine import Machine
from manual_pages import MANUAL, section
from object_stores import LoopbackServer, Nginx
from page_examples import steps_of
from shared_server import own_keyspace

server = own_keyspace

PAGE = (MANUAL / "Applications.md").read_text()


class PHP(LoopbackServer):
    """One FastCGI process, like a worker of PHP-FPM. OPcache would otherwise skip files that are under 2 s old."""

    def _command(self):
        return ["php-cgi", "-d", "opcache.file_update_protection=0", "-b", f"127.0.0.1:{self.port}"]


@pytest.fixture
def machine(tmp_path, server):
    with Machine(tmp_path, server) as made:
        made.commands = list
        yield made


def recipe(heading):
    [step] = steps_of(section(PAGE, heading))
    return step.commands


def serve(machine, block, name="nginx"):
    root, directives = block.replace("/srv/site", str(machine.dest)).split(";\n", 1)
    return machine.enter_context(Nginx(machine.work / name, root.removeprefix("root "), directives=directives))


def get(nginx, path):
    """Returns the body, or the status of a failure."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", nginx.port, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read() if response.status == 200 else response.status


def site(number):
    return {"index.html": b"page %d" % number, f"assets/cart-{number:08x}.js": b"script %d" % number}


def test_only_hashed_assets_outlive_their_version(machine):
    nginx = serve(machine, recipe("Serve hashed assets"))

    def scripts():
        return [get(nginx, f"/assets/cart-{number:08x}.js") for number in (1, 2, 3)]

    deleted = [".env", "admin.php", "old.js", "assets/.env", "assets/upload.php"]
    machine.deploy(site(1) | dict.fromkeys(deleted, b"secret"))
    assert scripts() == [b"script 1", 404, 404]
    assert {get(nginx, f"/{path}") for path in deleted} == {b"secret"}

    machine.deploy(site(2))
    assert get(nginx, "/") == b"page 2" and scripts() == [b"script 1", b"script 2", 404]
    assert {get(nginx, f"/{path}") for path in deleted} == {404}

    machine.deploy(site(3))
    assert scripts() == [404, b"script 2", b"script 3"]
    machine.move(2)
    machine.result(2)
    assert scripts() == [404, b"script 2", 404]


def application(number):
    index = b"<?php require __DIR__ . '/../lib.php'; echo ' %d ', (int) opcache_is_script_cached(__FILE__);" % number
    return {"public/index.php": index, "lib.php": b"<?php echo %d;" % number}


@pytest.mark.skipif(not shutil.which("php-cgi"), reason="needs PHP, which `tools/setup full` installs")
def test_php_runs_each_version_at_once_only_with_the_resolved_root(machine):
    def start(name, block):
        php = machine.enter_context(PHP(machine.work / f"php-{name}"))
        return serve(machine, block.replace("unix:/run/php/php-fpm.sock", f"127.0.0.1:{php.port}"), name)

    block = recipe("Run PHP")
    resolving = start("resolving", block)
    naive = start("naive", block.replace("$realpath_root", "$document_root"))
    machine.deploy(application(1) | {"public/admin.php": b"<?php echo 'admin';"})
    assert get(resolving, "/cart") == get(naive, "/cart") == b"1 1 1"
    assert get(resolving, "/admin.php") == b"admin"

    machine.deploy(application(2))
    assert get(resolving, "/cart") == b"2 2 1" and get(naive, "/cart") == b"1 1 1"
    assert get(resolving, "/admin.php") == 404
    machine.move(1)
    machine.result(1)
    assert get(resolving, "/cart") == b"1 1 1"
