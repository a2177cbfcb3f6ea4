"""Visits of many agents to eight servers whose lists have a real size, by `tollgate-loadtest`."""

from dataclasses import dataclass
from pathlib import Path

from . import calls, configs, loadtest
from .process import Failed, Rig

NAMES = [f"s{number}" for number in range(8)]
# Of each server, about 69 KB together, and of each visit.
TOOLS, CALLS = 48, 20
# Every tool is allowed, so that an agent gets the same lists through each proxy. The called tool keeps its conditions and limits.
POLICY = calls.POLICY | {"default": "allow"}
RATE_MAX = 30
RATE_POLICY = {"version": "1", "default": "allow", "tools": {
    calls.TOOL: {"limits": [{"counter": "rate", "window": "minute", "max": RATE_MAX}]}}}


@dataclass(frozen=True)
class Visit:
    # At `/mcp`, or else at the path of each server.
    is_merged: bool
    version: str = calls.SESSION_VERSION

    def urls(self, target: configs.Target) -> list[str]:
        return [target.url(None)] if self.is_merged else [target.url(name) for name in NAMES]

    def tools(self) -> list[str]:
        return [f"{name}_{calls.TOOL}" for name in NAMES] if self.is_merged else [calls.TOOL]


class Servers:
    """The eight servers. By default they are like those of the official SDKs: they have sessions, and reply with one event."""

    def __init__(self, rig: Rig, on: set[int], program: Path, eras: str = "legacy", reply: str = "sse",
                 record: bool = False) -> None:
        options = ["--tools", calls.TOOL, "--generated-tools", str(TOOLS - 1), "--eras", eras, "--reply", reply]
        self.upstreams = {name: loadtest.Upstream(rig, on, program, record, name, ["--name", name, *options]) for name in NAMES}

    def executed(self) -> int:
        return sum(upstream.executed() for upstream in self.upstreams.values())

    def proxies(self, rig: Rig, on: set[int], certs: tuple[Path, Path, Path]) -> list[configs.Target]:
        """Starts nginx and haproxy, which forward the path of each server to it."""
        ports = {name: upstream.port for name, upstream in self.upstreams.items()}
        routes = {name: f"/{name}" for name in NAMES}
        return [start(rig, on, ports[NAMES[0]], certs, routes, ports=ports) for start in (configs.nginx, configs.haproxy)]

    def tollgate(self, rig: Rig, on: set[int], binary: Path, name: str, policy: dict = POLICY,
                 **keys: str) -> configs.Target:
        """Starts a gateway with a grant for each agent. Every server of its configuration gets these keys."""
        routes = {server: {"url": upstream.url, **keys} for server, upstream in self.upstreams.items()}
        return configs.tollgate(rig, on, None, None, binary, name, dict.fromkeys(NAMES, policy), routes, grants=calls.AGENTS)


def make(client: loadtest.Client, servers: Servers, target: configs.Target, visit: Visit, count: int, first_agent: int = 0) -> dict:
    """Makes so many visits one after the other, each as the next agent, and returns the load tester's round."""
    before = servers.executed()
    options = ["--visits", "--visit-calls", str(CALLS), "--workers", "1", "--check", "on"]
    found = client.counted(visit.urls(target), visit.tools(), count, options, calls.AGENTS, first_agent, visit.version)
    check(found, count, servers.executed() - before)
    return found


def check(found: dict, count: int, executed: int) -> None:
    """A proxy must not look cheap because it left out tools or calls."""
    listed = found.get("tools_listed", 0)
    if listed != count * len(NAMES) * TOOLS:
        raise Failed(f"{count} visits listed {listed} tools, and not {len(NAMES) * TOOLS} each")
    if executed != count * CALLS:
        raise Failed(f"{count} visits made {count * CALLS} calls, and the servers executed {executed}")
