"""Drives a process of client.mjs or client.py."""

import asyncio
import contextlib
import json
from collections.abc import Iterable

from harness import REPLY_SECONDS_MAX, Failed, Json, Stage
from programs import CLIENTS, GRANT


class Agent:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.outcomes = dict[str, asyncio.Future[str]]()
        self.reading = asyncio.create_task(self.read_outcomes())

    @classmethod
    async def start(cls, stage: Stage, name: str, client: str, urls: Iterable[str]) -> "Agent":
        """Returns once the client is connected to every URL."""
        path = stage.folder / f"{name}.log"
        process = await asyncio.create_subprocess_exec(
            *CLIENTS[client], stage.tokens[GRANT], *urls, env=stage.variables,
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=stage.enter_context(path.open("w")))
        assert process.stdout
        if not await process.stdout.readline():
            raise Failed(f"{name} did not connect:\n{path.read_text()}")
        return cls(process)

    async def read_outcomes(self) -> None:
        assert self.process.stdout
        async for line in self.process.stdout:
            end = json.loads(line)
            self.outcomes[end["tag"]].set_result(end["outcome"])

    def send(self, order: Json) -> None:
        assert self.process.stdin
        self.process.stdin.write(json.dumps(order).encode() + b"\n")

    def begin(self, url: str, tool: str, tag: str, seconds: float) -> None:
        self.outcomes[tag] = asyncio.Future()
        self.send({"url": url, "tool": tool, "tag": tag, "seconds": seconds})

    async def outcome(self, tag: str) -> str:
        """The text of the call's result, or the client's error."""
        outcome = self.outcomes[tag]
        await asyncio.wait([outcome, self.reading], timeout=REPLY_SECONDS_MAX, return_when=asyncio.FIRST_COMPLETED)
        if self.reading.done() and not outcome.done():
            raise Failed(f"the client of {tag} has crashed; its log says why")
        return outcome.result() if outcome.done() else "no reply"

    def cancel(self, tag: str) -> None:
        self.send({"cancel": tag})

    async def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()
