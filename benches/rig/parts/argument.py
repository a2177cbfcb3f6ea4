"""What a long argument costs a protected `wrap`, against the same text as a result that is searched for secrets."""

import functools
import json
import os
import subprocess
import sys
from pathlib import Path

from .. import calls, loadtest
from ..process import Failed, Server
from ..rounds import Bench, Measure, Sample, Table, alternate, figure, median

CALLS = 20
TEXT_BYTES = 200_000
RATIO_MAX = 10
TEXTS = {
    "code": "const sum = rows.filter((row) => row.open).reduce((all, row) => all + row.price, 0);\n",
    "code that mentions `.git` and `.profile`": "if (user.profile && !path.endsWith('.gitignore')) { show(user.name, size); }\n",
}
SERVER = """
import json, sys
tools = [{"name": name, "inputSchema": {"type": "object"}} for name in ("read_file", "write_file")]
for request in map(json.loads, sys.stdin):
    is_read = request.get("params", {}).get("name") == "read_file"
    result = {"initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}}, "tools/list": {"tools": tools},
              "tools/call": {"content": [{"type": "text", "text": "Done. " + (open("text").read() if is_read else "")}]}}
    if "id" in request:
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], "result": result[request["method"]]}), flush=True)
"""


def measure(bench: Bench) -> list[Table]:
    measures: dict[str, Measure] = {f"{name}, {label}": functools.partial(_session, bench, binary, line * (TEXT_BYTES // len(line)))
                                    for name, binary in bench.tollgates.items() for label, line in TEXTS.items()}
    found = alternate(bench.options.rounds, {"times a result": measures})["times a result"]
    return [Table(
        f"A protected `wrap` passes {TEXT_BYTES // 1000} KB in each of {CALLS} calls. An argument should cost at most {RATIO_MAX} times a result.",
        ["Setup", "As a result, ms of processor time", "As an argument", "Ratio"],
        [[name, median(samples, "result_ms", 1), median(samples, "argument_ms", 1), figure(samples, "ratio", 1)]
         for name, samples in found.items()], found)]


def _session(bench: Bench, tollgate: Path, text: str) -> Sample:
    with bench.rig.slot("session") as rig, bench.unpinned():
        variables = {"HOME": str(rig.dir), "PATH": os.environ["PATH"]}
        (rig.dir / "text").write_text(text)
        file = rig.dir / ".claude.json"
        file.write_text(json.dumps({"mcpServers": {"files": {"command": sys.executable, "args": ["-c", SERVER]}}}))
        subprocess.run([tollgate, "protect", "--yes", file], cwd=rig.dir, env=variables, capture_output=True, check=True)
        words = json.loads(file.read_text())["mcpServers"]["files"]["args"]
        with (rig.dir / "log").open("wb") as errors:
            child = subprocess.Popen([tollgate, *words], cwd=rig.dir, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                     stderr=errors, start_new_session=True)
        server = Server("wrap", child, rig.dir / "log")
        rig.servers.append(server)

        def ask(message: str) -> bytes:
            server.popen.stdin.write(f"{message}\n".encode())
            server.popen.stdin.flush()
            return bytes(server.popen.stdout.readline())

        def used_ms() -> float:
            return float(sum(own.cpu_seconds for own in server.processes() if own.pid == child.pid) * 1e3)

        def cost_ms(count: int, tool: str, **arguments: str) -> float:
            request = json.dumps({"jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": {"name": tool, "arguments": arguments}})
            before = used_ms()
            for _ in range(count):
                if b"Done." not in (reply := ask(request)):
                    raise Failed(f"{tool} did not run: {reply[:300]!r}")
            return (used_ms() - before) / count

        ask(calls.initialize())
        # The first call prepares the masks and fetches the list of tools.
        cost_ms(1, "read_file")
        result_ms = cost_ms(CALLS, "read_file")
        argument_ms = cost_ms(CALLS, "write_file", path="sum.js", content=text)
        child.communicate(timeout=loadtest.GRACE_SECONDS)
    return {"ratio": argument_ms / result_ms, "result_ms": result_ms, "argument_ms": argument_ms}
