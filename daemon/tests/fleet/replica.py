"""A server of the official Python SDK with sessions, which writes down every call that it begins.

It speaks both eras at /mcp, and only the Legacy era at /legacy.

Usage: replica.py NAME ADDRESS PORT json|events RECORD
"""

import asyncio
import json
import sys
from pathlib import Path

import uvicorn
from mcp.server.mcpserver import Context, MCPServer
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

name, address, port, form, record = sys.argv[1:]
lines = Path(record).open("a", buffering=1)  # noqa: SIM115 (it stays open as long as the process)
server = MCPServer("tickets", log_level="WARNING")


@server.tool(name="work")
@server.tool(name="scarce")
async def work(call: str, seconds: int, context: Context) -> str:
    lines.write(f"{call} {name}\n")
    await asyncio.sleep(seconds)
    return json.dumps({"call": call, "replica": name, "session": context.headers.get("mcp-session-id")})


sdk = server.streamable_http_app(host=address, json_response=form == "json")


async def route(scope: Scope, receive: Receive, send: Send) -> None:
    if scope.get("path") != "/legacy":
        await sdk(scope, receive, send)
    elif (b"mcp-protocol-version", b"2026-07-28") in scope["headers"]:
        await Response(status_code=400)(scope, receive, send)
    else:
        await sdk({**scope, "path": "/mcp"}, receive, send)


# Idle connections stay open for long, so that the gateway has some to a replica that is cut off.
uvicorn.run(route, host=address, port=int(port), log_level="warning", timeout_keep_alive=600, timeout_graceful_shutdown=2)
