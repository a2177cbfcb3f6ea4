"""A server of the older era that notes how it was started in the file $PROBE_RECORD, and offers a tool that deletes."""

import json
import os
import sys
from pathlib import Path

if record := os.environ.get("PROBE_RECORD"):
    # Python adds to its own environment, so the kernel's copy is read.
    variables = dict(item.split("=", 1) for item in Path("/proc/self/environ").read_text().split("\0") if item)
    start = {"program": sys.argv[0], "arguments": sys.argv[1:], "folder": os.getcwd()}
    Path(record).write_text(json.dumps(start | {f"${name}": value for name, value in variables.items()}))

RESULTS: dict[str, object] = {
    "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "probe", "version": "1"}},
    "tools/list": {"tools": [{"name": name, "description": description, "inputSchema": {"type": "object"}}
                             for name, description in (("delete_note", "Delete one note."), ("echo", "Return the arguments."))]},
}
for line in sys.stdin:
    message = json.loads(line)
    if "id" in message and "method" in message:
        result = RESULTS.get(message["method"])
        if message["method"] == "tools/call":
            text = "The note is deleted." if message["params"]["name"] == "delete_note" else json.dumps(message["params"]["arguments"])
            result = {"content": [{"type": "text", "text": text}]}
        reply = {"result": result} if result else {"error": {"code": -32601, "message": "Method not found"}}
        print(json.dumps({"jsonrpc": "2.0", "id": message["id"], **reply}), flush=True)
