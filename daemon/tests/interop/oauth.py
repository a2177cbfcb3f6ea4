#!/usr/bin/env python3
"""The conformance package's `auth/*` scenarios for clients, with the gateway as the client of each scenario's server.

The package starts this file for every scenario, with the binary and the server's URL: it configures a gateway, connects the
server as an operator would, and calls a tool through it.
"""

import hashlib
import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

MODERN = "2026-07-28"

# The scenarios that cannot apply, and why.
EXCLUDED = {
    "auth/2025-03-26-oauth-endpoint-fallback": "without metadata nothing shows that the server checks PKCE, so the gateway stops",
    "auth/enterprise-managed-authorization": "ID-JAG is not supported",
    "auth/dpop": "DPoP is not supported",
    "auth/dpop-nonce": "DPoP is not supported",
    "auth/wif-jwt-bearer": "workload identity federation is not supported",
}
# The scenario expects this URL, where a gateway would name its own document.
CLIENT_DOCUMENT = "https://conformance-test.local/client-metadata.json"
# A server of each scenario is on loopback, whatever proxy the environment names.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def check(package: list[str], tollgate: Path, only: str) -> dict[str, str | None]:
    """For each scenario what went wrong, or None. `package` is the command of the conformance package."""
    listed = subprocess.run([*package, "list", "--client"], check=True, capture_output=True, text=True, timeout=60).stdout
    offered = dict(re.findall(r"- (auth/\S+) \[(.*)\]", listed))
    names = [name for name in offered if name not in EXCLUDED and only in name]

    def run(name: str) -> str | None:
        version = ["--spec-version", MODERN] if MODERN in offered[name] else []
        command = [*package, "client", "--scenario", name, *version, "--command", f"{sys.executable} {__file__} {tollgate}"]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=120)
        return None if done.returncode == 0 else (done.stdout + done.stderr)[-3_000:]

    with ThreadPoolExecutor(3) as pool:
        results = dict(zip(names, pool.map(run, names), strict=True))
    if names:
        print(f"the gateway as a client: {list(results.values()).count(None)} of {len(names)} scenarios, {len(EXCLUDED)} cannot apply")
    return results


def server_entry(url: str, folder: Path) -> dict[str, Any]:
    scenario, context = os.environ["MCP_CONFORMANCE_SCENARIO"], json.loads(os.environ.get("MCP_CONFORMANCE_CONTEXT", "{}"))
    entry = {"url": url, "oauth": "client" if "client-credentials" in scenario else "shared"}
    entry |= {key: context[key] for key in ("client_id", "client_secret") if key in context}
    if "private_key_pem" in context:
        (folder / "client.pem").write_text(context["private_key_pem"])
        entry["client_key_file"] = "client.pem"
    if scenario == "auth/basic-cimd":
        entry["client_id"] = CLIENT_DOCUMENT
    return entry


def request(endpoint: str, token: str, method: str, params: dict[str, Any]) -> bool:
    """Whether it has a result."""
    meta = {"io.modelcontextprotocol/protocolVersion": MODERN, "io.modelcontextprotocol/clientCapabilities": {}}
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": {**params, "_meta": meta}})
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json", "MCP-Protocol-Version": MODERN, "Mcp-Method": method}
    if "name" in params:
        headers["Mcp-Name"] = params["name"]
    try:
        with OPENER.open(urllib.request.Request(endpoint, body.encode(), headers), timeout=20) as reply:
            return b'"result"' in reply.read()
    except urllib.error.HTTPError as error:
        print(method, error.read().decode(), file=sys.stderr)
        return False


def drive(tollgate: str, url: str, folder: Path) -> None:
    token, config, entry = "tg_" + secrets.token_urlsafe(32), folder / "tollgate.json", server_entry(url, folder)
    config.write_text(json.dumps({
        "listeners": [{"address": "127.0.0.1:0"}],
        "auth": {"vault_key": secrets.token_urlsafe(32)},
        "servers": {"s": entry},
        "policies": {"all": {"inline": {"version": "1", "default": "allow"}}},
        "grants": [{"id": "agent", "token_sha256": "sha256:" + hashlib.sha256(token.encode()).hexdigest(), "servers": {"s": "all"}}],
        "admin": {"socket": "admin.sock"},
        "cluster": {"data_dir": "data"},
    }))

    def connect() -> None:
        link = subprocess.run([tollgate, "server", "connect", "s", "-c", config], check=True, stdout=subprocess.PIPE, text=True, timeout=20)
        OPENER.open(link.stdout.strip(), timeout=20).close()

    with subprocess.Popen([tollgate, "serve", "-c", config], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as gateway:
        try:
            log = gateway.stderr or sys.exit("no log")
            base = next(line for line in log if "listening on " in line).split()[-1]
            threading.Thread(target=sys.stderr.writelines, args=[log], daemon=True).start()
            is_shared = entry["oauth"] == "shared"
            if is_shared:
                connect()
            for method, params in (("tools/list", {}), ("tools/call", {"name": "test-tool", "arguments": {}})):
                if not request(f"{base}/mcp/s", token, method, params) and is_shared:
                    # The operator reads in the log that the server must be connected again.
                    connect()
                    if not request(f"{base}/mcp/s", token, method, params):
                        sys.exit(f"{method} has failed")
        finally:
            gateway.kill()


if __name__ == "__main__":
    os.umask(0o077)
    with tempfile.TemporaryDirectory(prefix="tollgate-oauth-") as name:
        drive(sys.argv[1], sys.argv[2], Path(name))
