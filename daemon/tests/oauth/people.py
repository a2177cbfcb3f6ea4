"""People sign in to a gateway at Better Auth, with the official clients."""

import json
import secrets
import urllib.request

import programs
from harness import Stage, allowing, free_port, structured, text_of, tool


def sign_up(origin: str, name: str) -> tuple[str, str]:
    """The id of a new account, and the cookie of its session."""
    account = {"name": name, "email": f"{name}@example.com", "password": secrets.token_hex(16)}
    request = urllib.request.Request(f"{origin}/api/auth/sign-up/email", json.dumps(account).encode(),
                                     {"Content-Type": "application/json", "Origin": origin})
    with urllib.request.urlopen(request, timeout=60) as reply:
        return json.load(reply)["user"]["id"], reply.headers["Set-Cookie"].split(";")[0]


def sign_in_at_better_auth(stage: Stage) -> None:
    """One person's limit counts the calls of all four clients, and another person has a limit of their own."""
    stage.variables["PEERS_NODE"] = str(programs.npm_folder())
    provider_port = free_port()
    gateway_port = free_port()
    origin = f"http://127.0.0.1:{provider_port}"
    endpoint = f"http://127.0.0.1:{gateway_port}/mcp/s"
    stage.spawn("provider", provider_port, programs.node(), programs.HERE / "better_auth.mjs", provider_port, endpoint)
    first_id, first = sign_up(origin, "first")
    second_id, second = sign_up(origin, "second")
    clients = [(programs.node(), "sign_in.mjs", "legacy"), (programs.node(), "sign_in.mjs", "modern"),
               (programs.python(1), "sign_in.py", "legacy"), (programs.python(2), "sign_in.py", "modern")]
    limit = {"counter": "calls", "window": "day", "max": len(clients), "scope": "grant"}
    stage.grants.append({"id": "people", "who": {"sub": [first_id, second_id]}, "servers": {"s": "limited"}})
    stage.serve({"auth": {"issuer": f"{origin}/api/auth", "scopes": "mcp"},
                 "servers": {"s": {"url": stage.upstream([tool("echo")], lambda _: structured({}))}},
                 "policies": {"limited": {"inline": allowing(all_tools={"limits": [limit]})}}}, port=gateway_port)
    calls = [*((client, first, True) for client in clients), (clients[0], first, False), (clients[0], second, True)]
    for (interpreter, script, era), cookie, is_allowed in calls:
        answer = text_of(json.loads(stage.output(interpreter, programs.PEERS / script, era, endpoint, cookie, 1))["result"])
        stage.expect(answer == "{}" if is_allowed else "limit" in answer.lower(), f"{script} ({era}) got {answer}")
