"""Agent frameworks in their own loops, at servers that remember, are slow to answer, or are slow to start."""

import re
import time
from collections.abc import Iterator
from functools import partial

import peers
from stage import (
    CLIENT_ROUTES,
    DEFAULT_ROUTES,
    DIRECT,
    MERGED,
    Agent,
    Case,
    Failed,
    Json,
    Route,
    Stage,
    Target,
    case_at,
    expect,
)

# LangChain opens a session for each call unless it is given one, and so has no state to keep or to lose.
FRAMEWORKS = ["LangChain", "OpenAI Agents", "pydantic-ai", "@ai-sdk/mcp"]
CONNECTED = ["LangChain in one session", *FRAMEWORKS[1:]]
# These begin with `initialize`. The others do so only when 2026-07-28 is rejected.
LEGACY = {"LangChain", "LangChain in one session"}

THINKING = peers.npm_server("mcp-server-sequential-thinking")
THOUGHT: Json = {"thought": "Hm.", "thoughtNumber": 1, "totalThoughts": 9, "nextThoughtNeeded": True}
IDLE = {"session_idle": "3s"}
# Idle sessions are closed by a periodic sweep, so the pause is well beyond the bound.
PAUSE_SECONDS = 7


def think(agent: Agent) -> str:
    return agent.call("sequentialthinking", **THOUGHT)


def expect_thoughts(count: int | None, result: str, what: str) -> None:
    """The server counts the thoughts of its process; None stands for any number."""
    found = re.search(r"thoughtHistoryLength\D+(\d+)", result)
    if not found:
        raise Failed(f"{what}: expected the server's result, not {result[:300]!r}")
    if count not in (None, int(found[1])):
        raise Failed(f"{what}: expected thought {count} of its process, not {found[1]}")


def has_session(client: str, route: Route) -> bool:
    return route == DIRECT or route.state == "client" or client in LEGACY


def two_agents(stage: Stage, route: Route, client: str) -> None:
    """With sessions each has its own process. Clients of 2026-07-28 share one."""
    target = stage.reach(route, "think", THINKING)
    with stage.agent(client, target) as first, stage.agent(client, target) as second:
        counts = (1, 1, 2) if has_session(client, route) else (1, 2, 3)
        for agent, count, what in zip((first, second, first), counts, ("the first agent", "the second agent", "the first agent again")):
            expect_thoughts(count, think(agent), what)


def later_job(stage: Stage, route: Route, client: str) -> None:
    target = stage.reach(route, "think", THINKING, bounds=IDLE)
    for pause, what in ((0, "the first job"), (PAUSE_SECONDS, "the job after the pause")):
        time.sleep(pause)
        with stage.agent(client, target) as agent:
            expect_thoughts(None, think(agent), what)


def connected_pause(stage: Stage, route: Route, client: str) -> None:
    """In a session each of these clients holds a GET stream open. As a client of 2026-07-28 none holds a stream."""
    with stage.agent(client, stage.reach(route, "think", THINKING, bounds=IDLE)) as agent:
        expect_thoughts(1, think(agent), "before the pause")
        time.sleep(PAUSE_SECONDS)
        result = think(agent)
        if not has_session(client, route):
            if "[SESSION RESTARTED]" not in result:
                raise Failed(f"after the pause: expected the notice of a restart, not {result[:300]!r}")
            result = think(agent)
        expect_thoughts(2 if has_session(client, route) else 1, result, "after the pause")


def slow_start(stage: Stage, route: Route, client: str) -> None:
    with stage.agent(client, stage.reach(route, "think", ["sh", "-c", 'sleep 4; exec "$@"', "sh", *THINKING])) as agent:
        expect_thoughts(1, think(agent), "the first call")


def slips(stage: Stage, client: str) -> None:
    url = stage.gateway({"think": stage.command(THINKING)}, endpoints={"all": {"search": True}})
    right = {"name": "think_sequentialthinking", "arguments": THOUGHT}
    with stage.agent(client, Target(f"{url}/all")) as agent:
        # A right call follows each slip, because pydantic-ai ends a run at a tool's second error in a row.
        for what, slip in (("a name without its prefix", right | {"name": "sequentialthinking"}),
                           ("arguments beside the name", {"name": right["name"], **THOUGHT}),
                           ("arguments as text", right | {"arguments": "thought=Hm."})):
            result = agent.call("call_tool", **slip)
            # OpenAI Agents shows its model this in the place of a JSON-RPC error.
            if not result or "An error occurred while running the tool" in result:
                raise Failed(f"{what}: the model is not told what is wrong, only {result[:300]!r}")
            expect_thoughts(None, agent.call("call_tool", **right), f"the call after {what}")


def parallel_calls(stage: Stage, route: Route) -> None:
    with stage.agent("LangChain", stage.reach(route, "everything", peers.npm_server("mcp-server-everything"))) as agent:
        for result in agent.call_at_once([("trigger-long-running-operation", {"duration": 2, "steps": 1})] * 12):
            expect("operation completed", result, "one of the calls")


def cases() -> Iterator[Case]:
    for route in (DIRECT, *DEFAULT_ROUTES, *CLIENT_ROUTES):
        for client in CONNECTED:
            if has_session(client, route):
                yield case_at(route, f"two agents of {client} have a process each", two_agents, client)
            # It turns to `initialize` when `server/discover` takes a second, so its era depends on the load.
            elif client != "@ai-sdk/mcp":
                yield case_at(route, f"two agents of {client} share a process", two_agents, client)
    for route in (DIRECT, Route(MERGED), Route(MERGED, "client")):
        for client in FRAMEWORKS:
            yield case_at(route, f"the first list of {client} has a server that starts in four seconds", slow_start, client)
    for client in FRAMEWORKS:
        yield Case(f"slips in call_tool do not end the run of {client}", partial(slips, client=client))


def idle_cases() -> Iterator[Case]:
    for route in (DIRECT, *DEFAULT_ROUTES, *CLIENT_ROUTES):
        for client in FRAMEWORKS:
            yield case_at(route, f"a job of {client} that connects after a pause gets its result", later_job, client)
        for client in CONNECTED:
            outcome = "keeps its process" if has_session(client, route) else "has no stream, and is told of its new process"
            yield case_at(route, f"in a pause, {client} {outcome}", connected_pause, client)


def parallel_cases() -> Iterator[Case]:
    for route in (DIRECT, *DEFAULT_ROUTES, Route(MERGED, "client")):
        yield case_at(route, "twelve slow calls of LangChain at once all succeed", parallel_calls)
