"""The official Python client, driven like client.mjs: python client.py legacy|auto TOKEN URL..."""

import asyncio
import contextlib
import json
import sys

import httpx2
import mcp
from mcp.client.streamable_http import streamable_http_client

# The SDK's own timeouts.
TIMEOUT = httpx2.Timeout(30, read=300)


async def call(client: mcp.Client, tool: str, tag: str, seconds: float) -> None:
    try:
        result = await client.call_tool(tool, {"tag": tag, "seconds": seconds})
        outcome = result.content[0].text
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001
        outcome = repr(error)
    print(json.dumps({"tag": tag, "outcome": outcome}), flush=True)


async def main(mode: str, token: str, *urls: str) -> None:
    clients = dict[str, mcp.Client]()
    calls = dict[str, asyncio.Task[None]]()
    async with contextlib.AsyncExitStack() as stack:
        for url in urls:
            http = httpx2.AsyncClient(headers={"Authorization": f"Bearer {token}"}, timeout=TIMEOUT)
            client = mcp.Client(streamable_http_client(url, http_client=http), mode=mode)
            clients[url] = await stack.enter_async_context(client)
            await client.list_tools()
        print(flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            order = json.loads(line)
            if "cancel" in order:
                calls[order["cancel"]].cancel()
            else:
                calls[order["tag"]] = asyncio.create_task(call(clients[order.pop("url")], **order))


asyncio.run(main(*sys.argv[1:]))
