"""A group of etcd beside ours."""

import re
import subprocess

from streamdiff_tools import free_port, wait_until


class Etcd:
    """Three members, with flags as they are shipped."""

    path = "/etcdserverpb.KV/Put"
    key_field = 1  # the value's is the next

    def __init__(self, directory, *arguments, ports={}, advertised={}):
        """`ports`: peer ports of members that have to be these. `advertised`: where the others reach them instead."""
        self.clients, self.peers = [free_port() for _ in range(3)], [ports.get(n) or free_port() for n in range(3)]
        known = dict(enumerate(self.peers)) | advertised
        cluster = ",".join(f"m{n}=http://127.0.0.1:{port}" for n, port in known.items())
        self.commands, self.processes = [], []
        for number in range(3):
            client, peer = (f"http://127.0.0.1:{ports[number]}" for ports in (self.clients, self.peers))
            command = ["etcd", "--name", f"m{number}", "--data-dir", str(directory / f"etcd-{number}"), "--log-level", "error"]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer]
            command += ["--initial-advertise-peer-urls", f"http://127.0.0.1:{known[number]}", "--initial-cluster", cluster]
            self.commands.append([*command, "--initial-cluster-state", "new", *arguments])
            self.processes.append(None)
            self.start(number)
        wait_until(lambda: self.leader is not None, 30, "etcd's leader")

    def start(self, number):
        self.processes[number] = subprocess.Popen(self.commands[number], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def kill(self, number):
        self.processes[number].kill()
        self.processes[number].wait()

    def metric(self, port, name):
        text = subprocess.run(["curl", "-s", f"http://127.0.0.1:{port}/metrics"], capture_output=True, text=True).stdout
        found = re.search(rf"^{name} ([\d.e+]+)$", text, re.M)
        return float(found[1]) if found else 0

    @property
    def leader(self):
        return next((f"127.0.0.1:{port}" for port in self.clients if self.metric(port, "etcd_server_is_leader") == 1), None)

    def applied(self):
        # A member that follows may be far behind after a million puts.
        return self.metric(self.leader.rpartition(":")[2], "etcd_server_proposals_applied_total")

    @property
    def pids(self):
        return [process.pid for process in self.processes]

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()
