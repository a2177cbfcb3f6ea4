"""What a check works with: gateways of its own, a plain MCP client, and a server whose results the check chooses.

A `Stage` owns the folder and the processes of one check. The check notes each wrong result with `expect` and goes on, so one
run shows all of them.
"""

import contextlib
import hashlib
import http.client
import json
import os
import secrets
import select
import subprocess
import threading
from collections.abc import Callable, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import world

Json = dict[str, Any]
REPLY_SECONDS_MAX = 60
VERSION = "2025-11-25"


class Failed(Exception):
    """Says why a check cannot go on."""


def text_of(result: Json) -> str:
    """The server's text, without the gateway's note about placeholders."""
    texts = (block.get("text", "") for block in result["content"])
    return "\n".join(text for text in texts if not text.startswith("[Tollgate masked "))


def structured(value: Json) -> Json:
    """A tool's result that has the value twice, as servers send it: as an object, and as JSON in a text."""
    return {"content": [{"type": "text", "text": json.dumps(value)}], "structuredContent": value}


def allowing(**rules: object) -> Json:
    return {"version": "1", "default": "allow", **rules}


class Client:
    """One session. A subclass says how its messages travel."""

    last_id = 0

    def exchange(self, message: Json) -> Json:
        raise NotImplementedError

    def initialize(self) -> None:
        self.request("initialize", protocolVersion=VERSION, capabilities={}, clientInfo={"name": "rules", "version": "1"})
        self.exchange({"jsonrpc": "2.0", "method": "notifications/initialized"})

    def request(self, method: str, **params: object) -> Json:
        self.last_id += 1
        reply = self.exchange({"jsonrpc": "2.0", "id": self.last_id, "method": method, "params": params})
        if "result" not in reply:
            raise Failed(f"{method} was answered with {reply}")
        result: Json = reply["result"]
        return result

    def call(self, tool: str, **arguments: object) -> Json:
        return self.request("tools/call", name=tool, arguments=arguments)


class HttpClient(Client):
    """Sends each message to the next of the ports."""

    def __init__(self, ports: Sequence[int], path: str, token: str) -> None:
        self.connections = [http.client.HTTPConnection("127.0.0.1", port, timeout=REPLY_SECONDS_MAX) for port in ports]
        self.path = path
        self.headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json",
                        "Accept": "application/json, text/event-stream", "MCP-Protocol-Version": VERSION}

    def exchange(self, message: Json) -> Json:
        self.connections.append(self.connections.pop(0))
        self.connections[0].request("POST", self.path, json.dumps(message).encode(), self.headers)
        response = self.connections[0].getresponse()
        body = response.read().decode()
        if response.status >= 300:
            raise Failed(f"{message['method']} was answered with {response.status}: {body[:300]}")
        if session := response.getheader("Mcp-Session-Id"):
            self.headers["Mcp-Session-Id"] = session
        is_stream = "event-stream" in response.getheader("Content-Type", "")
        texts = [line[5:] for line in body.split("\n") if line.startswith("data:")] if is_stream else [body]
        replies = [json.loads(text) for text in texts if text.strip()]
        return next((reply for reply in replies if "method" not in reply), {})

    def close(self) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            self.connections[0].request("DELETE", self.path, headers=self.headers)
            self.connections[0].getresponse().read()
        for connection in self.connections:
            connection.close()


