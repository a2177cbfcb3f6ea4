"""LangChain's adapter as it comes, which opens a session, or starts a process, for each call.

Usage: python reconnecting.py TOOL CALLS CONNECTIONS

CONNECTIONS is a JSON list of the adapter's connections, which take turns. For each call, this
prints a line that says whether a limit has denied it.
"""

import asyncio
import json
import sys

from langchain_core.tools import ToolException
from langchain_mcp_adapters.client import MultiServerMCPClient


async def main(name: str, calls: int, connections: list) -> None:
    client = MultiServerMCPClient({str(at): connection for at, connection in enumerate(connections)})
    tools = [tool for tool in await client.get_tools() if tool.name == name]
    for at in range(calls):
        try:
            result = await tools[at % len(connections)].ainvoke({"prompt": "a gate at dusk"})
        except ToolException as error:
            result = error
        print("limit" if "Limit of" in str(result) else "other", flush=True)


asyncio.run(main(sys.argv[1], int(sys.argv[2]), json.loads(sys.argv[3])))
