"""Machines, which are network namespaces on one bridge, and the hosts file that all of them read."""

import os
from collections.abc import Iterable
from pathlib import Path

from harness import Failed, Stage, listens, run

# The address of the check itself, and so of its agents.
OWN_ADDRESS = "10.77.0.1"
WAIT_SECONDS_MAX = 60
HOSTS_BYTES = 512


class Network:
    def __init__(self, stage: Stage) -> None:
        if "TOLLGATE_TEST_ISOLATED" not in os.environ:
            raise Failed("this check changes the network and /etc/hosts, and must run in the suite's own namespaces")
        self.last_number = 1
        run("ip", "link", "add", "fleet", "up", "address", "02:00:00:00:00:01", "type", "bridge")
        stage.callback(run, "ip", "link", "delete", "fleet")
        run("ip", "address", "add", f"{OWN_ADDRESS}/24", "dev", "fleet")
        self.hosts = stage.folder / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        run("mount", "--bind", self.hosts, "/etc/hosts")
        stage.callback(run, "umount", "--lazy", "/etc/hosts")

    def point(self, name: str, addresses: Iterable[str]) -> None:
        """Overwrites the file without truncating it, so that no lookup finds it empty."""
        text = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for address in addresses)
        with self.hosts.open("r+") as file:
            file.write(text.ljust(HOSTS_BYTES, "\n"))


class Machine:
    """Runs one program at a time. Its address outlives the program, and then refuses connections."""

    def __init__(self, stage: Stage, network: Network, name: str) -> None:
        network.last_number += 1
        self.stage = stage
        self.name = name
        self.address = f"10.77.0.{network.last_number}"
        namespace = stage.folder / f"{name}.net"
        namespace.touch()
        run("unshare", f"--net={namespace}", "true")
        stage.callback(run, "umount", "--lazy", namespace)
        self.enter = ["nsenter", f"--net={namespace}"]
        run("ip", "link", "add", f"to-{name}", "up", "master", "fleet", "type", "veth", "peer", "eth0", "netns", namespace)
        stage.callback(run, "ip", "link", "delete", f"to-{name}")
        for words in ("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"):
            run(*self.enter, "ip", *words.split())

    def start(self, *command: str | Path) -> None:
        # Without RESOLV_MULTI, glibc may return only the first line that has a name.
        self.process = self.stage.start(self.name, *self.enter, *command, RESOLV_MULTI="on")

    def wait_for_port(self, port: int) -> None:
        self.stage.wait_for(self.name, self.process, lambda: listens(self.address, port))

    def stop(self, signal: int) -> None:
        self.process.send_signal(signal)
        self.process.wait(WAIT_SECONDS_MAX)

    def cut_off(self) -> None:
        """Drops its IP packets. ARP still works, so a sender gets no error."""
        chains = "".join(f"chain {hook} {{ type filter hook {hook} priority 0; policy drop; }}; " for hook in ("input", "output"))
        run(*self.enter, "nft", f"table ip cut {{ {chains}}}")

    def reconnect(self) -> None:
        run(*self.enter, "nft", "delete table ip cut")
