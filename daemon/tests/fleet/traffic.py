"""Agents that call through HAProxy, and note what becomes of each call."""

import json
import random
import secrets
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Literal

from fleet import PORT, Fleet
from harness import REPLY_SECONDS_MAX, Failed, HttpClient, Json, sessionless, text_of

PATHS = ("/mcp/tickets", "/mcp")
# A bridged agent has no session itself, and the gateway keeps one for it at a Legacy server.
Kind = Literal["session", "sessionless", "bridged"]


@dataclass
class Call:
    id: str
    seconds: int
    began: float
    ended: float = 0
    outcome: Literal["ok", "restarted", "failed"] = "failed"
    has_hung: bool = False
    text: str = ""
    node: str | None = None
    replica: str | None = None
    session: str | None = None


class Connection(HTTPConnection):
    """Remembers the node that HAProxy has chosen for the last request."""

    node: str | None = None

    def getresponse(self) -> HTTPResponse:
        self.node = None
        response = super().getresponse()
        self.node = response.getheader("X-Node")
        return response


class Agent(HttpClient):
    def __init__(self, address: str, token: str, kind: Kind, path: str) -> None:
        super().__init__([], path, token)
        self.connection = Connection(address, PORT, timeout=REPLY_SECONDS_MAX)
        self.connections = [self.connection]
        self.kind = kind
        self.created = time.monotonic()
        self.first_node: str | None = None
        self.calls = list[Call]()

    def exchange(self, message: Json) -> Json:
        if self.kind != "session":
            self.headers |= sessionless(message)
        reply = super().exchange(message)
        self.first_node = self.first_node or self.connection.node
        return reply

    def work(self, seconds: int = 0, tool: str = "work") -> Call:
        """Calls the tool once. An agent that lacks its session opens it first, as a part of this call."""
        call = Call(secrets.token_hex(8), seconds, time.monotonic())
        try:
            if self.kind == "session" and "Mcp-Session-Id" not in self.headers:
                self.initialize()
            result = self.call(f"tickets_{tool}" if self.path == "/mcp" else tool, call=call.id, seconds=seconds)
            call.text = text_of(result)
            if call.text.startswith("[SESSION RESTARTED]"):
                call.outcome = "restarted"
            elif not result.get("isError") and (answer := json.loads(call.text))["call"] == call.id:
                call.outcome = "ok"
                call.replica = answer["replica"]
                call.session = answer["session"]
        except (Failed, OSError, ValueError, HTTPException) as problem:
            call.text = repr(problem)
            call.has_hung = isinstance(problem, TimeoutError)
            self.connection.close()
        call.ended = time.monotonic()
        call.node = self.connection.node
        self.calls.append(call)
        return call


class Traffic:
    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.agents = list[Agent]()
        self.stopping = threading.Event()
        self.loops = list[Future[None]]()
        self.threads = ThreadPoolExecutor(128)
        fleet.stage.callback(self.threads.shutdown, wait=False)
        fleet.stage.callback(self.stopping.set)

    def agent(self, kind: Kind, path: str, grant: str = "agent") -> Agent:
        agent = Agent(self.fleet.balancer.address, self.fleet.stage.tokens[grant], kind, path)
        self.agents.append(agent)
        return agent

    def open_sessions(self, count: int) -> list[Agent]:
        """Each has made one call, which shows its replica."""
        agents = [self.agent("session", PATHS[number % 2]) for number in range(count)]
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(Agent.work, agents))
        return agents

    def visit(self) -> None:
        """A short session, from its beginning to its deletion."""
        agent = self.agent("session", random.choice(PATHS))
        for _ in range(3):
            agent.work()
        agent.close()

    def repeat(self, action: Callable[[], object]) -> None:
        """Does it about once a second, until `stop`."""
        def loop() -> None:
            while not self.stopping.wait(random.uniform(0.5, 1.5)):
                action()

        self.loops.append(self.threads.submit(loop))

    def stop(self) -> None:
        self.stopping.set()
        for loop in self.loops:
            loop.result()

    def calls(self) -> list[Call]:
        return [call for agent in self.agents for call in agent.calls]
