"""Agents that rest at `/mcp`, and servers that count their sessions and announce changes.

Both are tasks of one event loop, so that thousands of streams need no threads.
"""

import asyncio
import json
import uuid
from asyncio import StreamReader, StreamWriter
from contextlib import closing, suppress

from . import calls, visits
from .process import Failed

CHANGED = b"notifications/tools/list_changed"
# An agent lists all servers, and calls these.
CALLED = visits.NAMES[:2]
LIST = '{"jsonrpc":"2.0","id":2,"method":"tools/list"}'


async def _read_head(reader: StreamReader) -> tuple[list[str], dict[str, str]]:
    """Returns the words of the first line, and the fields by their names in lower case."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
    fields = (line.partition(": ") for line in lines)
    return first.split(), {name.lower(): value for name, _, value in fields}


async def _read_body(reader: StreamReader, fields: dict[str, str]) -> bytes:
    body = await reader.readexactly(int(fields.get("content-length", 0)))
    while "transfer-encoding" in fields:
        length = int(await reader.readuntil(b"\r\n"), 16)
        body += (await reader.readexactly(length + 2))[:-2]
        if not length:
            break
    return body


class Server:
    """A server with sessions and these tools."""

    def __init__(self, tools: list[dict]) -> None:
        self.sessions = set[str]()
        self.streams = set[StreamWriter]()
        self.connections = 0
        self._results = {
            "initialize": json.dumps(calls.GREETING | {"capabilities": {"tools": {"listChanged": True}}}),
            "tools/list": json.dumps({"tools": tools}, separators=(",", ":")),
            "tools/call": json.dumps({"content": [{"type": "text", "text": calls.REAL_TEXT}]})}

    def announce_change(self) -> None:
        for stream in self.streams:
            stream.write(b'data: {"jsonrpc":"2.0","method":"%s"}\n\n' % CHANGED)

    async def serve(self, reader: StreamReader, writer: StreamWriter) -> None:
        self.connections += 1
        with closing(writer), suppress(EOFError, ConnectionError, asyncio.CancelledError):
            while True:
                (verb, *_), fields = await _read_head(reader)
                message = json.loads(await _read_body(reader, fields) or "{}")
                session = fields.get("mcp-session-id", "")
                if verb == "GET" and session in self.sessions:
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n: open\n\n")
                    self.streams.add(writer)
                else:
                    status, body = self._answer(verb, session, message)
                    writer.write(f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\n"
                                 f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
        self.streams.discard(writer)
        self.connections -= 1

    def _answer(self, verb: str, session: str, message: dict) -> tuple[str, str]:
        """Returns the status with any further lines of the head, and the body."""
        status = "200 OK"
        if message.get("method") == "initialize":
            self.sessions.add(session := uuid.uuid4().hex)
            status += f"\r\nMcp-Session-Id: {session}"
        elif session not in self.sessions:
            return "404 Not Found" if session else "400 Bad Request", ""
        elif verb == "DELETE":
            self.sessions.remove(session)
            return status, ""
        elif "id" not in message:
            return "202 Accepted", ""
        result = self._results.get(message["method"], "{}")
        return status, f'{{"jsonrpc":"2.0","id":{json.dumps(message["id"])},"result":{result}}}'


class Agent:
    """Has one connection at a time, which ends as the stream of its session."""

    def __init__(self, port: int, token: str) -> None:
        self.changes_heard = 0
        self._port = port
        self._fields = {"Host": "127.0.0.1", "Authorization": f"Bearer {token}",
                        "Content-Type": "application/json", "Accept": calls.HEADERS["Accept"]}

    async def arrive(self) -> None:
        self._reader, self._writer = await asyncio.open_connection("127.0.0.1", self._port)
        fields = await self._request("POST", calls.initialize())
        self._fields |= {"Mcp-Session-Id": fields["mcp-session-id"],
                         "MCP-Protocol-Version": calls.SESSION_VERSION}
        await self._request("POST", calls.INITIALIZED)
        await self._request("POST", LIST, *(f'"{name}_{calls.TOOL}"' for name in visits.NAMES))
        for number, name in enumerate(CALLED, 3):
            await self._request("POST", calls.real_call(number, f"{name}_{calls.TOOL}"), calls.REAL_TEXT)
        await self._request("GET")
        self._listening = asyncio.create_task(self._listen())

    async def leave(self) -> None:
        self._listening.cancel()
        self._writer.close()
        self._reader, self._writer = await asyncio.open_connection("127.0.0.1", self._port)
        with closing(self._writer):
            await self._request("DELETE")

    async def _listen(self) -> None:
        with suppress(ConnectionError):
            async for line in self._reader:
                self.changes_heard += CHANGED in line

    async def _request(self, verb: str, body: str = "", *expected: str) -> dict[str, str]:
        lines = "".join(f"{name}: {value}\r\n" for name, value in self._fields.items())
        self._writer.write(f"{verb} /mcp HTTP/1.1\r\n{lines}Content-Length: {len(body)}\r\n\r\n{body}".encode())
        try:
            (_, status, *_), fields = await _read_head(self._reader)
            is_stream = (verb, status) == ("GET", "200")
            reply = b"" if is_stream else await _read_body(self._reader, fields)
        except EOFError as error:
            raise Failed(f"the gateway closed the connection at {verb} {body[:80]}") from error
        if int(status) >= 300 or not all(part.encode() in reply for part in expected):
            raise Failed(f"{verb} {body[:80]} got {status} {reply[-300:]!r}")
        return fields
