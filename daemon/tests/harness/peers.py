"""Installs the real programs and the public data below target/, each when a check first needs it."""

import shutil
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

from .system import TARGET, TESTS, run

RULES = TESTS / "rules"
MODULES = TARGET / "rules/node/node_modules"
# Node imports this before a server that would listen on every address.
ONLY_LOOPBACK = ("data:text/javascript,import {Server} from 'node:net'; const listen = Server.prototype.listen;"
                 "Server.prototype.listen = function (port, then) { return listen.call(this, port, '127.0.0.1', then) }")


def packages(folder: Path, manifest: Path, *options: str) -> None:
    run(TESTS / "peers/install", manifest, folder, *options)


def provide(name: str, manifest: Path, make: Callable[[Path, Path], None] = packages) -> Path:
    """Fills target/NAME anew unless it was made from this manifest and its lock."""
    folder = TARGET / name
    wanted = manifest.read_text()
    if manifest.name == "package.json":
        wanted += manifest.with_name("package-lock.json").read_text()
    if not (folder / "installed").exists() or (folder / "installed").read_text() != wanted:
        print(f"installing {folder}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        make(folder, manifest)
        (folder / "installed").write_text(wanted)
    return folder


def npm_package(name: str) -> Path:
    provide("rules/node", RULES / "package.json")
    return MODULES / name


def node() -> str:
    return str(npm_package("node") / "bin/node")


def official_server(name: str, *arguments: str) -> list[str]:
    return [node(), str(npm_package(f"@modelcontextprotocol/server-{name}") / "dist/index.js"), *arguments]


def with_uv(folder: Path, manifest: Path) -> None:
    uv = provide("rules/uv", TESTS / "agents/requirements-uv.txt") / "bin/uv"
    run(sys.executable, "-m", "venv", "--without-pip", folder)
    run(uv, "pip", "install", "--quiet", "--no-deps", "--python", folder / "bin/python", "-r", manifest)


def python(name: str) -> str:
    """The interpreter that has the packages of requirements-NAME.txt."""
    return str(provide(f"rules/{name}", RULES / f"requirements-{name}.txt", with_uv) / "bin/python")


def fastmcp_python() -> Path:
    """The interpreter that has FastMCP and version 2 of the official SDK."""
    return provide("rules/oauth-mcp2", TESTS / "peers/requirements-fastmcp.txt", with_uv) / "bin/python"


def presidio_corpus() -> Path:
    """Presidio's labelled sentences, which are in the source package alone."""
    def unpack(folder: Path, manifest: Path) -> None:
        run(sys.executable, "-m", "venv", folder)
        run(folder / "bin/pip", "download", "--quiet", "--no-deps", "--no-binary", "presidio-evaluator", "--ignore-requires-python",
                  "--dest", folder, "-r", manifest)
        with tarfile.open(next(folder.glob("*.tar.gz"))) as package:
            member = package.extractfile(next(name for name in package.getnames() if name.endswith("/data/synth_dataset_v2.json")))
            assert member
            (folder / "corpus.json").write_bytes(member.read())

    return provide("rules/presidio", RULES / "requirements-presidio.txt", unpack) / "corpus.json"
