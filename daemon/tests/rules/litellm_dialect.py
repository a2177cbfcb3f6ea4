"""The gateway speaks `api: litellm` with a server that is made of LiteLLM's own models."""

import json
import secrets

import nemo
from harness import Json, Stage, allowing, free_port, peers, structured, text_of, tool


def note(text: str) -> Json:
    """The text stands between others, so that a rewrite at a wrong position shows."""
    return {"before": "first", "nested": [{"text": text}, 7], "after": "last"}


def litellm_understands_and_is_understood(stage: Stage) -> None:
    received = list[Json]()

    def echo(params: Json) -> Json:
        received.append(params["arguments"])
        return structured(params["arguments"])

    guard_port = free_port()
    key = secrets.token_hex(8)
    # Without the variable, importing LiteLLM downloads a list of prices.
    stage.spawn("guardrail", guard_port, peers.python("litellm"), peers.RULES / "litellm_guardrail.py",
                guard_port, key, LITELLM_LOCAL_MODEL_COST_MAP="True")
    places = ("args", "result")
    guard = {"url": f"http://127.0.0.1:{guard_port}", "api": "litellm", "headers": {"x-api-key": {"env": "GUARD_KEY"}}}
    rules = {place: {"scan": [{"with": "guard", "in": place}]} for place in places}
    stage.grant("agent", {"notes": "scanning"})
    port = stage.serve({
        "servers": {"notes": {"url": stage.upstream([tool(place) for place in places], echo)}},
        "scanners": {"guard": guard},
        "policies": {"scanning": {"inline": allowing(tools=rules)}},
    }, GUARD_KEY=key)
    client = stage.client(port, "agent", "/mcp/notes")
    requests = stage.folder / "requests.jsonl"

    for place in places:
        requests.write_text("")
        rewrite = 'Hello "A."' + (nemo.PLACEHOLDER if place == "result" else "")
        for text, expected in {"Hello": "Hello", "Hello Angela": rewrite}.items():
            result = client.call(place, **note(text))
            stage.expect(nemo.has_twice(result, note(expected)), f"{text!r} in {place} became {result}")
            stage.expect(received[-1:] == [note(expected if place == "args" else text)], f"the server got {received[-1:]}")

        received.clear()
        result = client.call(place, **note("a forbidden word"))
        is_blocked = result.get("isError") and nemo.FINDING in text_of(result) and "forbidden" not in json.dumps(result)
        stage.expect(is_blocked, f"a blocked text in {place} became {result}")
        stage.expect(bool(received) == (place == "result"), f"with a blocked text in {place}, the server got {received}")

        seen = [json.loads(line)["input_type"] for line in requests.read_text().splitlines()]
        stage.expect(seen == ["request"] * 3, f"three scans of {place} made valid requests of the types {seen}")
        stage.report(f"{place}: {len(seen)} valid requests")
