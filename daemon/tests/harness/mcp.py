"""Plain MCP clients, and the messages that checks read and write."""

import contextlib
import http.client
import json
import os
import select
import ssl
import subprocess
import urllib.request
from collections.abc import Sequence
from typing import Any

from .system import PATIENCE_SECONDS, Failed

Json = dict[str, Any]
REPLY_SECONDS_MAX = 60
VERSION = "2025-11-25"
MODERN = "2026-07-28"


def tool(name: str, **more: object) -> Json:
    return {"name": name, "inputSchema": {"type": "object"}, **more}


def text_of(result: Json) -> str:
    """The server's text, without the gateway's note about placeholders."""
    texts = (block.get("text", "") for block in result["content"])
    return "\n".join(text for text in texts if not text.startswith("[Tollgate masked "))


def structured(value: Json) -> Json:
    """A tool's result that has the value twice, as servers send it: as an object, and as JSON in a text."""
    return {"content": [{"type": "text", "text": json.dumps(value)}], "structuredContent": value}


def headers_for(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}", "Content-Type": "application/json",
            "Accept": "application/json, text/event-stream", "MCP-Protocol-Version": VERSION}


def sessionless(message: Json) -> dict[str, str]:
    """Turns the message into one of 2026-07-28, and returns the headers that it needs."""
    params = message["params"]
    params["_meta"] = {"io.modelcontextprotocol/protocolVersion": MODERN,
                       "io.modelcontextprotocol/clientCapabilities": {}}
    name = {"Mcp-Name": params["name"]} if "name" in params else {}
    return {"MCP-Protocol-Version": MODERN, "Mcp-Method": message["method"], **name}


def ask(url: str, token: str, method: str, headers: dict[str, str] | None = None,
        tls: ssl.SSLContext | None = None, **params: object) -> str:
    """Sends a request without a session or a proxy. Returns the body, or raises `HTTPError`."""
    message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    headers = headers_for(token) | sessionless(message) | (headers or {})
    request = urllib.request.Request(url, json.dumps(message).encode(), headers)
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls)
    with urllib.request.build_opener(*handlers).open(request, timeout=REPLY_SECONDS_MAX) as reply:
        return reply.read().decode()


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
        self.headers = headers_for(token)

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
            is_ready = select.select([self.process.stdout], [], [], PATIENCE_SECONDS)[0]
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
