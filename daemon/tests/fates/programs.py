"""Installs and starts the real programs: the SDKs' clients and servers, and the shipped balancers."""

import re
from contextlib import closing
from http.client import HTTPException
from pathlib import Path

from harness import (
    ROOT,
    TARGET,
    TESTS,
    Failed,
    HttpClient,
    Stage,
    free_port,
    require,
    text_of,
)
from harness.peers import provide

HERE = Path(__file__).resolve().parent
SHIPPED = ROOT / "config/cluster"
NODE = ["env", f"INTEROP_NODE={TARGET}/interop/node", f"{TARGET}/interop/node/node_modules/node/bin/node"]
PYTHON = f"{TARGET}/interop/python/bin/python"
GRANT = "agents"
# The usual soft limit of descriptors. A balancer has to raise it by itself.
ORDINARY_LIMIT = ["prlimit", "--nofile=1024:"]

# A client that is not `legacy` prefers 2026-07-28, and falls back to a session.
CLIENTS = {
    "ts-legacy": [*NODE, f"{HERE}/client.mjs", "legacy"],
    "ts-auto": [*NODE, f"{HERE}/client.mjs", "auto"],
    "py-legacy": [PYTHON, f"{HERE}/client.py", "legacy"],
    "py-auto": [PYTHON, f"{HERE}/client.py", "auto"],
}
SERVERS = {
    "ts-sessions": [*NODE, f"{HERE}/server.mjs", "sessions"],
    "ts-stateless": [*NODE, f"{HERE}/server.mjs", "stateless"],
    "py-sessions": [PYTHON, f"{HERE}/server.py", "sessions"],
    "py-stateless": [PYTHON, f"{HERE}/server.py", "stateless"],
}
BALANCERS = ("haproxy", "nginx")


def install() -> None:
    require(*BALANCERS, "npm", "prlimit")
    provide("interop/node", TESTS / "interop/package.json")
    provide("interop/python", TESTS / "interop/requirements.txt")


def journal(stage: Stage) -> Path:
    """All servers append lines `TAG began`, `TAG stopped` and `TAG finished` to this file."""
    return stage.folder / "journal"


def start_server(stage: Stage, name: str) -> int:
    port = free_port()
    journal(stage).touch()
    stage.spawn(name, port, *SERVERS[name], port, journal(stage))
    return port


def start_balancer(stage: Stage, name: str, nodes: list[int]) -> int:
    """Changes only the ports in the shipped file, and returns the balancer's own."""
    port = free_port()
    ports = dict(zip(("7411", "7412", "7413"), nodes, strict=True)) | {"7415": port, "7416": port}
    if name == "haproxy":
        path = stage.folder / "haproxy.cfg"
        options = ["-db", "-f", path]
    else:
        path = stage.folder / "nginx.conf"
        options = ["-e", "stderr", "-c", path, "-g", f"daemon off; pid {stage.folder}/nginx.pid;"]
    shipped = (SHIPPED / path.name).read_text()
    path.write_text(re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda found: str(ports[found[0]]), shipped))
    stage.spawn(name, port, *ORDINARY_LIMIT, name, *options)
    return port


def plain_call(stage: Stage, port: int, server: str, tool: str, tag: str) -> str:
    """Calls a tool in a new session, through a node or a balancer. Returns the result's text, or the error."""
    try:
        with closing(HttpClient([port], f"/mcp/{server}", stage.tokens[GRANT])) as client:
            client.initialize()
            return text_of(client.call(tool, tag=tag, seconds=0))
    except (Failed, OSError, HTTPException) as error:
        return repr(error)
