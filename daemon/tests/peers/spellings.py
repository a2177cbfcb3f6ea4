"""A server whose tools spell the same arguments in each usual way: spellings.py MODULE CLASS.

The tools differ only by a number in their names, which the guess of risk does not read.
"""

import importlib
import sys
from enum import Enum
from typing import Annotated, Literal

from pydantic import BaseModel, Field


class Action(Enum):
    """What to do."""

    LIST = "list"
    DELETE = "delete"


class WithAction(BaseModel):
    action: Action


class WithFlag(BaseModel):
    purge: bool | None = None


class Listing(BaseModel):
    action: Literal["list"]


class Deletion(BaseModel):
    action: Literal["delete"]


class Filter(BaseModel):
    text: str
    children: list["Filter"] = []


def action(spelling):
    def tool(action: spelling): ...
    return tool


def purge(spelling):
    def tool(purge: spelling = False): ...
    return tool


def params(spelling):
    def tool(params: spelling): ...
    return tool


Word = Literal["list", "delete"]
# The groups are those of `VERDICTS` in spellings.rs.
GROUPS = [
    map(action, [Word, Word | None, Action, Action | None, Annotated[Action, Field(description="Which")]]),
    map(purge, [bool, bool | None]),
    [
        *map(action, [list[Word], list[Action] | None]),
        *map(params, [WithAction, WithFlag, WithFlag | None, list[WithAction], dict[str, WithAction]]),
        params(Annotated[Listing | Deletion, Field(discriminator="action")]),
    ],
    map(params, [Listing, Filter]),
]

server = getattr(importlib.import_module(sys.argv[1]), sys.argv[2])("spellings")
for group, tools in enumerate(GROUPS):
    for number, function in enumerate(tools):
        server.tool(name=f"list_runs_{group}_{number}", description="Lists runs.")(function)
# With its banner, FastMCP would look for a newer release on the network.
server.run(**({"show_banner": False} if sys.argv[1] == "fastmcp" else {}))
