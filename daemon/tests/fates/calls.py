"""Every client calls every server by every route. It pauses between calls, cancels calls, and is killed in a call.

Each such combination is a `Lane` with a relay of its own, and at the nodes with a server's entry of its own. Lanes
therefore share no idle connection and no limit, and all run at once. The servers' journal says what became of a call.
"""

import asyncio
import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import product

import programs
import relay
from agent import Agent
from harness import PATIENCE_SECONDS, Failed, Stage, allowing, happens
from programs import BALANCERS, CLIENTS, GRANT, SERVERS

ROUTES = ("direct", *BALANCERS)
# uvicorn closes an idle connection after 5 s, and Node after 6 s. A call crosses the close if it is sent in the last
# round trip before that.
PAUSES_SECONDS = (0, 2, 4.9, 4.92, 4.94, 4.96, 4.98, 5, 5.92, 5.94, 5.96, 5.98, 7)
CALLS_AFTER_PAUSE = 3
CANCELLATIONS = 2
# An interrupted call that is not stopped runs for this long.
WORK_SECONDS = 10
# The five seconds that the manual promises, and one for a busy machine.
FREE_AFTER_SECONDS = 6
LIMIT = {"max_in_flight": 1, "scope": "server"}


@dataclass
class Lane:
    route: str
    client: str
    server: str
    relay_port: int
    url: str = ""
    failures: list[str] = field(default_factory=list)
    # For each interruption, whether the server's tool `stopped` or `finished`.
    ends: dict[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return f"{self.route}-{self.client}-to-{self.server}"


class Trial:
    def __init__(self, stage: Stage, nodes: list[int]) -> None:
        self.stage = stage
        self.nodes = nodes

    async def play(self, agent: Agent, lanes: list[Lane]) -> None:
        """The life of one client, which has a lane to each server."""
        await asyncio.gather(*(self.pause(agent, lane) for lane in lanes))
        for step in (*(f"cancel-{number}" for number in range(CANCELLATIONS)), "kill"):
            await asyncio.gather(*(self.occupy(agent, lane, step) for lane in lanes))
            if step == "kill":
                await agent.kill()
            else:
                for lane in lanes:
                    agent.cancel(f"{lane.name}/{step}")
            await asyncio.gather(*(self.follow_to_end(lane, step) for lane in lanes))
            # A node may free a probe's place just after its reply.
            await asyncio.sleep(1)

    async def pause(self, agent: Agent, lane: Lane) -> None:
        for seconds in PAUSES_SECONDS:
            await asyncio.sleep(seconds)
            tags = [f"{lane.name}/pause-{seconds}-{number}" for number in range(CALLS_AFTER_PAUSE)]
            for tag in tags:
                agent.begin(lane.url, "free", tag, 0)
            for tag in tags:
                if (outcome := await agent.outcome(tag)) != f"finished {tag}":
                    lane.failures.append(f"after {seconds} s: {outcome}")

    async def occupy(self, agent: Agent, lane: Lane, step: str) -> None:
        """Begins a long call, and checks that it takes the only place of one node."""
        tag = f"{lane.name}/{step}"
        agent.begin(lane.url, "limited", tag, WORK_SECONDS)
        await asyncio.to_thread(happens, lambda: self.events(tag) or agent.outcomes[tag].done())
        if not self.events(tag):
            lane.failures.append(f"before {step}: {await agent.outcome(tag)}")
        elif lane.route != "direct":
            denials = await self.probe(lane, f"{step}-during")
            self.stage.expect(len(denials) == 1, f"{tag}: one node should be full during the call, not {len(denials)}")

    async def follow_to_end(self, lane: Lane, step: str) -> None:
        tag = f"{lane.name}/{step}"
        if not self.events(tag):
            return
        if not await asyncio.to_thread(happens, lambda: len(self.events(tag)) > 1):
            raise Failed(f"{tag} never ended at its server")
        lane.ends[step] = self.events(tag)[-1]
        if lane.route != "direct":
            await asyncio.sleep(FREE_AFTER_SECONDS)
            for denial in await self.probe(lane, f"{step}-after"):
                self.stage.problems.append(f"{tag}: no place {FREE_AFTER_SECONDS} s after the tool {lane.ends[step]}: {denial}")

    async def probe(self, lane: Lane, label: str) -> list[str]:
        """Calls the limited tool at each node, since each has its own place. Returns the replies that are no result.

        Each call has a session of its own. Without one, it could be passed to the node that has a shared session.
        """
        tags = {port: f"{lane.name}/{label}-{port}" for port in self.nodes}
        replies = await asyncio.gather(*(asyncio.to_thread(programs.plain_call, self.stage, port, lane.name, "limited", tag)
                                         for port, tag in tags.items()))
        return [reply for reply in replies if not reply.startswith("finished")]

    def events(self, tag: str) -> list[str]:
        return re.findall(rf"{re.escape(tag)} (\w+)\n", programs.journal(self.stage).read_text())


def judge(stage: Stage, lanes: list[Lane]) -> None:
    began = Counter(re.findall(r"(\S+) began", programs.journal(stage).read_text()))
    stage.problems += [f"{tag} began {count} times" for tag, count in began.items() if count > 1]
    direct = {(lane.client, lane.server): lane for lane in lanes if lane.route == "direct"}
    for lane in lanes:
        model = direct[lane.client, lane.server]
        stage.expect(len(lane.failures) <= len(model.failures),
                     f"{lane.name}: {len(lane.failures)} calls failed, and {len(model.failures)} directly: {lane.failures}")
        for step, end in lane.ends.items():
            stage.expect(end == "stopped" or model.ends.get(step) != "stopped",
                         f"{lane.name}/{step} ran to its end, and is stopped directly")
    # The comparison says nothing unless the direct calls work.
    for model in direct.values():
        stage.expect(len(model.failures) < len(PAUSES_SECONDS), f"{model.name}: too many calls failed: {model.failures[:3]}")
    stage.expect(any("stopped" in model.ends.values() for model in direct.values()), "no direct call was stopped")
    for route in ROUTES:
        own = [lane for lane in lanes if lane.route == route]
        calls = len(own) * (len(PAUSES_SECONDS) * CALLS_AFTER_PAUSE + CANCELLATIONS + 1)
        ends = Counter(end for lane in own for end in lane.ends.values())
        stage.report(f"{route}: {sum(len(lane.failures) for lane in own)} of {calls} calls failed; "
                     f"{ends['stopped']} of {ends.total()} interrupted calls were stopped")


def start_gateways(stage: Stage, lanes: list[Lane]) -> list[int]:
    """Gives each lane its URL, and returns the nodes' ports."""
    servers = {lane.name: {"url": f"http://127.0.0.1:{lane.relay_port}/mcp"} for lane in lanes if lane.route != "direct"}
    stage.grant(GRANT, dict.fromkeys(servers, "one"))
    policy = allowing(tools={"limited": {"limits": [LIMIT]}})
    # Each runtime has its own idle connections. With one, a call meets those that the calls before it have left.
    nodes = stage.serve_three({"runtimes": 1, "servers": servers, "policies": {"one": {"inline": policy}}})
    balancers = {name: programs.start_balancer(stage, name, nodes) for name in BALANCERS}
    for lane in lanes:
        if lane.route == "direct":
            lane.url = f"http://127.0.0.1:{lane.relay_port}/mcp"
        else:
            lane.url = f"http://127.0.0.1:{balancers[lane.route]}/mcp/{lane.name}"
    return nodes


async def run_lanes(stage: Stage) -> list[Lane]:
    ports = {name: programs.start_server(stage, name) for name in SERVERS}
    lanes = [Lane(route, client, server, await relay.start(ports[server]))
             for route, client, server in product(ROUTES, CLIENTS, SERVERS)]
    # No probe may wait for a thread.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(3 * len(lanes)))
    trial = Trial(stage, await asyncio.to_thread(start_gateways, stage, lanes))
    agents = dict[Agent, list[Lane]]()
    try:
        for route, client in product(ROUTES, CLIENTS):
            own = [lane for lane in lanes if (lane.route, lane.client) == (route, client)]
            starting = Agent.start(stage, f"{route}-{client}", client, [lane.url for lane in own])
            agents[await asyncio.wait_for(starting, PATIENCE_SECONDS)] = own
        await asyncio.gather(*(trial.play(agent, own) for agent, own in agents.items()))
    finally:
        for agent in agents:
            await agent.kill()
    return lanes


def calls_fare_as_they_do_directly(stage: Stage) -> None:
    judge(stage, asyncio.run(run_lanes(stage)))
