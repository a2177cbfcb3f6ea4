"""The installed programs of these checks."""

from pathlib import Path

from harness import peers

HERE = Path(__file__).resolve().parent
PEERS = HERE.parent / "peers"


def npm_folder() -> Path:
    return peers.provide("rules/oauth-node", HERE / "package.json")


def node() -> Path:
    return npm_folder() / "node_modules/node/bin/node"


def python(sdk_major: int) -> Path:
    """The interpreter that has this version of the official SDK. With version 2 it has FastMCP too."""
    if sdk_major == 2:
        return peers.fastmcp_python()
    return peers.provide("rules/oauth-mcp1", HERE / "requirements-mcp1.txt", peers.with_uv) / "bin/python"


def install() -> None:
    node()
    python(1)
    python(2)
