"""What differs between the three clients: their files of servers, and the wire formats of their models."""

import json
from abc import ABC, abstractmethod
from dataclasses import dataclass
from pathlib import Path

from .mcp import Json
from .workplace import Workplace, write


@dataclass
class Call:
    server: str
    tool: str
    arguments: Json


class Client(ABC):
    name: str

    def __init__(self, place: Workplace) -> None:
        self.place = place
        self.command = list[str]()
        # These settings of an entry make the client give up a call after five seconds.
        self.short_timeout: Json = {"timeout": 5000}
        # These make it wait for the server before it asks its model.
        self.awaited: Json = {}

    @abstractmethod
    def configure(self, user: dict[str, Json], project: dict[str, Json]) -> list[Path]:
        """Writes both files of servers, whose tools the client itself lets pass, and returns them."""

    @abstractmethod
    def reply(self, call_id: str, call: Call | None) -> list[Json]:
        """The events with which a model makes a call, or ends its turn."""

    @abstractmethod
    def results(self, request: Json) -> list[object]:
        """The results of tools in a request to the model."""

    @abstractmethod
    def at_url(self, url: str, headers: Json) -> Json:
        """The entry of a server that speaks streamable HTTP."""

    @abstractmethod
    def tools(self, request: Json) -> list[str]:
        """The names of the tools in a request to the model, each with that of its server."""


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {toml(item)}" for key, item in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False)


class Codex(Client):
    name = "Codex"

    def __init__(self, place: Workplace) -> None:
        super().__init__(place)
        self.short_timeout = {"tool_timeout_sec": 5}
        self.awaited = {"required": True}

    def configure(self, user: dict[str, Json], project: dict[str, Json]) -> list[Path]:
        def tables(entries: dict[str, Json]) -> str:
            own = {"default_tools_approval_mode": "approve", "startup_timeout_sec": 120}
            return "".join(f"# This is {name}.\n[mcp_servers.{name}]\n" + "".join(f"{key} = {toml(value)}\n" for key, value in (entry | own).items())
                           for name, entry in entries.items())

        self.command = self.place.set_up_codex(tables(user))
        return [self.place.home / ".codex/config.toml", write(self.place.project / ".codex/config.toml", tables(project))]

    def reply(self, call_id: str, call: Call | None) -> list[Json]:
        item: Json = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": "Done."}]}
        if call:
            item = {"type": "function_call", "call_id": call_id, "namespace": f"mcp__{call.server}", "name": call.tool,
                    "arguments": json.dumps(call.arguments)}
        return [{"type": "response.output_item.done", "item": item}, {"type": "response.completed", "response": {"id": call_id}}]

    def results(self, request: Json) -> list[object]:
        return [item["output"] for item in request["input"] if item.get("type") == "function_call_output"]

    def at_url(self, url: str, headers: Json) -> Json:
        return {"url": url, "http_headers": headers}

    def tools(self, request: Json) -> list[str]:
        return [f"{space['name']}__{tool['name']}" for space in request["tools"] for tool in space.get("tools", [])]


class ClaudeCode(Client):
    name = "Claude Code"

    def configure(self, user: dict[str, Json], project: dict[str, Json]) -> list[Path]:
        self.command = self.place.set_up_claude_code(permissions={"allow": [f"mcp__{name}" for name in user | project]})
        # Otherwise a model must search for a server's tool before it calls it.
        self.place.stage.variables["ENABLE_TOOL_SEARCH"] = "false"
        return [write(self.place.home / ".claude.json", {"mcpServers": user}), write(self.place.project / ".mcp.json", {"mcpServers": project})]

    def reply(self, call_id: str, call: Call | None) -> list[Json]:
        block: Json = {"type": "text", "text": ""}
        delta = {"type": "text_delta", "text": "Done."}
        if call:
            block = {"type": "tool_use", "id": call_id, "name": f"mcp__{call.server}__{call.tool}", "input": {}}
            delta = {"type": "input_json_delta", "partial_json": json.dumps(call.arguments)}
        usage = {"input_tokens": 1, "output_tokens": 1}
        message = {"id": f"msg_{call_id}", "type": "message", "role": "assistant", "model": "local", "content": [], "usage": usage}
        return [{"type": "message_start", "message": message},
                {"type": "content_block_start", "index": 0, "content_block": block},
                {"type": "content_block_delta", "index": 0, "delta": delta},
                {"type": "content_block_stop", "index": 0},
                {"type": "message_delta", "delta": {"stop_reason": "tool_use" if call else "end_turn"}, "usage": usage},
                {"type": "message_stop"}]

    def results(self, request: Json) -> list[object]:
        return [block["content"] for message in request["messages"] if isinstance(message["content"], list)
                for block in message["content"] if block["type"] == "tool_result"]

    def at_url(self, url: str, headers: Json) -> Json:
        return {"type": "http", "url": url, "headers": headers}

    def tools(self, request: Json) -> list[str]:
        return [tool["name"] for tool in request["tools"]]


class Gemini(Client):
    name = "Gemini CLI"

    def configure(self, user: dict[str, Json], project: dict[str, Json]) -> list[Path]:
        def trusted(entries: dict[str, Json]) -> Json:
            return {name: entry | {"trust": True} for name, entry in entries.items()}

        self.command = self.place.set_up_gemini(mcpServers=trusted(user))
        return [self.place.home / ".gemini/settings.json", write(self.place.project / ".gemini/settings.json", {"mcpServers": trusted(project)})]

    def reply(self, call_id: str, call: Call | None) -> list[Json]:
        part = {"functionCall": {"id": call_id, "name": f"mcp_{call.server}_{call.tool}", "args": call.arguments}} if call else {"text": "Done."}
        return [{"candidates": [{"content": {"role": "model", "parts": [part]}, "finishReason": "STOP"}]}]

    def results(self, request: Json) -> list[object]:
        return [part["functionResponse"]["response"] for turn in request["contents"] for part in turn["parts"] if "functionResponse" in part]

    def at_url(self, url: str, headers: Json) -> Json:
        return {"httpUrl": url, "headers": headers}

    def tools(self, request: Json) -> list[str]:
        return [tool["name"] for group in request["tools"] for tool in group.get("functionDeclarations", [])]
