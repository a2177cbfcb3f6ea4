"""The official clients check a result against the tool's `outputSchema`, and must accept it after masks have changed it."""

import json
import secrets
from typing import NamedTuple

from harness import TESTS, Json, Stage, allowing, free_port, peers, structured, tool

INTEROP = TESTS / "interop"
MASKING = allowing(all_tools={"mask": [{"find": ["secrets", "card", "ssn", "email", "ip"], "fields": ["pin", "*_secret"],
                                        "patterns": {"ticket": "TCK-[0-9]{6}", "born": "19[0-9]{2}-[0-9]{2}-[0-9]{2}"}}]})
TEXT = {"type": "string"}


class Sample(NamedTuple):
    """A result that fits its schema, and the part of it that masks must remove."""

    schema: Json
    value: Json
    hidden: object


def record(**properties: object) -> Json:
    return {"type": "object", "properties": properties, "required": list(properties), "additionalProperties": False}


def card_number() -> str:
    digits = "4" + "".join(secrets.choice("0123456789") for _ in range(14))
    total = sum(sum(divmod(int(digit) * (2 - place % 2), 10)) for place, digit in enumerate(digits))
    return digits + str(-total % 10)


def samples() -> dict[str, Sample]:
    card = card_number()
    email = f"{secrets.token_hex(4)}@example.com"
    password = secrets.token_hex(8)
    pin = 10**7 + secrets.randbelow(10**7)
    address = TEXT | {"format": "email"}
    digits = TEXT | {"pattern": "^[0-9]{16}$", "minLength": 16, "maxLength": 16}
    number = {"type": "integer", "minimum": 1000}

    def member(name: str, schema: object, value: object, hidden: object, **more: object) -> Sample:
        return Sample(record(**{name: schema}) | more, {name: value}, hidden)

    return {
        "format-email": member("to", address, email, email),
        "format_ipv4": member("host", TEXT | {"format": "ipv4"}, "203.0.113.57", "203.0.113.57"),
        "format-uri": member("url", TEXT | {"format": "uri"}, f"postgres://app:{password}@db.example.com/app", password),
        "pattern": member("card", digits, card, card),
        "own-pattern": member("ticket", TEXT | {"pattern": "^TCK-"}, "TCK-481516", "TCK-481516"),
        "own-pattern-in-date": member("born", TEXT | {"format": "date"}, "1984-03-17", "1984-03-17"),
        "enum": member("to", TEXT | {"enum": [email, "nobody"]}, email, email),
        "card-as-number": member("card", number, int(card), card),
        "card-as-nullable-number": member("card", {"anyOf": [number, {"type": "null"}]}, int(card), card),
        "field-number": member("pin", number, pin, pin),
        "field-by-reference": member("pin", {"$ref": "#/$defs/Pin"}, pin, pin, **{"$defs": {"Pin": number}}),
        "field-object": member("app_secret", record(code=number), {"code": pin}, pin),
        "field-in-items": member("users", {"type": "array", "items": record(pin=number)}, [{"pin": pin}], pin),
        "field-in-map": member("codes", {"type": "object", "additionalProperties": number}, {"pin": pin}, pin),
        "definitions": member("user", {"$ref": "#/$defs/User"}, {"to": email}, email, **{"$defs": {"User": record(to=address)}}),
        "one-of": member("contact", {"oneOf": [address, digits]}, email, email),
        "keys": member("seats", {"type": "object", "propertyNames": address, "additionalProperties": number}, {email: 1000}, email),
        # Generators for Zod write a schema that is used twice as a reference to its first use.
        "reference-into-field": Sample(record(app_secret=record(code=number), public={"$ref": "#/properties/app_secret/properties/code"}),
                                       {"app_secret": {"code": pin}, "public": 1000}, pin),
    }


def clients_accept_masked_results(stage: Stage) -> None:
    cases = samples()
    tools = [tool(name, outputSchema=sample.schema) for name, sample in cases.items()]
    # A client that accepts this result checks nothing, and would accept any mask.
    cases["invalid"] = Sample(record(count={"type": "integer", "minimum": 1}), {"count": 0}, None)
    tools.append(tool("invalid", outputSchema=cases["invalid"].schema))
    # Some clients compile all listed schemas at once. In a server of its own, a broken schema fails only its own sample.
    servers = {listed["name"]: {"url": stage.upstream([listed], lambda params: structured(cases[params["name"]].value))}
               for listed in tools}
    stage.grant("masking", dict.fromkeys(servers, "masking"))
    stage.grant("open", dict.fromkeys(servers, "open"))
    port = stage.serve({"servers": servers, "policies": {"masking": {"inline": MASKING}, "open": {"inline": allowing()}}})
    # The clients of the interop tests cannot send a token.
    fronts = {grant: free_port() for grant in stage.tokens}
    stage.nginx({front: ([port], f'proxy_set_header Authorization "Bearer {stage.tokens[grant]}";') for grant, front in fronts.items()})

    def at(grant: str, name: str) -> str:
        return f"http://127.0.0.1:{fronts[grant]}/mcp/{name}"

    wrap = ["env", *(f"{name}={value}" for name, value in stage.variables.items()), *stage.wrap_command(MASKING, "--upstream")]
    jobs: list[tuple[str, str, object]] = [("without masks", name, at("open", name)) for name in cases]
    jobs += [("by serve", name, at("masking", name)) for name in cases]
    # The gateway without masks is the server here, because it speaks both eras and `wrap` translates none.
    jobs += [("by wrap", name, [*wrap, at("open", name)]) for name in ("format-email", "pattern", "field-number")]
    stdin = json.dumps([{"target": target, "steps": [{"tool": name, "arguments": {}}]} for _, name, target in jobs])
    for client, command in (
        ("TypeScript 1", [peers.node(), INTEROP / "client.mjs", "v1"]),
        ("TypeScript 2", [peers.node(), INTEROP / "client.mjs", "v2"]),
        ("Python, 2025-11-25", [peers.python("mcp"), INTEROP / "client.py", "legacy"]),
        ("Python, 2026-07-28", [peers.python("mcp"), INTEROP / "client.py", "2026-07-28"]),
    ):
        lines = stage.output(*command, stdin=stdin, INTEROP_NODE=str(peers.MODULES.parent)).splitlines()
        before = len(stage.problems)
        for (way, name, _), line in zip(jobs, lines, strict=True):
            seen = str(json.loads(line)[-1])
            # A result is printed with its content, and an exception without.
            is_accepted = "'structuredContent':" in seen or "[TextContent(" in seen
            what = f"{client}, {name} {way}: {seen[:300]}"
            stage.expect(is_accepted == (name != "invalid"), what)
            if is_accepted and name != "invalid":
                stage.expect((str(cases[name].hidden) in seen) == (way == "without masks"), what)
        stage.report(f"{client}: {len(jobs)} calls, {len(stage.problems) - before} wrong")
