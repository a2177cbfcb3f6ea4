"""Installs the peers, and runs the servers with a single gateway and a cluster of three in front of them, all on loopback."""

import contextlib
import hashlib
import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import tarfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / "target" / "interop"
MODULES = TARGET / "node" / "node_modules"
NODE, PYTHON = str(MODULES / "node/bin/node"), str(TARGET / "python/bin/python")
MODERN = "2026-07-28"
# Each of these servers is configured a second time, without a prefix, as the only server of a grant.
AT_MCP = ("python", "everything-http")


def run(*command):
    return subprocess.run([str(word) for word in command], check=True, stdout=subprocess.PIPE, timeout=1_200).stdout


def packages(folder: Path, manifest: Path) -> None:
    run(HERE.parent / "peers/install", manifest, folder)


def provide(folder, manifest, make):
    """Fills the folder anew unless it was made from this manifest and its lock."""
    wanted = manifest.read_text()
    if manifest.name == "package.json":
        wanted += manifest.with_name("package-lock.json").read_text()
    if not (folder / "installed").exists() or (folder / "installed").read_text() != wanted:
        print(f"installing {folder}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        make(folder, manifest)
        (folder / "installed").write_text(wanted)


def install():
    def example(folder, manifest):
        """The SDK's server for the conformance suites is in its source package alone."""
        run(PYTHON, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "mcp", "-c", manifest, "--dest", folder, "mcp")
        with tarfile.open(next(folder.glob("*.tar.gz"))) as package:
            name = next(name for name in package.getnames() if name.endswith("mcp_everything_server/server.py"))
            (folder / "example.py").write_bytes(package.extractfile(name).read())

    for name, manifest, make in (("node", "package.json", packages), ("python", "requirements.txt", packages),
                                 ("example", "requirements.txt", example), ("flux", "../peers/requirements.txt", packages)):
        provide(TARGET / name, HERE / manifest, make)


class World(contextlib.ExitStack):
    """`servers` has the URL or the command of each server, `ways` the URL of `/mcp` for one node and for three in turn.

    `alone` has, for each server of AT_MCP, the URL of a `/mcp` on those three that offers it under its own names.
    """

    def start(self, tollgate, folder):
        self.tollgate, self.folder, self.ports, self.token = tollgate, folder, set(), "tg_" + secrets.token_urlsafe(32)
        self.tokens = {name: "tg_" + secrets.token_urlsafe(32) for name in AT_MCP}
        os.environ.update(INTEROP_NODE=str(TARGET / "node"), PATH=f"{Path(NODE).parent}:{os.environ['PATH']}:/usr/sbin")
        http, sse, python, typescript, legacy, modern, bridged, one, three = (self.port() for _ in range(9))
        official = {name: [NODE, f"{MODULES}/@modelcontextprotocol/server-{name}/dist/index.js"]
                    for name in ("everything", "filesystem", "memory")}
        # It would listen on every address.
        loopback = ("data:text/javascript,import {Server} from 'node:net'; const listen = Server.prototype.listen;"
                    "Server.prototype.listen = function (port, then) { return listen.call(this, port, '127.0.0.1', then) }")
        for port, transport in ((http, "streamableHttp"), (sse, "sse")):
            self.spawn(transport, port, "env", f"PORT={port}", NODE, "--import", loopback, official["everything"][1], transport)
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
        first = f"127.0.0.1:{self.port()}"
        nodes = [self.node("a", listen=first)]
        for name in "bc":
            token = folder / f"{name}.token"
            run(tollgate, "cluster", "token", "--role", "voter", "--out", token, "-c", folder / "a.json")
            nodes.append(self.node(name, listen=f"127.0.0.1:{self.port()}", join={"peers": [first], "token": {"file": str(token)}}))
        # The conformance suites cannot send a token. The Python server has both eras: two ports admit one each.
        grant = f'proxy_set_header Authorization "Bearer {self.token}";'
        only_modern = f"if ($http_mcp_protocol_version != {MODERN}) {{ return 400; }}"
        alone = {name: self.port() for name in AT_MCP}
        self.alone = {name: f"http://localhost:{port}/mcp" for name, port in alone.items()}
        self.nginx({
            **{port: (nodes, grant.replace(self.token, self.tokens[name])) for name, port in alone.items()},
            one: ([self.node("single")], grant), three: (nodes, grant),
            legacy: ([python], f"if ($http_mcp_protocol_version = {MODERN}) {{ return 400; }}"),
            modern: ([python], only_modern), bridged: ([one], only_modern)})
        self.ways = {"one node": f"http://localhost:{one}/mcp", "three nodes": f"http://localhost:{three}/mcp"}

    def port(self):
        """Below those that the system gives to connections."""
        while True:
            port = 20_000 + secrets.randbelow(10_000)
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.bind(("127.0.0.1", port))
                if port not in self.ports:
                    self.ports.add(port)
                    return port

    def spawn(self, name, port, *command, **variables):
        log = self.folder / f"{name}.log"
        process = subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT,
                                   stdout=self.enter_context(log.open("w")), start_new_session=True, env=os.environ | variables)
        self.callback(lambda: process.poll() is None and (os.killpg(process.pid, signal.SIGKILL), process.wait()))
        until = time.monotonic() + 60
        while process.poll() is None and time.monotonic() < until:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                if command[0] != self.tollgate or (self.folder / f"{name}.sock").exists():
                    return process
            time.sleep(0.05)
        raise SystemExit(f"{name} did not start:\n{log.read_text()}")

    def node(self, name, **cluster):
        port, path = self.port(), self.folder / f"{name}.json"
        servers = {name: {"url": target} if isinstance(target, str) else {"command": target[0], "args": target[1:], "same_user": True}
                   for name, target in self.servers.items()}
        grants = [("agent", self.token, list(servers)), *((name, token, [f"{name}-alone"]) for name, token in self.tokens.items())]
        servers |= {f"{name}-alone": {**servers[name], "prefix": ""} for name in AT_MCP}
        # On a busy disk the first quota may come late, which is not what is tested here.
        limit = {"counter": "calls", "window": "day", "max": 1_000_000, "on_unreachable": "allow"}
        path.write_text(json.dumps({
            "listeners": [{"address": f"127.0.0.1:{port}"}],
            "servers": servers,
            "endpoints": {"several": {"servers": ["everything-http", "memory", "typescript-modern"]}},
            "policies": {"some": {"inline": {"version": "1", "default": "allow", "hide": ["get-env"], "all_tools": {"limits": [limit]}}}},
            "grants": [{"id": grant, "token_sha256": "sha256:" + hashlib.sha256(token.encode()).hexdigest(),
                        "servers": dict.fromkeys(covered, "some")} for grant, token, covered in grants],
            "admin": {"socket": f"{name}.sock"},
            "cluster": {"data_dir": name, "name": name, **cluster},
        }))
        if "listen" in cluster and "join" not in cluster:
            run(self.tollgate, "cluster", "init", "-c", path)
        self.spawn(name, port, self.tollgate, "serve", "-c", path)
        return port

    def nginx(self, fronts):
        text = "daemon off; master_process off; pid nginx.pid; events {} http { access_log off;"
        text += "".join(f"{kind}_temp_path nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        for port, (backs, more) in fronts.items():
            text += f"""
                upstream to{port} {{ {"".join(f"server 127.0.0.1:{back};" for back in backs)} }}
                server {{ listen 127.0.0.1:{port}; location / {{
                    proxy_pass http://to{port}; proxy_http_version 1.1; proxy_buffering off; proxy_set_header Host $http_host; {more}
                }} }}"""
        (self.folder / "nginx.conf").write_text(text + "}")
        self.spawn("nginx", port, "nginx", "-e", "stderr", "-p", self.folder, "-c", "nginx.conf")
