"""A client offers its model the same servers before and after `protect`, and each is guarded or named.

Each scenario writes a client's files, plugins and lists, and draws from a seed which server goes where.
"""

import json
import random
import re
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import probe
from harness import Json, Stage, allowing
from harness.clients import ClaudeCode, Client, Codex, Gemini, toml
from harness.workplace import write
from user import User

MANAGED_CLAUDE_CODE = Path("/etc/claude-code")
MANAGED_CODEX = Path("/etc/codex")
NAME = r"s\d\d[a-z]+"


class Handler(BaseHTTPRequestHandler):
    def answer(self, message: Json) -> str:
        return probe.answer(message)

    def do_POST(self) -> None:
        reply = self.answer(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(200 if reply else 202)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply.encode())

    def do_GET(self) -> None:
        self.send_error(405)

    def log_message(self, format: str, *args: object) -> None:
        pass


class Machine(User):
    def __init__(self, stage: Stage, kind: type[Client], seed: int) -> None:
        super().__init__(stage, kind)
        self.chance = random.Random(seed)
        self.program = str(self.probe(self.bin / "probe"))
        server = stage.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stage.callback(server.shutdown)
        self.origin = f"http://127.0.0.1:{server.server_port}"
        self.names = list[str]()
        self.own = dict[str, Json]()
        self.shared = dict[str, Json]()

    def server(self, role: str, is_url: bool | None = None) -> tuple[str, Json]:
        """The role is part of the name. A `plain` server must end up guarded, and a `plugin` must start."""
        name = f"s{len(self.names):02}{role}"
        self.names.append(name)
        if self.chance.random() < 0.5 if is_url is None else is_url:
            headers = {"Accept": "application/json, text/event-stream"} if role == "plain" else {}
            return name, self.client.at_url(f"{self.origin}/{name}/mcp", headers)
        return name, {"command": self.program, "args": [name]}

    def add(self, role: str, is_url: bool | None = None) -> tuple[str, Json]:
        name, entry = self.server(role, is_url)
        self.chance.choice([self.own, self.shared])[name] = entry
        return name, entry

    def manage(self, path: Path, content: object) -> None:
        self.stage.callback(write(path, content).unlink)

    def plugins(self, folder: str, twins: dict[str, Json]) -> dict[str, Path]:
        """Installs a plugin for each way to declare servers, and one called `off`."""
        roots = {name: self.home / folder / f"plugins/cache/team/{name}/1.0.0" for name in ("usual", "bare", "inline", "linked", "off")}
        host = self.chance.choice(list(roots)[:-1])
        for name, root in roots.items():
            servers = dict([self.server("off" if name == "off" else "plugin")]) | (twins if name == host else {})
            servers = {key: entry | self.client.awaited for key, entry in servers.items()}
            manifest: Json = {"name": name, "version": "1.0.0"}
            if name == "inline":
                manifest["mcpServers"] = servers
            elif name == "linked":
                manifest["mcpServers"] = "./servers.json"
                write(root / "servers.json", {"mcpServers": servers})
            else:
                write(root / ".mcp.json", servers if name == "bare" else {"mcpServers": servers})
            write(root / f"{folder}-plugin/plugin.json", manifest)
        return roots

    def offered(self) -> dict[str, bool]:
        """The servers that the model is offered, each with whether it may delete there."""
        self.requests.clear()
        self.play(call for call in ())
        tools = [name for request in map(json.loads, self.requests) if request.get("tools") for name in self.client.tools(request)]
        names = {name for tool in tools for name in re.findall(NAME, tool)}
        return {name: any(name in tool and "delete_note" in tool for tool in tools) for name in names}


def extend(path: Path, more: Json) -> None:
    write(path, (json.loads(path.read_text()) if path.exists() else {}) | more)


