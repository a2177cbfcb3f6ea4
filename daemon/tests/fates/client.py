"""The official Python client, driven like client.mjs: python client.py legacy|auto TOKEN URL..."""

import asyncio
import json
import sys

import httpx2
import mcp
from mcp.client.streamable_http import streamable_http_client

# The SDK's own timeouts.
TIMEOUT = httpx2.Timeout(30, read=300)


class Connection:
    """A client of one URL. The SDK ends a client when one of its requests breaks, so this connects again, as a host does."""

    def __init__(self, mode: str, token: str, url: str) -> None:
        self.client = asyncio.Future[mcp.Client]()
        self.keeping = asyncio.create_task(self.keep(mode, token, url))

    async def keep(self, mode: str, token: str, url: str) -> None:
        while True:
            http = httpx2.AsyncClient(headers={"Authorization": f"Bearer {token}"}, timeout=TIMEOUT)
            try:
                async with http, mcp.Client(streamable_http_client(url, http_client=http), mode=mode) as client:
                    await client.list_tools()
                    self.client.set_result(client)
                    await asyncio.Future()
            except Exception as error:  # noqa: BLE001
                if not self.client.done():
                    self.client.set_exception(error)
                    return
                self.client = asyncio.Future()

    async def call(self, tool: str, tag: str, seconds: float) -> None:
        try:
            client = await asyncio.shield(self.client)
            result = await client.call_tool(tool, {"tag": tag, "seconds": seconds})
            outcome = result.content[0].text
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001
            outcome = repr(error)
        print(json.dumps({"tag": tag, "outcome": outcome}), flush=True)


async def main(mode: str, token: str, *urls: str) -> None:
    connections = {url: Connection(mode, token, url) for url in urls}
    calls = dict[str, asyncio.Task[None]]()
    for connection in connections.values():
        await connection.client
    print(flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = json.loads(line)
        if "cancel" in order:
            calls[order["cancel"]].cancel()
        else:
            calls[order["tag"]] = asyncio.create_task(connections[order.pop("url")].call(**order))


asyncio.run(main(*sys.argv[1:]))
