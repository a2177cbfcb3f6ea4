"""Every client at every server: directly where both have an era and a transport in common, and through one and three nodes."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from harness import MODERN, run
from world import HERE, MODULES, NODE, PYTHON, TARGET


class Step(NamedTuple):
    """A call of a tool, and a text that the client must see. `event:` is what the clients write for a notification."""
    feature: str
    tool: str
    arguments: dict
    expected: str
    uri: str = ""


class Client(NamedTuple):
    command: list
    eras: str
    transports: str
    features: str


LARGE = "x" * 5_000_000
ASKED = "call large progress sampling elicitation"
ALL = f"{ASKED} logging cancellation changes subscription"
V1 = [NODE, HERE / "client.mjs", "v1"]
CLIENTS = {
    "TypeScript 1": Client(V1, "legacy", "http sse stdio", f"{ALL} resumption"),
    "TypeScript 1, HTTP+SSE": Client(V1, "legacy", "sse", ALL),
    "TypeScript 2": Client([NODE, HERE / "client.mjs", "v2"], "modern", "http stdio", ALL),
    "Python, sessions": Client([PYTHON, HERE / "client.py", "legacy"], "legacy", "http sse stdio", f"{ASKED} logging resumption"),
    "Python, 2026": Client([PYTHON, HERE / "client.py", MODERN], "modern", "http stdio", f"{ASKED} logging"),
    "fastmcp": Client([PYTHON, HERE / "client.py", "fastmcp"], "legacy modern", "http sse stdio", ASKED),
    "rmcp": Client([TARGET / "rmcp/debug/rmcp-client"], "legacy", "http stdio", "call large resumption"),
    "inspector": Client([NODE, MODULES / ".bin/mcp-inspector", "--cli"], "legacy", "http sse stdio", "call"),
    "mcp-remote": Client(V1, "legacy", "http sse", ALL),
}


def steps(world, client):
    """For each endpoint, the era of its server and what is tried there."""
    everything = [
        Step("call", "echo", {"message": "Ada"}, "Echo: Ada"),
        Step("progress", "trigger-long-running-operation", {"duration": 0.4, "steps": 2}, "event:progress"),
        Step("sampling", "trigger-sampling-request", {"prompt": "?"}, "Sampled"),
        Step("elicitation", "trigger-elicitation-request", {}, "Ada")]
    subscription = Step("subscription", "toggle-subscriber-updates", {}, "event:subscription", "demo://resource/dynamic/text/1")
    memory = [Step("call", "read_graph", {}, "relations")]
    python = [
        Step("call", "test_x_mcp_header", {"region": "north"}, "north"),
        Step("progress", "test_tool_with_progress", {}, "event:progress"),
        Step("logging", "test_tool_with_logging", {}, "event:logging")]
    typescript = [
        Step("call", "greet", {"name": "Ada"}, "Hello Ada"),
        Step("large", "large", {}, LARGE),
        Step("progress", "work", {}, "event:progress"),
        Step("sampling", "sample", {}, "Sampled"),
        Step("elicitation", "elicit", {}, "Ada")]
    # Each node has a process of its own, and these need the same twice.
    stateful = [
        Step("cancellation", "wait", {"name": client}, "abort"),
        Step("cancellation", "was_cancelled", {"name": client}, "it was"),
        Step("changes", "change", {}, "event:changes")]
    members = {"everything-http": everything, "memory": memory, "typescript-modern": typescript + stateful}
    return {
        **{f"everything-{transport}": ("legacy", [*everything, subscription]) for transport in ("http", "sse", "stdio")},
        "filesystem": ("legacy", [
            Step("call", "list_allowed_directories", {}, str(world.folder)),
            Step("large", "read_text_file", {"path": f"{world.folder}/large.txt"}, LARGE)]),
        "memory": ("legacy", memory),
        "flux-pro": ("legacy", [Step("call", "flux_list_models", {}, "Flux")]),
        "python-legacy": ("legacy", [
            *python,
            Step("sampling", "test_sampling", {"prompt": "?"}, "Sampled"),
            Step("elicitation", "test_elicitation", {"message": "?"}, "Ada"),
            Step("resumption", "test_reconnection", {}, "completed")]),
        "python-modern": ("modern", [
            *python,
            Step("sampling", "test_input_required_result_sampling", {}, "Sampled"),
            Step("elicitation", "test_input_required_result_elicitation", {}, "Ada")]),
        "typescript-modern": ("modern", typescript + stateful),
        "typescript-stdio": ("modern", typescript),
        "several": ("none", [step._replace(tool=f"{name}_{step.tool}") for name, own in members.items() for step in own]),
    }


def cells(world, name):
    client = CLIENTS[name]
    for server, (era, tried) in steps(world, name).items():
        tried = [step for step in tried if step.feature in client.features.split()]
        targets = {way: f"{url}/{server}" + "/sse" * (client.transports == "sse") for way, url in world.ways.items()}
        direct = world.servers.get(server, "")
        transport = "stdio" if isinstance(direct, list) else "sse" if direct.endswith("/sse") else "http"
        if era in client.eras and transport in client.transports:
            targets["direct"] = direct
        for way, target in targets.items():
            if name == "mcp-remote":
                target = ["env", f"MCP_REMOTE_CONFIG_DIR={world.folder}/remote", NODE, f"{MODULES}/.bin/mcp-remote", target]
            yield f"{name} at {server}, {way}", target, tried[:1] if name == "inspector" else tried


def inspect(world, target, step):
    """It makes one call for each start."""
    target = target if isinstance(target, list) else [target, "--transport", "sse" if target.endswith("/sse") else "http"]
    arguments = [word for key, value in step.arguments.items() for word in ("--tool-arg", f"{key}={value}")]
    command = [*CLIENTS["inspector"].command, *target, "--method", "tools/call", "--tool-name", step.tool, *arguments]
    done = subprocess.run(["env", f"HOME={world.folder}", *command], capture_output=True, text=True, timeout=120)
    return [step.tool, done.stdout] if done.returncode == 0 else [done.stderr]


def row(world, name):
    own = list(cells(world, name))
    if name == "rmcp":
        run("cargo", "build", "--quiet", "--locked", "--manifest-path", HERE / "rmcp/Cargo.toml", "--target-dir", TARGET / "rmcp")
    if name == "inspector":
        seen = [inspect(world, target, tried[0]) for _, target, tried in own]
    else:
        jobs = [{"target": target, "steps": [step._replace(expected="")._asdict() for step in tried]} for _, target, tried in own]
        done = subprocess.run(CLIENTS[name].command, input=json.dumps(jobs), capture_output=True, text=True, timeout=900)
        seen = [json.loads(line) for line in done.stdout.splitlines()] + [[done.stderr[-300:]]] * len(own)
    results = {}
    for (cell, _, tried), seen in zip(own, seen):
        wanted = [("list", tried[0].tool), *((step.feature, step.expected) for step in tried)]
        texts = [json.dumps(one) for one in seen] + [""] * len(wanted)
        results[cell] = next((f"{what}: {text[:400]}" for (what, part), text in zip(wanted, texts) if part not in text), None)
    print(f"{name}: {list(results.values()).count(None)} of {len(results)} cells ({CLIENTS[name].features})", flush=True)
    return results


def check(world, only):
    """For each cell what went wrong, or None."""
    with ThreadPoolExecutor(2) as pool:
        rows = pool.map(lambda name: row(world, name), [name for name in CLIENTS if only in name])
        return {cell: problem for results in rows for cell, problem in results.items()}