def install_claude_plugins(machine: Machine, twins: dict[str, Json]) -> None:
    folder = machine.home / ".claude/plugins"
    roots = machine.plugins(".claude", twins)
    source = {"source": "github", "repo": "example/team"}
    listed: list[Json] = [{"name": name, "source": source} for name in roots]
    roots["listed"] = write(folder / "cache/team/listed/1.0.0/README.md", "").parent
    listed.append({"name": "listed", "source": source, "strict": False, "mcpServers": dict([machine.server("plugin")])})
    write(folder / "marketplaces/team/.claude-plugin/marketplace.json", {"name": "team", "owner": {"name": "team"}, "plugins": listed})
    write(folder / "known_marketplaces.json",
          {"team": {"source": source, "installLocation": str(folder / "marketplaces/team"), "lastUpdated": "2026-01-01T00:00:00Z"}})
    installed = {f"{name}@team": [{"scope": "user", "installPath": str(root), "version": "1.0.0"}] for name, root in roots.items()}
    write(folder / "installed_plugins.json", {"version": 2, "plugins": installed})
    extend(machine.home / ".claude/settings.json", {"enabledPlugins": {name: name != "off@team" for name in installed}})


def write_claude_list(machine: Machine, key: str, rules: list[Json]) -> None:
    managed = MANAGED_CLAUDE_CODE / machine.chance.choice(["managed-settings.json", "managed-settings.d/team.json"])
    machine.manage(managed, {})
    files = [managed, machine.home / ".claude/settings.json", *(machine.project / f".claude/settings{end}.json" for end in ("", ".local"))]
    machine.chance.shuffle(rules)
    for number, file in enumerate(files):
        extend(file, {key: rules[number::len(files)]})


def claude_code_denylist(machine: Machine) -> None:
    rules: list[Json] = [{"serverName": machine.add("denied")[0]}]
    machine.stage.variables["PROBE"] = machine.program
    for program in (machine.program, "${PROBE}"):
        rules.append({"serverCommand": [program, machine.add("denied", False)[0]]})
    for pattern in (machine.origin + "/{}/mcp", machine.origin + "/{}/mcp/", "*://127.0.0.1:*/{}/*", "http://127.*/{}/*", "*/{}/*", "http://127.0.0.1/{}/*"):
        rules.append({"serverUrl": pattern.format(machine.add("matched", True)[0])})
    twins = dict[str, Json]()
    for is_url in (False, True):
        machine.add("plain", is_url)
        twins[machine.server("twin")[0]] = machine.add("doubled", is_url)[1]
    twins[machine.server("twin")[0]] = machine.add("doubled", False)[1] | {"env": {"OTHER": "1"}}
    off, entry = machine.add("off")
    twins[machine.server("twin")[0]] = entry
    rejected, entry = machine.server("off")
    machine.client.configure(machine.own, machine.shared | {rejected: entry})
    local = {"mcpServers": dict([machine.server("plain")]), "disabledMcpServers": [off]}
    extend(machine.home / ".claude.json", {"projects": {str(machine.project): local}})
    extend(machine.project / ".claude/settings.local.json", {"disabledMcpjsonServers": [rejected]})
    write(machine.project.parent / ".mcp.json", {"mcpServers": dict([machine.server("above")])})
    install_claude_plugins(machine, twins)
    write_claude_list(machine, "deniedMcpServers", rules)


def claude_code_allowlist(machine: Machine) -> None:
    rules = list[Json]()
    for _ in range(2):
        rules += [{"serverName": machine.add("plain", False)[0]}, {"serverName": machine.add("denied", True)[0]},
                  {"serverUrl": machine.add("allowed", True)[1]["url"]}]
        machine.add("denied")
    machine.client.configure(machine.own, machine.shared)
    write_claude_list(machine, "allowedMcpServers", rules)


def configure_codex(machine: Machine) -> Path:
    own, shared = ({name: entry | machine.client.awaited for name, entry in entries.items()} for entries in (machine.own, machine.shared))
    return machine.client.configure(own, shared)[0]


def codex_plugins(machine: Machine) -> None:
    machine.add("plain", True)
    name, entry = machine.add("plain", False)
    machine.add("off")[1]["enabled"] = False
    roots = machine.plugins(".codex", {name: entry, machine.server("plugin")[0]: entry})
    config = configure_codex(machine)
    write(config, config.read_text() + "".join(f'\n[plugins."{name}@team"]\nenabled = {toml(name != "off")}\n' for name in roots))

    def file_with(role: str) -> str:
        name, entry = machine.server(role)
        return f"mcp_servers.{name} = {toml(entry | machine.client.awaited)}\n"

    write(config.with_name("work.config.toml"), file_with("plain"))
    machine.client.command += ["--profile", "work"]
    machine.manage(MANAGED_CODEX / "config.toml", file_with("managed"))


