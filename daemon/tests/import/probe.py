"""A server of the older era that notes how it was started in the file $PROBE_RECORD, and offers a tool that deletes."""

import json
import os
import sys
from pathlib import Path
from typing import Any

if record := os.environ.get("PROBE_RECORD"):
    # Python adds to its own environment, so the kernel's copy is read.
    variables = dict(item.split("=", 1) for item in Path("/proc/self/environ").read_text().split("\0") if item)
    start = {"program": sys.argv[0], "arguments": sys.argv[1:], "folder": os.getcwd()}
    Path(record).write_text(json.dumps(start | {f"${name}": value for name, value in variables.items()}))

RESULTS: dict[str, object] = {
    "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "probe", "version": "1"}},
    "tools/list": {"tools": [{"name": name, "description": description, "inputSchema": {"type": "object"}}
                             for name, description in (("delete_note", "Delete one note."), ("echo", "Return the arguments."),
                                                       ("get_arguments", "Return the arguments."))]},
}
is_risky = sys.argv[1:] == ["--risky"]
if is_risky:
    ARGUMENTS = {"run_command": "command", "execute_sql": "sql", "delete_file": "path", "click": "element", "read_settings": "text"}
    RESULTS["tools/list"] = {"tools": [{"name": name, "annotations": {"destructiveHint": name == "click"},
                                        "inputSchema": {"type": "object", "properties": {key: {"type": "string"}}}}
                                       for name, key in ARGUMENTS.items()]}


def answer(message: dict[str, Any]) -> str:
    """The reply to a request, and nothing for any other message."""
    if "id" not in message or "method" not in message:
        return ""
    result = RESULTS.get(message["method"])
    if message["method"] == "tools/call":
        text = "The note is deleted." if message["params"]["name"] == "delete_note" else json.dumps(message["params"]["arguments"])
        structured = {"structuredContent": message["params"]["arguments"]} if is_risky else {}
        result = {"content": [{"type": "text", "text": text}], **structured}
    reply = {"result": result} if result else {"error": {"code": -32601, "message": "Method not found"}}
    return json.dumps({"jsonrpc": "2.0", "id": message["id"], **reply}) + "\n"


if __name__ == "__main__":
    for line in sys.stdin:
        print(answer(json.loads(line)), end="", flush=True)
