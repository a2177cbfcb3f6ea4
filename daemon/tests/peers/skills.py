"""A FastMCP server with skills, and a FastMCP client that loads them.

Usage: python skills.py serve PORT
       python skills.py load < targets.json

A target is a URL with a token, or a command line. For each, the client prints a line with the
names that it can list, and with the files of each skill or the error that it gets in their place.
"""

import asyncio
import json
import sys

from fastmcp import Client, FastMCP, Skill
from fastmcp.client.transports import StdioTransport
from fastmcp.skills import SkillsClientExtension
from fastmcp.skills.provider import SkillCatalogProvider
from mcp import MCPError

TEXTS = {"refunds": "Fill in the form.", "payroll": "Pay everybody.", "cards": "Pay with 4" + "1" * 15}


def serve(port: int) -> None:
    def skill(name: str, text: str) -> Skill:
        main = f"---\nname: {name}\ndescription: Helps with {name}.\n---\n{text}\n"
        return Skill.from_files({"SKILL.md": main, "forms/a.md": "A form.", "scripts/run.sh": "true"})

    provider = SkillCatalogProvider([skill(name, text) for name, text in TEXTS.items()])
    server = FastMCP("shop", providers=[provider])
    server.run(transport="http", host="127.0.0.1", port=port, show_banner=False, log_level="error")


async def load(target: dict) -> dict:
    transport = target.get("url") or StdioTransport(target["command"][0], target["command"][1:])
    async with Client(transport, auth=target.get("token"), extensions=[SkillsClientExtension()]) as client:
        seen = {"listed": sorted(skill.frontmatter.root["name"] for skill in await client.list_skills())}
        for name in TEXTS:
            try:
                seen[name] = sorted((await client.read_skill(f"skill://{name}/SKILL.md")).files)
            except (MCPError, ValueError) as error:
                seen[name] = str(error)
        return seen


if sys.argv[1] == "serve":
    serve(int(sys.argv[2]))
else:
    for target in json.load(sys.stdin):
        print(json.dumps(asyncio.run(load(target))), flush=True)