def codex_allowlist(machine: Machine) -> None:
    identities: Json = {machine.add("allowed", False)[0]: {"command": machine.program},
                        machine.add("allowed", True)[0]: {"url": {"match": "prefix", "value": machine.origin}}}
    name, entry = machine.add("allowed", True)
    identities[name] = {"url": entry["url"]}
    for role, value in (("allowed", "s"), ("denied", "t")):
        identities[machine.add(role, False)[0]] = {"command": {"executable": machine.program, "args": [{"match": "prefix", "value": value}]}}
    name, _ = machine.add("denied")
    identities[name] = {"command": "tollgate" if name in machine.shared else str(machine.bin / "tollgate")}
    machine.add("denied")
    configure_codex(machine)
    machine.manage(MANAGED_CODEX / "requirements.toml", "".join(f"mcp_servers.{name}.identity = {toml(one)}\n" for name, one in identities.items()))


def gemini_extensions(machine: Machine) -> None:
    machine.add("plain", True)
    twins = dict([machine.add("plain", False), machine.add("merged", True), machine.server("plugin"), machine.server("excluded")])
    machine.add("excluded")
    off, _ = machine.add("off")
    folder = machine.home / ".gemini/extensions"
    elsewhere = machine.home / "linked"
    for root, servers in ((folder / "usual", twins), (folder / "off", dict([machine.server("off")])), (elsewhere, dict([machine.server("plugin")]))):
        write(root / "gemini-extension.json", {"name": root.name, "version": "1.0.0", "mcpServers": servers})
    write(folder / "linked/.gemini-extension-install.json", {"type": "link", "source": str(elsewhere)})
    write(folder / "extension-enablement.json", {"off": {"overrides": [f"!{machine.stage.folder}/*"]}})
    write(machine.home / ".gemini/mcp-server-enablement.json", {off: {"enabled": False}})
    lists = {"allowed": list(machine.names), "excluded": [name for name in machine.names if name.endswith("excluded")]}
    machine.add("denied")
    files = machine.client.configure(machine.own, machine.shared)
    for file, (key, names) in zip(machine.chance.sample(files, 2), lists.items(), strict=True):
        extend(file, {"mcp": {key: names}})


SCENARIOS: dict[Callable[[Machine], None], type[Client]] = {
    claude_code_denylist: ClaudeCode, claude_code_allowlist: ClaudeCode, codex_plugins: Codex, codex_allowlist: Codex, gemini_extensions: Gemini}


def check(scenario: Callable[[Machine], None], seed: int, stage: Stage) -> None:
    machine = Machine(stage, SCENARIOS[scenario], seed)
    scenario(machine)
    before = machine.offered()
    rows = json.loads(write(stage.folder / "report.json", machine.tollgate("protect", "--yes", "--json")).read_text())["servers"]
    # A guarded server is known by the tool that it lacks.
    for policy in {row["policy"] for row in rows if "policy" in row}:
        write(Path(policy), allowing(hide=["delete_note"]))
    after = machine.offered()
    for name in machine.names:
        states = {row["state"] for row in rows if name in (row["name"] or "") and "not_started" not in row}
        stage.expect((name in before) == (name in after), f"{name} is offered only {'before' if name in before else 'after'} protect")
        if name in after:
            stage.expect(("not_protected" if after[name] else "new") in states, f"{name} is {'un' * after[name]}guarded, and reported as {states}")
        elif name in machine.shared:
            # The user's own servers may still start in other projects.
            stage.expect(not states, f"{name} does not start, and is reported as {states}")
        if name.endswith(("plain", "plugin", "allowed")):
            stage.expect(before.get(name), f"{name} does not start without Tollgate")
        if name.endswith("plain"):
            stage.expect(not after.get(name), f"{name} was not protected")
    stage.report(f"seed {seed}: {len(before)} of {len(machine.names)} servers start, and {list(after.values()).count(False)} are guarded; "
                 f"not started: {', '.join(name for name in machine.names if name not in before)}")
