"""A FastMCP server over stdio whose tools are behind its search.

Usage: python searching.py FILE

Each tool that runs adds its name to FILE.
"""

import sys

from fastmcp import FastMCP
from fastmcp.server.transforms.search import RegexSearchTransform

server = FastMCP("searching", transforms=[RegexSearchTransform()])


def note(tool: str) -> str:
    with open(sys.argv[1], "a") as file:
        print(tool, file=file)
    return "done"


@server.tool
def get_issue() -> str:
    """Reads an issue."""
    return note("get_issue")


@server.tool
def delete_repo() -> str:
    """Deletes a repository."""
    return note("delete_repo")


server.run(show_banner=False)
