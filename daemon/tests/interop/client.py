"""The Python clients, driven like client.mjs: python client.py legacy|2026-07-28|fastmcp < jobs.json"""

import asyncio
import json
import sys

import mcp
from mcp import types
from mcp.client.sse import sse_client

ANSWER = {"name": "Ada", "response": "Ada"}


def connect(kind, target, events):
    async def sample(*_):
        return types.CreateMessageResult(role="assistant", model="none", content=types.TextContent(type="text", text="Sampled"))

    async def elicit(*_):
        return ANSWER if kind == "fastmcp" else types.ElicitResult(action="accept", content=ANSWER)

    async def log(*_):
        events.append("event:logging")

    if kind == "fastmcp":
        import fastmcp
        from fastmcp.client.transports import StdioTransport
        if isinstance(target, list):
            target = StdioTransport(target[0], target[1:], keep_alive=False)
        return fastmcp.Client(target, sampling_handler=sample, elicitation_handler=elicit)
    if isinstance(target, list):
        target = mcp.StdioServerParameters(command=target[0], args=target[1:])
    elif target.endswith("/sse"):
        target = sse_client(target)
    return mcp.Client(target, mode=kind, sampling_callback=sample, elicitation_callback=elicit, logging_callback=log, log_level="debug")


async def run(kind, target, steps):
    seen, events = [], []

    async def progress(*_):
        events.append("event:progress")

    reported = {"progress_handler" if kind == "fastmcp" else "progress_callback": progress}
    try:
        async with asyncio.timeout(90), connect(kind, target, events) as client:
            seen.append(repr(await client.list_tools()))
            for step in steps:
                events.clear()
                result = await client.call_tool(step["tool"], step["arguments"], **reported)
                seen.append(repr([events, result.content]))
    except Exception as error:  # noqa: BLE001
        seen.append(repr(error))
    return seen


for job in json.load(sys.stdin):
    print(json.dumps(asyncio.run(run(sys.argv[1], **job))), flush=True)
