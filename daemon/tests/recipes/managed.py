"""Gives real clients the files of docs/src/managed-clients.md, and reads which tools they offer.

Each server has one tool, whose name tells the server in the client's request to its model.
"""

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import mounts
from harness import Failed, Json, Stage, allowing, clients, tool
from harness.workplace import Workplace, write

HERE = Path(__file__).resolve().parent
PAGE = (HERE.parents[2] / "docs/src/managed-clients.md").read_text()
TOOLS = {"gateway": "through_gateway", "url": "at_other_url", "command": "delete_note"}
COMMAND = {"command": "python3", "args": [str(HERE.parent / "import/probe.py")]}


class Company(Workplace):
    """A workplace with a gateway, and a server that is not behind it."""

    def __init__(self, stage: Stage, client: type[clients.Client]) -> None:
        super().__init__(stage)
        mounts.overlay(stage, "/etc")
        self.client = client(self)
        behind = stage.upstream([tool(TOOLS["gateway"])], lambda _: {})
        self.other_url = stage.upstream([tool(TOOLS["url"])], lambda _: {})
        stage.grant("agent", {"tickets": "all"})
        stage.variables["TOLLGATE_TOKEN"] = stage.tokens["agent"]
        config = {"servers": {"tickets": {"url": behind}}, "policies": {"all": {"inline": allowing()}}}
        self.origin = f"http://127.0.0.1:{stage.serve(config)}"

    def install_settings(self) -> None:
        """Writes the first block of the client's section to the path that the section names."""
        section = PAGE.split(f"\n## {self.client.name}\n")[1]
        [path, text] = re.findall(r"`(/etc/.*?)`.*?```\w+\n(.*?)```", section, re.DOTALL)[0]
        write(Path(path), text.replace("https://gate.example.com", self.origin))

    def expect(self, expected: set[str], situation: str, *options: str, **variables: str) -> None:
        self.requests.clear()
        done = subprocess.run([*self.client.command, *options], env=self.stage.variables | variables,
                              cwd=self.project, stdin=subprocess.DEVNULL, capture_output=True,
                              text=True, timeout=300, check=False)
        if not self.requests:
            raise Failed(f"{situation}, no model was asked: {(done.stdout + done.stderr)[-1000:]}")
        offered = json.dumps([json.loads(request).get("tools") for request in self.requests])
        servers = {server for server, name in TOOLS.items() if name in offered}
        self.stage.expect(servers == expected, f"{situation}, the model gets tools of {servers}")

    def compare(self, entry: Callable[[str], Json], impostor_leaves: set[str]) -> None:
        """`entry` makes the client's entry for a URL. The other servers stay in its files."""
        def configure(url: str) -> None:
            user = {"tollgate": entry(url), "direct": entry(self.other_url)}
            self.client.configure(user, {"local": COMMAND | self.client.awaited})

        configure(f"{self.origin}/mcp")
        version = self.stage.output(self.client.command[0], "--version")
        [named] = re.findall(rf"^\| {self.client.name} \|.* tested with (\S+) \|$", PAGE, re.MULTILINE)
        self.stage.expect(named in version.split(), f"the page names {named}, and this is {version}")

        self.expect(set(TOOLS), "without managed settings")
        self.install_settings()
        self.expect({"gateway"}, "with managed settings")
        configure(self.other_url)
        self.expect(impostor_leaves, "with another server under the gateway's name")


def bearer(stage: Stage) -> Json:
    return {"Authorization": f"Bearer {stage.tokens['agent']}"}


def claude_code(stage: Stage) -> None:
    company = Company(stage, clients.ClaudeCode)
    company.compare(lambda url: {"type": "http", "url": url, "headers": bearer(stage)}, set())
    company.set_up_claude_code(allowedMcpServers=[{"serverUrl": company.other_url}])
    company.expect(set(), "with the person's own allowlist")


def codex(stage: Stage) -> None:
    company = Company(stage, clients.Codex)
    company.compare(lambda url: {"url": url, "http_headers": bearer(stage), "required": True}, set())


def gemini(stage: Stage) -> None:
    company = Company(stage, clients.Gemini)
    company.compare(lambda url: {"httpUrl": url, "headers": bearer(stage)}, {"gateway"})
    # The page warns of these two, and must change if they stop working.
    company.expect({"url"}, "with a list on the command line", "--allowed-mcp-server-names", "direct")
    empty = write(stage.folder / "settings.json", {})
    company.expect({"url", "command"}, "with another file", GEMINI_CLI_SYSTEM_SETTINGS_PATH=str(empty))
