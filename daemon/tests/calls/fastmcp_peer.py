"""FastMCP's server with a tool that runs as a task, and its client, which begins one and leaves.

    fastmcp_peer.py serve PORT
    fastmcp_peer.py begin URL TOKEN FOLDER

The task writes a file into FOLDER for each step, and `ended` however it ends. After its first
step it waits for the file `proceed`, so that a cut never has to race it.
"""

import asyncio
import sys
from pathlib import Path

from fastmcp import Client, FastMCP
from fastmcp_tasks import TasksExtension, call_tool_task


async def migrate(folder: Path) -> str:
    try:
        for step in range(16):
            (folder / f"step-{step + 1}").touch()
            while not (folder / "proceed").exists():
                await asyncio.sleep(0.05)
        return "done"
    finally:
        (folder / "ended").touch()


async def begin(url: str, token: str, folder: str) -> None:
    async with Client(url, auth=token) as client:
        await call_tool_task(client, "migrate", {"folder": folder})


if sys.argv[1] == "serve":
    server = FastMCP("steps")
    server.add_extension(TasksExtension())
    server.tool(migrate, task=True)
    server.run("http", host="127.0.0.1", port=int(sys.argv[2]), show_banner=False)
else:
    asyncio.run(begin(*sys.argv[2:]))
