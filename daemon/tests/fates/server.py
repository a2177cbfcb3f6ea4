"""A server of the official Python SDK, with the tools of server.mjs: python server.py sessions|stateless PORT JOURNAL"""

import asyncio
import sys

from mcp.server import MCPServer

kind, port, journal = sys.argv[1:]


def note(tag: str, event: str) -> None:
    with open(journal, "a") as file:
        file.write(f"{tag} {event}\n")


async def work(tag: str, seconds: float) -> str:
    note(tag, "began")
    try:
        await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        note(tag, "stopped")
        raise
    note(tag, "finished")
    return f"finished {tag}"


server = MCPServer("fates", log_level="WARNING")
for name in ("free", "limited"):
    server.add_tool(work, name=name)
server.run("streamable-http", port=int(port), stateless_http=kind == "stateless")
