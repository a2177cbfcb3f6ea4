"""Installs the real frameworks and servers into target/agents, and says how each is started."""

import json
import shutil
from pathlib import Path

from harness import ROOT
from harness.peers import provide, with_uv

HERE = Path(__file__).resolve().parent
TARGET = ROOT / "target/agents"
MODULES = TARGET / "node/node_modules"
NODE = str(MODULES / "node/bin/node")
PYTHON_MCP1, PYTHON_MCP2 = (str(TARGET / name / "bin/python") for name in ("mcp1", "mcp2"))


def install() -> None:
    for name in ("mcp1", "mcp2"):
        provide(f"agents/{name}", HERE / f"requirements-{name}.txt", with_uv)
    provide("agents/node", HERE / "package.json")


def npm_server(name: str, *arguments: str) -> list[str]:
    return [NODE, str(MODULES / ".bin" / name), *arguments]


def playwright(folder: Path, *arguments: str) -> list[str]:
    """With the system's Chromium, which can resolve no name and so stays on loopback."""
    flags = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
             "--disable-sync", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    options = {"executablePath": shutil.which("chromium"), "headless": True, "chromiumSandbox": False, "args": flags}
    config = folder / "playwright.json"
    config.write_text(json.dumps({"browser": {"browserName": "chromium", "launchOptions": options}}))
    return npm_server("playwright-mcp", "--config", str(config), *arguments)


def real_servers(folder: Path) -> dict[str, list[str]]:
    """Servers that list their tools without an account or a network."""
    return {
        "playwright": playwright(folder, "--isolated"),
        "git": [str(TARGET / "mcp2/bin/mcp-server-git")],
        "time": [str(TARGET / "mcp2/bin/mcp-server-time")],
        "sqlite": [str(TARGET / "mcp1/bin/mcp-server-sqlite"), "--db-path", str(folder / "sqlite.db")],
        "files": npm_server("mcp-server-filesystem", str(folder)),
        "memory": npm_server("mcp-server-memory"),
        "think": npm_server("mcp-server-sequential-thinking"),
        "everything": npm_server("mcp-server-everything"),
        "notion": npm_server("notion-mcp-server"),
    }
