"""Starts and changes the programs: HAProxy, the three nodes behind it, and the replicas of their server."""

import json
import subprocess
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from harness import TARGET, TESTS, Json, Stage, allowing, eventually, peers
from network import Machine, Network

HERE = Path(__file__).resolve().parent
PREVIOUS = (TARGET / "previous" / (TESTS / "releases.txt").read_text().split()[-1] / "tollgate").resolve()
NAME = "tickets.fleet.test"
PORT = 8000
CLUSTER_PORT = 7421
SCARCE_CALLS_MAX = 5


class Fleet:
    """`changes` has the times at which something was done to it, and `ended` those at which replicas were stopped or cut off."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.network = Network(stage)
        self.balancer = self.machine("haproxy")
        self.nodes = {name: self.machine(name) for name in "abc"}
        self.binaries = dict[str, Path]()
        self.replica_count = 0
        self.listed = list[Machine]()
        self.changes = list[float]()
        self.ended = dict[str, float]()
        self.cut = set[str]()
        self.record = stage.folder / "executed"
        self.record.touch()

    def machine(self, name: str) -> Machine:
        return Machine(self.stage, self.network, name)

    def note_change(self) -> None:
        self.changes.append(time.monotonic())

    def note_end(self, replica: Machine) -> None:
        self.note_change()
        self.ended[replica.name] = self.changes[-1]

    def start_replicas(self, count: int) -> list[Machine]:
        """Every other replica answers with JSON, and so sends nothing while a tool works."""
        replicas = []
        for _ in range(count):
            self.replica_count += 1
            replica = self.machine(f"r{self.replica_count}")
            form = "json" if self.replica_count % 2 else "events"
            replica.start(peers.python("mcp"), HERE / "replica.py", replica.name, replica.address, str(PORT), form, self.record)
            replicas.append(replica)
        for replica in replicas:
            replica.wait_for_port(PORT)
        return replicas

    def point_name(self, replicas: list[Machine]) -> None:
        self.listed = replicas
        self.network.point(NAME, (replica.address for replica in replicas))

    def executions(self) -> list[list[str]]:
        """The id and the replica of each call that a replica has begun."""
        return [line.split() for line in self.record.read_text().splitlines()]

    def start_gateways(self, binary: Path) -> None:
        for name in self.nodes:
            self.binaries[name] = binary
            self.configure(name)
            if name == "a":
                self.command("a", "cluster", "init")
            else:
                self.command("a", "cluster", "token", "--role", "voter", "--out", f"{name}.token")
            self.start_node(name)
        self.start_balancer()

    def configure(self, name: str) -> None:
        address = self.nodes[name].address
        listener: Json = {"address": f"{address}:{PORT}", "insecure": True, "trusted_proxies": [self.balancer.address]}
        cluster: Json = {"data_dir": name, "name": name, "listen": f"{address}:{CLUSTER_PORT}"}
        if name != "a":
            cluster["join"] = {"peers": [f"{self.nodes['a'].address}:{CLUSTER_PORT}"], "token": {"file": f"{name}.token"}}
        limit = {"counter": "scarce", "window": "month", "max": SCARCE_CALLS_MAX}
        (self.stage.folder / f"{name}.json").write_text(json.dumps({
            "listeners": [listener],
            "hosts": [self.balancer.address],
            "servers": {"tickets": {"url": f"http://{NAME}:{PORT}/mcp"}, "legacy": {"url": f"http://{NAME}:{PORT}/legacy"}},
            "policies": {"open": {"inline": allowing(tools={"scarce": {"limits": [limit]}})}},
            "grants": self.stage.grants,
            "audit": {"sink": {"file": {"path": f"{name}.jsonl"}}},
            "admin": {"socket": f"{name}.sock"},
            "cluster": cluster,
        }, indent=1))

    def start_node(self, name: str) -> None:
        node = self.nodes[name]
        node.start(self.binaries[name], "serve", "-c", f"{name}.json")
        node.wait_for_port(PORT)
        eventually(f"{name} is ready and has a leader", lambda: ask_ready(node)[0] == 200 and self.status(name).returncode == 0)

    def start_balancer(self) -> None:
        """Its settings are those of config/cluster/haproxy.cfg. It also names the node to the client."""
        servers = (f"server {name} {node.address}:{PORT} check" for name, node in self.nodes.items())
        lines = ["defaults", "mode http", "timeout connect 5s", "timeout client 6m", "timeout server 6m",
                 "listen mcp", f"bind {self.balancer.address}:{PORT}", "balance roundrobin", "option httpchk GET /readyz",
                 "option redispatch 1", "option forwardfor", "http-response set-header X-Node %s", *servers, ""]
        (self.stage.folder / "haproxy.cfg").write_text("\n".join(lines))
        self.balancer.start("haproxy", "-db", "-f", "haproxy.cfg")
        self.balancer.wait_for_port(PORT)

    def wait_for_balancer(self, name: str) -> None:
        eventually(f"HAProxy sends requests to {name}", lambda: ask_ready(self.balancer) == (200, name))

    def command(self, node: str, *words: str) -> str:
        return self.stage.output(self.binaries[node], *words, "-c", f"{node}.json")

    def status(self, node: str, *flags: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.binaries[node], "cluster", "status", *flags, "-c", f"{node}.json"], cwd=self.stage.folder,
                              env=self.stage.variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=60,
                              check=False)


def ask_ready(machine: Machine) -> tuple[int, str | None]:
    """The status of /readyz, and the node that HAProxy has chosen."""
    with closing(HTTPConnection(machine.address, PORT, timeout=30)) as connection:
        connection.request("GET", "/readyz")
        response = connection.getresponse()
        return response.status, response.getheader("X-Node")
