"""The installed programs of these checks."""

from pathlib import Path

import peers
import world

HERE = Path(__file__).resolve().parent
PEERS = HERE.parent / "peers"


def npm_folder() -> Path:
    return peers.provide("oauth-node", HERE / "package.json", world.packages)


def node() -> Path:
    return npm_folder() / "node_modules/node/bin/node"


def python(sdk_major: int) -> Path:
    """The interpreter that has this version of the official SDK. With version 2 it has FastMCP too."""
    manifest = HERE / "requirements-mcp1.txt" if sdk_major == 1 else PEERS / "requirements-fastmcp.txt"
    return peers.provide(f"oauth-mcp{sdk_major}", manifest, peers.with_uv) / "bin/python"


def install() -> None:
    node()
    python(1)
    python(2)
