"""The real Cerbos decides about calls by AuthZEN's evaluation API."""

import json

from harness import (
    Client,
    Json,
    Stage,
    allowing,
    eventually,
    free_port,
    peers,
    structured,
    text_of,
    tool,
)


def start_cerbos(stage: Stage, port: int) -> None:
    conditions = [
        'R.id == "status" && R.attr.server == "ops"',
        'R.id == "deploy" && R.attr.arguments.stage == "test" && R.attr.arguments.replicas <= 3',
        'R.id == "deploy" && P.id == "release"',
    ]
    rules = [{"actions": ["tools/call"], "effect": "EFFECT_ALLOW", "roles": ["*"], "condition": {"match": {"expr": condition}}}
             for condition in conditions]
    policies = stage.folder / "policies"
    policies.mkdir(exist_ok=True)
    policy = {"apiVersion": "api.cerbos.dev/v1", "resourcePolicy": {"version": "default", "resource": "tool", "rules": rules}}
    (policies / "tool.json").write_text(json.dumps(policy))
    (stage.folder / "cerbos.yaml").write_text(json.dumps({
        "server": {"httpListenAddr": f"127.0.0.1:{port}", "grpcListenAddr": f"unix:{stage.folder}/cerbos.sock"},
        "storage": {"driver": "disk", "disk": {"directory": str(policies)}},
        "telemetry": {"disabled": True},
    }))
    program = peers.npm_package("@cerbos/cerbos-linux-x64") / "cerbos-linux-x64"
    stage.spawn("cerbos", port, program, "server", "--config", stage.folder / "cerbos.yaml")


def audited_code(stage: Stage, number: int) -> str | None:
    """The code of the denial in the audit line of the call with this number, counted from 0."""
    def from_that_call() -> list[Json]:
        lines = (stage.folder / "gateway.log").read_text().split("\n")[:-1]
        records = [json.loads(line) for line in lines if line.startswith("{")]
        return [record for record in records if record.get("method") == "tools/call" and "decision" in record][number:]

    return eventually(f"the audit trail has call {number}", from_that_call)[0].get("code")


def cerbos_decides(stage: Stage) -> None:
    forwarded = list[Json]()
    asked = list[str]()

    def answer(params: Json) -> Json:
        forwarded.append(params)
        return structured({"done": True})

    def expect(code: str | None, what: str, client: Client, name: str, **arguments: object) -> None:
        forwarded.clear()
        result = client.call(name, **arguments)
        audited = audited_code(stage, len(asked))
        asked.append(what)
        stage.report(f"{what}: {audited or 'allowed'}")
        stage.expect(audited == code, f"{what}: expected {code or 'no denial'}, and the agent was told {text_of(result)!r}")
        stage.expect(bool(result.get("isError")) == bool(code) != bool(forwarded), f"{what}: forwarded {forwarded}, answered {result}")

    cerbos_port = free_port()
    for grant in ("developer", "release"):
        stage.grant(grant, {"ops": "asking"})
    port = stage.serve({
        "servers": {"ops": {"url": stage.upstream([tool("status"), tool("deploy"), tool("destroy")], answer)}},
        "deciders": {"cerbos": {"url": f"http://127.0.0.1:{cerbos_port}", "timeout": "10s"}},
        "policies": {"asking": {"inline": allowing(all_tools={"authorize": ["cerbos"]})}},
    })
    developer = stage.client(port, "developer", "/mcp/ops")
    release = stage.client(port, "release", "/mcp/ops")
    merged = stage.client(port, "developer", "/mcp")
    with Stage(stage.tollgate, stage.folder / "first") as cerbos:
        start_cerbos(cerbos, cerbos_port)
        expect(None, "an allowed tool", developer, "status")
        expect(None, "an allowed tool at /mcp", merged, "ops_status")
        expect("decider", "another tool", release, "destroy")
        expect("decider", "another tool at /mcp", merged, "ops_destroy")
        expect(None, "allowed arguments", developer, "deploy", stage="test", replicas=3)
        expect("decider", "a number that is too large", developer, "deploy", stage="test", replicas=4)
        expect("decider", "a missing argument", developer, "deploy", stage="test")
        expect("decider", "production, by a developer", developer, "deploy", stage="production", replicas=1)
        expect(None, "production, by the release grant", release, "deploy", stage="production", replicas=1)
    expect("undecided", "Cerbos is stopped", developer, "status")
    with Stage(stage.tollgate, stage.folder / "second") as cerbos:
        start_cerbos(cerbos, cerbos_port)
        expect(None, "Cerbos is back", developer, "status")