class StdioClient(Client):
    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process
        self.unread = b""

    def exchange(self, message: Json) -> Json:
        assert self.process.stdin
        self.process.stdin.write(json.dumps(message).encode() + b"\n")
        self.process.stdin.flush()
        while "id" in message:
            reply: Json = json.loads(self.line())
            if "method" not in reply:
                return reply
        return {}

    def line(self) -> bytes:
        assert self.process.stdout
        while b"\n" not in self.unread:
            is_ready = select.select([self.process.stdout], [], [], REPLY_SECONDS_MAX)[0]
            if not (piece := is_ready and os.read(self.process.stdout.fileno(), 1 << 16)):
                raise Failed("the command has ended, or does not answer")
            self.unread += piece
        line, _, self.unread = self.unread.partition(b"\n")
        return line

    def close(self) -> None:
        try:
            self.process.communicate(timeout=10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Stage(world.World):
    def __init__(self, tollgate: Path, folder: Path) -> None:
        super().__init__()
        self.tollgate = tollgate
        self.folder = folder
        self.ports = set[int]()
        self.problems = list[str]()
        self.grants = list[Json]()
        self.tokens = dict[str, str]()
        home = folder / "home"
        home.mkdir(parents=True)
        folders = ("HOME", "TMPDIR", "CACHE_DIRECTORY", *(f"XDG_{kind}_HOME" for kind in ("STATE", "CONFIG", "CACHE", "DATA")))
        self.variables = {"PATH": os.environ["PATH"], "XDG_RUNTIME_DIR": str(home)} | dict.fromkeys(folders, str(home))

    def expect(self, holds: object, problem: str) -> None:
        if not holds:
            self.problems.append(problem)

    def report(self, figures: str) -> None:
        print(f"    {figures}", flush=True)

    def grant(self, name: str, servers: dict[str, str]) -> None:
        """Adds a grant to the gateways that start after this."""
        self.tokens[name] = "tg_" + secrets.token_urlsafe(32)
        digest = hashlib.sha256(self.tokens[name].encode()).hexdigest()
        self.grants.append({"id": name, "token_sha256": f"sha256:{digest}", "servers": servers})

    def serve(self, config: Json, name: str = "gateway", cluster: Json | None = None, port: int = 0, **variables: str) -> int:
        """Starts a gateway, and returns its port."""
        port = port or self.port()
        path = self.folder / f"{name}.json"
        own = {"listeners": [{"address": f"127.0.0.1:{port}"}], "admin": {"socket": f"{name}.sock"}, "grants": self.grants,
               "cluster": {"data_dir": name, "name": name, **(cluster or {})}}
        path.write_text(json.dumps(config | own, indent=1))
        if cluster and "join" not in cluster:
            self.output(self.tollgate, "cluster", "init", "-c", path)
        self.spawn(name, port, self.tollgate, "serve", "-c", path, **self.variables, **variables)
        return port

    def serve_three(self, config: Json) -> list[int]:
        first = f"127.0.0.1:{self.port()}"
        ports = [self.serve(config, "a", {"listen": first})]
        for name in "bc":
            token = self.folder / f"{name}.token"
            self.output(self.tollgate, "cluster", "token", "--role", "voter", "--out", token, "-c", self.folder / "a.json")
            join = {"peers": [first], "token": {"file": str(token)}}
            ports.append(self.serve(config, name, {"listen": f"127.0.0.1:{self.port()}", "join": join}))
        return ports

    def client(self, port: int, grant: str, path: str) -> Client:
        client = HttpClient([port], path, self.tokens[grant])
        self.callback(client.close)
        client.initialize()
        return client

    def wrap_command(self, policy: Json, *arguments: str) -> list[str]:
        path = self.folder / f"policy-{secrets.token_hex(4)}.json"
        path.write_text(json.dumps(policy))
        return [str(self.tollgate), "wrap", "--policy", str(path), *arguments]

    def wrap(self, policy: Json, *arguments: str, **variables: str) -> Client:
        log = self.enter_context((self.folder / "wrap.log").open("a"))
        client = StdioClient(subprocess.Popen(self.wrap_command(policy, *arguments), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                              stderr=log, cwd=self.folder, env=self.variables | variables))
        self.callback(client.close)
        client.initialize()
        return client

    def output(self, *command: object, stdin: str = "", **variables: str) -> str:
        """What a command prints, which must succeed."""
        words = [str(word) for word in command]
        done = subprocess.run(words, cwd=self.folder, env=self.variables | variables, input=stdin, capture_output=True, text=True,
                              timeout=600, check=False)
        if done.returncode:
            raise Failed(f"`{' '.join(words[:3])}` exited with {done.returncode}: {done.stderr[-1000:]}")
        return done.stdout

    def upstream(self, tools: list[Json], answer: Callable[[Json], Json]) -> str:
        """Starts a server that answers a call with what `answer` makes of its `params`, and returns its URL."""
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_POST(self) -> None:
                message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                if "id" not in message:
                    self.send(202)
                    return
                match message["method"]:
                    case "initialize":
                        about = {"name": "rules", "version": "1"}
                        reply: Json = {"result": {"protocolVersion": VERSION, "capabilities": {"tools": {}}, "serverInfo": about}}
                    case "tools/list":
                        reply = {"result": {"tools": tools}}
                    case "tools/call":
                        reply = {"result": answer(message["params"])}
                    case _:
                        reply = {"error": {"code": -32601, "message": "Method not found"}}
                self.send(200, json.dumps({"jsonrpc": "2.0", "id": message["id"], **reply}).encode())

            def do_GET(self) -> None:
                self.send(405)

            do_DELETE = do_GET

            def send(self, status: int, body: bytes = b"") -> None:
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: object) -> None:
                pass

        server = self.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}/mcp"


def tool(name: str, **more: object) -> Json:
    return {"name": name, "inputSchema": {"type": "object"}, **more}


def command_server(command: list[str], **more: object) -> Json:
    return {"command": command[0], "args": command[1:], "same_user": True, **more}
