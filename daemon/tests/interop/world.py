"""Installs the peers, and runs the servers with a single gateway and a cluster of three in front of them, all on loopback."""

import os
import tarfile
from pathlib import Path

from harness import MODERN, ROOT, Stage, allowing, command_server, free_port, run
from harness.peers import ONLY_LOOPBACK, packages, provide

HERE = Path(__file__).resolve().parent
TARGET = ROOT / "target" / "interop"
MODULES = TARGET / "node" / "node_modules"
NODE, PYTHON = str(MODULES / "node/bin/node"), str(TARGET / "python/bin/python")
# Each of these servers is configured a second time, without a prefix, as the only server of a grant.
AT_MCP = ("python", "everything-http")


def install():
    def example(folder, manifest):
        """The SDK's server for the conformance suites is in its source package alone."""
        run(PYTHON, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "mcp", "-c", manifest, "--dest", folder, "mcp")
        with tarfile.open(next(folder.glob("*.tar.gz"))) as package:
            name = next(name for name in package.getnames() if name.endswith("mcp_everything_server/server.py"))
            (folder / "example.py").write_bytes(package.extractfile(name).read())

    for name, manifest, make in (("node", "package.json", packages), ("python", "requirements.txt", packages),
                                 ("example", "requirements.txt", example), ("flux", "../peers/requirements.txt", packages)):
        provide(f"interop/{name}", HERE / manifest, make)


class World(Stage):
    """`servers` has the URL or the command of each server, `ways` the URL of `/mcp` for one node and for three in turn.

    `alone` has, for each server of AT_MCP, the URL of a `/mcp` on those three that offers it under its own names.
    """

    def set_up(self):
        folder = self.folder
        os.environ.update(INTEROP_NODE=str(TARGET / "node"), PATH=f"{Path(NODE).parent}:{os.environ['PATH']}:/usr/sbin")
        self.variables["PATH"] = os.environ["PATH"]
        http, sse, python, typescript, legacy, modern, bridged, one, three = (free_port() for _ in range(9))
        official = {name: [NODE, f"{MODULES}/@modelcontextprotocol/server-{name}/dist/index.js"]
                    for name in ("everything", "filesystem", "memory")}
        for port, transport in ((http, "streamableHttp"), (sse, "sse")):
            self.spawn(transport, port, "env", f"PORT={port}", NODE, "--import", ONLY_LOOPBACK, official["everything"][1], transport)
        self.spawn("python", python, PYTHON, TARGET / "example/example.py", "--port", python)
        self.spawn("typescript", typescript, NODE, HERE / "server.mjs", typescript)
        (folder / "large.txt").write_text("x" * 5_000_000)
        self.servers = {
            "everything-http": f"http://localhost:{http}/mcp",
            "everything-sse": f"http://localhost:{sse}/sse",
            "everything-stdio": official["everything"],
            "filesystem": [*official["filesystem"], str(folder)],
            "memory": ["env", f"MEMORY_FILE_PATH={folder}/memory.json", *official["memory"]],
            # Nothing listens on the discard port.
            "flux-pro": ["env", "ACEDATACLOUD_API_TOKEN=none", "ACEDATACLOUD_API_BASE_URL=http://127.0.0.1:9",
                         f"{TARGET}/flux/bin/mcp-flux-pro"],
            "python": f"http://localhost:{python}/mcp",
            "python-legacy": f"http://localhost:{legacy}/mcp",
            "python-modern": f"http://localhost:{modern}/mcp",
            # The single gateway as a Modern server: a Legacy client's messages are translated there and back.
            "both-ways": f"http://localhost:{bridged}/mcp/python-legacy",
            "typescript-modern": f"http://localhost:{typescript}/mcp",
            "typescript-stdio": ["env", f"INTEROP_NODE={TARGET}/node", NODE, f"{HERE}/server.mjs", "stdio"],
        }
        config = self.configure()
        nodes = self.serve_three(config)
        # The conformance suites cannot send a token. The Python server has both eras: two ports admit one each.
        grants = {name: f'proxy_set_header Authorization "Bearer {token}";' for name, token in self.tokens.items()}
        only_modern = f"if ($http_mcp_protocol_version != {MODERN}) {{ return 400; }}"
        alone = {name: free_port() for name in AT_MCP}
        self.alone = {name: f"http://localhost:{port}/mcp" for name, port in alone.items()}
        self.nginx({
            **{port: (nodes, grants[name]) for name, port in alone.items()},
            one: ([self.serve(config, "single")], grants["agent"]), three: (nodes, grants["agent"]),
            legacy: ([python], f"if ($http_mcp_protocol_version = {MODERN}) {{ return 400; }}"),
            modern: ([python], only_modern), bridged: ([one], only_modern)})
        self.ways = {"one node": f"http://localhost:{one}/mcp", "three nodes": f"http://localhost:{three}/mcp"}

    def configure(self):
        servers = {name: {"url": target} if isinstance(target, str) else command_server(target) for name, target in self.servers.items()}
        self.grant("agent", dict.fromkeys(servers, "some"))
        for name in AT_MCP:
            servers[f"{name}-alone"] = {**servers[name], "prefix": ""}
            self.grant(name, {f"{name}-alone": "some"})
        # On a busy disk the first quota may come late, which is not what is tested here.
        limit = {"counter": "calls", "window": "day", "max": 1_000_000, "on_unreachable": "allow"}
        return {
            "servers": servers,
            "endpoints": {"several": {"servers": ["everything-http", "memory", "typescript-modern"]}},
            "policies": {"some": {"inline": allowing(hide=["get-env"], all_tools={"limits": [limit]})}},
        }
