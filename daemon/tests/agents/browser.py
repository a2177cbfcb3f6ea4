"""Playwright's server with a real Chromium, on a page that remembers a login in a cookie."""

import json
import os
from collections.abc import Iterator
from http.cookies import SimpleCookie
from urllib.parse import urlsplit

import peers
from harness import Failed, QuietHandler, free_port
from stage import (
    CLIENT_ROUTES,
    DEFAULT_ROUTES,
    DIRECT,
    OWN_PATH,
    Agent,
    Case,
    Route,
    Stage,
    Target,
    case_at,
    expect,
)

LEGACY, MODERN = "TypeScript SDK 1", "@ai-sdk/mcp"


class Page(QuietHandler):
    """/login/NAME logs in. The title of every page says who is logged in."""

    def do_GET(self) -> None:
        cookies = SimpleCookie(self.headers.get("Cookie", ""))
        self.send_response(200)
        if self.path.startswith("/login/"):
            cookies["user"] = self.path.removeprefix("/login/")
            self.send_header("Set-Cookie", f"user={cookies['user'].value}; Path=/")
        self.send_header("Content-Type", "text/html")
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(f"<title>Hello {cookies['user'].value if 'user' in cookies else 'stranger'}</title>".encode())


def visit(agent: Agent, url: str, user: str, what: str) -> None:
    expect(f"Hello {user}", agent.call("browser_navigate", url=url), what)


def expect_separate_logins(stage: Stage, client: str, first: Target, second: Target) -> None:
    page = stage.http_server(Page)
    with stage.agent(client, first) as alice, stage.agent(client, second) as bob:
        visit(alice, f"{page}/login/alice", "alice", "the first agent logs in")
        visit(bob, page, "stranger", "the second agent has a blank browser")
        visit(bob, f"{page}/login/bob", "bob", "the second agent logs in")
        visit(alice, page, "alice", "the first agent keeps its login")


def logins(stage: Stage, route: Route, client: str) -> None:
    target = stage.reach(route, "playwright", peers.playwright(stage.folder, "--isolated"))
    expect_separate_logins(stage, client, target, target)


def imported_logins(stage: Stage) -> None:
    program, *arguments = stage.confined(peers.playwright(stage.folder, "--isolated"))
    (stage.folder / ".mcp.json").write_text(json.dumps({"mcpServers": {"playwright": {"command": program, "args": arguments}}}))
    entry = json.loads(stage.output(stage.tollgate, "import", ".mcp.json", "--out", stage.folder))["mcpServers"]["playwright"]
    port = free_port()
    stage.serve_imported(port, f'listeners: [{{address: "127.0.0.1:{port}"}}]')
    url = f"http://127.0.0.1:{port}" + urlsplit(entry["url"]).path
    target = Target(url, token=entry["headers"]["Authorization"].removeprefix("Bearer "))
    expect_separate_logins(stage, MODERN, target, target)


def next_client(stage: Stage, route: Route) -> None:
    """Without --isolated, one browser at a time can have the profile."""
    page, target = stage.http_server(Page), stage.reach(route, "playwright", peers.playwright(stage.folder))
    for user in ("alice", "bob"):
        with stage.agent(LEGACY, target) as agent:
            visit(agent, f"{page}/login/{user}", user, f"the client of {user}")


def own_users(stage: Stage) -> None:
    if os.geteuid() != 0:
        raise Failed("only root can give commands users of their own")
    program, *arguments = peers.playwright(stage.folder, "--isolated")
    url = stage.gateway({name: {"command": program, "args": arguments} for name in ("first", "second")})
    expect_separate_logins(stage, LEGACY, Target(f"{url}/first"), Target(f"{url}/second"))


def cases() -> Iterator[Case]:
    for client, routes in ((LEGACY, DEFAULT_ROUTES), (MODERN, CLIENT_ROUTES)):
        for route in (DIRECT, *routes):
            yield case_at(route, f"two agents of {client} have separate logins", logins, client)
    for client, route in zip(("OpenAI Agents", "pydantic-ai"), CLIENT_ROUTES):
        for way in (DIRECT, route):
            yield case_at(way, f"two agents of {client} have separate logins", logins, client)
    yield Case(f"two agents of {MODERN} have separate logins, with what import writes", imported_logins)
    for route in (DIRECT, Route(OWN_PATH), CLIENT_ROUTES[1]):
        yield case_at(route, "a client that has left without DELETE does not lock out the next", next_client)
    yield Case("two servers with users of their own both work", own_users)
