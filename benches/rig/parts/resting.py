"""What thousands of idle agents with their streams cost one node, and whether it all comes back."""

import asyncio
import json
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from pathlib import Path

from .. import calls, configs, loadtest, visits
from ..process import Failed, Rig, allow_files, say
from ..resting import CALLED, LIST, Agent, Server
from ..rounds import Bench, Sample, Table
from .idle import RELEASE_SECONDS

AT_ONCE = 4
# These agents come first, and pay for what all share.
FEW = 40
# Longer than the 20 seconds for which the gateway keeps an idle connection to a server.
PATIENCE_SECONDS = 40
# The second half of the agents may take this many times the memory of the first.
GROWTH_MAX = 1.25
# This share of their memory may stay with the gateway, which keeps its counters and its log.
KEPT_MAX = 0.25
# The allocator takes memory in steps, and the log may begin new files.
SLACK_MIB, SLACK_FILES = 8, 8
COLUMNS = {"first_kib": "KiB each, first half", "second_kib": "second half", "mib": "MiB in all",
           "files": "Descriptors each", "change_s": "Seconds until all hear a change",
           "kept_mib": "MiB kept", "kept_files": "Descriptors kept", "kept_sessions": "Sessions kept"}


def measure(bench: Bench) -> list[Table]:
    count = bench.options.resting_agents
    sharing = bench.options.grant_agents
    grants = -(-(FEW + count) // sharing)
    # An agent has its own stream and one from each server that it has called. A grant has the rest.
    files = (FEW + count) * (1 + len(CALLED)) + grants * (len(visits.NAMES) - len(CALLED))
    allow_files(files + 1_000, "give fewer --resting-agents or more --grant-agents")
    tools = _tools(bench)
    found = {}
    for name, binary in bench.tollgates.items():
        with bench.rig.slot(name) as rig:
            found[name] = asyncio.run(_run(bench, rig, binary, tools, grants))
        bench.failures.extend(f"resting, {name}: {fault}" for fault in faults(found[name], count))
    return [Table(
        f"{count:,} idle agents with their streams, {sharing} to a grant. Each has listed "
        f"{len(visits.NAMES)} servers at `/mcp` and called {len(CALLED)}. What is kept is counted "
        "after they have left. Memory is resident, without files and the kernel's socket buffers.",
        ["Build", *COLUMNS.values()],
        [[name, *(f"{sample[key]:,.1f}" for key in COLUMNS)] for name, sample in found.items()], found)]


def faults(sample: Sample, count: int) -> list[str]:
    first_mib, second_mib = (sample[key] * count / 2 / 1_024 for key in ("first_kib", "second_kib"))
    rules = {
        "memory grows faster than the agents": second_mib > GROWTH_MAX * first_mib + SLACK_MIB,
        f"a change did not reach {sample['unreached']:.0f} agents": sample["unreached"] > 0,
        "memory has not come back": sample["kept_mib"] > KEPT_MAX * (first_mib + second_mib) + SLACK_MIB,
        "connections have not come back": sample["kept_files"] > SLACK_FILES,
        "sessions are left at the servers": sample["kept_sessions"] > 0}
    return [fault for fault, is_broken in rules.items() if is_broken]


def _tools(bench: Bench) -> list[dict]:
    """The list of a visit's servers, which cannot announce a change themselves."""
    options = ["--tools", calls.TOOL, "--generated-tools", str(visits.TOOLS - 1)]
    url = loadtest.Upstream(bench.rig, bench.load_cores, bench.options.loadtest, options=options).url
    _, reply = calls.exchange(url, LIST, calls.dialect(url, "session"))
    return json.loads(reply)["result"]["tools"]


async def _run(bench: Bench, rig: Rig, binary: Path, tools: list[dict], grants: int) -> Sample:
    count = FEW + bench.options.resting_agents
    servers = {name: Server(tools) for name in visits.NAMES}
    with ExitStack() as listeners:
        # A port for each server also gives each the whole range of local ports.
        routes = {}
        for name, server in servers.items():
            port = rig.port()
            listeners.callback((await asyncio.start_server(server.serve, "127.0.0.1", port)).close)
            routes[name] = {"url": f"http://127.0.0.1:{port}/mcp"}
        bounds = {"connections": count + 100, "connections_source": count + 100,
                  "sessions": (count + grants) * len(servers)}
        policies = dict.fromkeys(servers, visits.POLICY)
        gateway = configs.tollgate(rig, bench.core, None, None, binary, "node", policies, routes,
                                   grants=grants, bounds=bounds, has_access_set=True)
        tokens = [token for _, token in calls.tokens(grants)]
        agents = [Agent(gateway.plain, tokens[at // bench.options.grant_agents]) for at in range(count)]
        return await _observe(gateway, agents, list(servers.values()))


async def _observe(gateway: configs.Target, agents: list[Agent], servers: list[Server]) -> Sample:
    async def used() -> Sample:
        await asyncio.sleep(RELEASE_SECONDS)
        process = gateway.servers[0].processes()[0]
        return {"mib": process.anonymous_bytes / 2**20, "files": len(os.listdir(f"/proc/{process.pid}/fd"))}

    async def after_arrival(group: list[Agent]) -> Sample:
        say(f"  {len(group):,} agents arrive")
        await _each(group, Agent.arrive)
        return await used()

    first, second = agents[FEW:(FEW + len(agents)) // 2], agents[(FEW + len(agents)) // 2:]
    empty = await used()
    few, half, full = [await after_arrival(group) for group in (agents[:FEW], first, second)]
    # The agents have called the first server, and only listed the last.
    changes = [await _announce(server, agents) for server in (servers[0], servers[-1])]
    say("  they leave")
    await _each(agents, Agent.leave)
    await _wait(lambda: not any(server.connections or server.sessions for server in servers))
    left = await used()
    return {"first_kib": (half["mib"] - few["mib"]) * 1_024 / len(first),
            "second_kib": (full["mib"] - half["mib"]) * 1_024 / len(second),
            "mib": full["mib"], "files": (full["files"] - empty["files"]) / len(agents),
            "kept_mib": left["mib"] - few["mib"], "kept_files": left["files"] - empty["files"],
            "kept_sessions": sum(len(server.sessions) for server in servers),
            **{key: max(change[key] for change in changes) for key in changes[0]}}


async def _announce(server: Server, agents: list[Agent]) -> Sample:
    for agent in agents:
        agent.changes_heard = 0
    began = time.monotonic()
    server.announce_change()
    await _wait(lambda: all(agent.changes_heard for agent in agents))
    found = {"change_s": time.monotonic() - began,
             "unreached": sum(not agent.changes_heard for agent in agents)}
    # A late repetition must not count for the next change.
    await asyncio.sleep(2)
    return found


async def _each(agents: list[Agent], act: Callable[[Agent], Awaitable[None]]) -> None:
    waiting = iter(agents)

    async def work() -> None:
        for agent in waiting:
            await asyncio.wait_for(act(agent), PATIENCE_SECONDS)

    try:
        await asyncio.gather(*(work() for _ in range(AT_ONCE)))
    except TimeoutError as error:
        raise Failed(f"an agent could not {act.__name__} within {PATIENCE_SECONDS} s") from error


async def _wait(is_done: Callable[[], bool]) -> None:
    """Gives up silently, because the figures then show what is missing."""
    for _ in range(10 * PATIENCE_SECONDS):
        if is_done():
            return
        await asyncio.sleep(0.1)
