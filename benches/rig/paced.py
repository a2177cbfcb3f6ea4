"""The paced load: many agents that pause between calls, each under a limit that it does not reach.

A `Fleet` is the agents and their server. It starts the nodes that stand between them, and sends
loads through those nodes. `benches/run paced` measures them, and `benches/pgo` trains on them.
"""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from . import calls, configs, kinds, loadtest, proofs
from .cluster import Voters
from .configs import Target
from .process import Failed, Rig

ROUTES = {calls.SERVER: "/mcp"}
# What an agent may call in a window. It calls half as often.
WINDOW_CALLS = 30
# Each tool has counters of its own, so a load on further tools leaves the paced load's quota alone.
# The test server answers these cheaply, and with a text that the load tester can check.
FURTHER_TOOLS = ["generate_image", "inpaint", "flux_generate_image", "flux_edit_image",
                 "list_customers", "delete_customer", "delete_account", "send_email",
                 "create_charge", "read_inbox"]
# A second's calls can wait at the nodes, so that the client does not hide an election from them.
CONNECTIONS_MAX = 1_024


@dataclass(frozen=True)
class Limit:
    """A limit for each grant and tool."""

    calls: int
    seconds: int
    is_rolling: bool = False


@dataclass
class Outcome:
    """How the calls of a load ended. Each was either executed once, or denied."""

    good: int
    # The number of denials for each code.
    denied: Counter[str]
    # The round in the load tester's result.
    round: dict


def outcome(result: dict, executed: int) -> Outcome:
    """Checks a round of the load tester against the number of calls that the server executed."""
    good = 0
    denied = Counter[str]()
    for ended in result["classes"]:
        if ended["class"] == "ok":
            good += ended["count"]
        elif ended["class"] in ("denied", "rate_limited"):
            denied[ended["code"]] += ended["count"]
    if not good or good != executed or good + denied.total() != result["due"]:
        raise Failed(f"of {result['due']} calls, {good} ended well and {denied.total()} were "
                     f"denied, and the server executed {executed}: {result.get('samples', [])}")
    return Outcome(good, denied, result)


class Fleet:
    """Agents and their server, on the cores of the load. Pauses are a fixed share of the window."""

    def __init__(self, rig: Rig, on: set[int], program: Path, agents: int, window: int) -> None:
        self.rig = rig
        self.agents = agents
        self.window = window
        self.client = loadtest.Client(rig, on, program)
        tools = ",".join([calls.TOOL, *FURTHER_TOOLS])
        self.upstream = loadtest.Upstream(rig, on, program, options=("--tools", tools))

    def tollgates(self, on: set[int], binary: Path, nodes: int, limit: Limit | None,
                  env: dict[str, str] | None = None) -> list[Target]:
        """Starts one node, or three voters and lease clients, and proves that each enforces its policy."""
        limits = [{"counter": "calls", "scope": "grant", "max": limit.calls,
                   "window": f"{limit.seconds}s"}] if limit else []
        if limit:
            limits[0]["rolling"] = limit.is_rolling
        condition = {"path": "args.height", "op": "lte", "value": calls.SIDE_MAX}
        rule = {"require": [{"conditions": [condition], "on_deny": calls.TOO_LARGE}],
                "limits": limits}
        tools = dict.fromkeys([calls.TOOL, *FURTHER_TOOLS], rule)
        policies = {calls.SERVER: {"version": "1", "default": "deny", "tools": tools}}
        port = self.upstream.port
        # As many connections to the server are kept as nginx keeps.
        settings = {"grants": self.agents + 1, "has_access_set": True, "env": env,
                    "bounds": {"upstream_idle": 256}}
        if nodes == 1:
            started = [configs.tollgate(self.rig, on, port, None, binary, policies=policies,
                                        routes=ROUTES, **settings)]
        else:
            started = Voters(self.rig, on, port, binary, policies, ROUTES, clients=nodes - 3,
                             **settings).targets
        # The last grant is no agent, so that these calls spend no agent's quota.
        *_, (_, token) = calls.tokens(self.agents + 1)
        for node in started:
            proofs.enforces(kinds.request(kinds.Kind(), node, token), node.trail, len(limits))
        return started

    def load(self, nodes: list[Target], tools: list[str], options: list[str], seconds: float,
             agents: int | None = None) -> Outcome:
        """Sends calls round-robin to the nodes, or without any node to the server itself."""
        urls = [node.url(calls.SERVER) for node in nodes] or [self.upstream.url]
        before = self.upstream.executed()
        result = self.client.measured(urls, tools, [*options, "--check", "on"],
                                      agents or self.agents, seconds)
        return outcome(result, self.upstream.executed() - before)

    def introduce(self, nodes: list[Target]) -> Outcome:
        """Lets every agent call once at every node, as it has in a fleet that is running."""
        count = self.agents * max(len(nodes), 1)
        return self.load(nodes, [calls.TOOL], ["--count", str(count), "--workers", "64"],
                         loadtest.COUNTED_SECONDS_MAX)

    def pace(self, nodes: list[Target], seconds: float, has_affinity: bool = False) -> Outcome:
        """Sends the paced load. In a window of a minute, its pauses last 2 to 6 seconds."""
        shortest = self.window / WINDOW_CALLS
        # Each node may get this many connections, and an agent has one call in flight.
        connections = min(CONNECTIONS_MAX, self.agents)
        options = ["--pause", f"{shortest:.3f}s..{3 * shortest:.3f}s",
                   "--duration", f"{seconds:.3f}s", "--connections", str(connections),
                   "--balance", "sticky" if has_affinity else "round-robin"]
        return self.load(nodes, [calls.TOOL], options, seconds)
