"""A kind of call, and the request that it is for one proxy."""

from dataclasses import dataclass, replace

from . import calls, configs, person
from .process import Failed


@dataclass(frozen=True)
class Kind:
    # The server, which decides the reply: one of `configs.ROUTES`.
    route: str = calls.SERVER
    size: int = calls.SMALL_BYTES
    width: int = 768
    era: str = "modern"
    is_tls: bool = False
    # At `/mcp`, where the tool's name begins with its server's.
    is_merged: bool = False
    is_person: bool = False
    # So many grants take turns on the same connections.
    agents: int = 1


@dataclass(frozen=True)
class Request:
    url: str
    body: str
    headers: dict[str, str]

    def send(self) -> tuple[int, bytes]:
        """On a connection of its own; returns the reply's status and body."""
        reply, data = calls.exchange(self.url, self.body, self.headers)
        return reply.status, data

    def with_token(self, token: str) -> "Request":
        return replace(self, headers=self.headers | {"Authorization": f"Bearer {token}"})


def request(kind: Kind, target: configs.Target, token: str = calls.TOKEN) -> Request:
    """Opens a session if the kind has one."""
    url = target.url(None if kind.is_merged else kind.route, kind.is_tls)
    tool = f"{kind.route}_{calls.TOOL}" if kind.is_merged else calls.TOOL
    headers = calls.HEADERS | {"Mcp-Name": tool, "Authorization": f"Bearer {token}"}
    if kind.is_person:
        headers |= {"Authorization": f"Bearer {person.token(1)}"}
    headers = calls.dialect(url, kind.era, headers)
    if kind.era == "session" and "Mcp-Session-Id" not in headers:
        raise Failed(f"{target.name} opened no session at {url}")
    return Request(url, calls.call(kind.size, kind.width, kind.era, tool), headers)


def further_agents(kind: Kind, target: configs.Target) -> list[dict[str, str]]:
    """The headers of every agent but the first. Each has its own token, and its own session if the kind has one."""
    return [request(kind, target, token).headers for _, token in list(calls.tokens(kind.agents))[1:]]
