"""What the checks with real clients share: the programs, a home and a project, and a model on loopback."""

import json
from collections.abc import Callable
from pathlib import Path

from . import peers
from .mcp import Json
from .stage import QuietHandler, Stage
from .system import TESTS

# A model gets the body of a request, and returns the events of its reply, or none to reject the request.
Model = Callable[[str], list[Json]]


def programs() -> Path:
    return peers.provide("rules/import", TESTS / "import/package.json") / "node_modules/.bin"


def write(path: Path, content: object) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


class Workplace:
    """A home, a project, and a model whose requests are noted. It rejects them until a check sets `answer`."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.home = stage.folder / "home"
        self.project = stage.folder / "project"
        self.requests = list[str]()
        self.answer: Model = lambda _: []
        self.model = self.start_model()
        stage.variables["PATH"] = f"{programs()}:{stage.variables['PATH']}"

    def start_model(self) -> str:
        place = self

        class Handler(QuietHandler):
            def do_POST(self) -> None:
                request = self.rfile.read(int(self.headers["Content-Length"])).decode(errors="replace")
                place.requests.append(request)
                if not (events := place.answer(request)):
                    self.send_error(400)
                    return
                self.send_response(200)
                self.send_header("Content-Type", "text/event-stream")
                self.end_headers()
                for event in events:
                    name = f"event: {event['type']}\n" if "type" in event else ""
                    self.wfile.write(f"{name}data: {json.dumps(event)}\n\n".encode())

        return self.stage.http_server(Handler)

    def set_up_codex(self, servers: str = "") -> list[str]:
        """Like the next two, this points the client at the model, lets it trust the project, and returns its command."""
        write(self.home / ".codex/config.toml", f"""
            model = "local"
            model_provider = "local"
            model_providers.local = {{ name = "local", base_url = "{self.model}" }}
            projects."{self.project}".trust_level = "trusted"
            {servers}""")
        return ["codex", "exec", "--skip-git-repo-check", "Hello"]

    def set_up_claude_code(self, **settings: object) -> list[str]:
        self.stage.variables |= {"ANTHROPIC_BASE_URL": self.model, "ANTHROPIC_API_KEY": "none",
                                 "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1", "CLAUDE_CODE_MCP_STARTUP_WAIT_MS": "120000"}
        write(self.home / ".claude/settings.json", {"enableAllProjectMcpServers": True, **settings})
        return ["claude", "--print", "Hello"]

    def set_up_gemini(self, **settings: object) -> list[str]:
        self.stage.variables |= {"GOOGLE_GEMINI_BASE_URL": self.model, "GEMINI_API_KEY": "none"}
        write(self.home / ".gemini/trustedFolders.json", {str(self.project): "TRUST_FOLDER"})
        write(self.home / ".gemini/settings.json",
              {"security": {"auth": {"selectedType": "gemini-api-key"}}, "privacy": {"usageStatisticsEnabled": False}, **settings})
        return ["gemini", "--model", "local", "--prompt", "Hello"]
