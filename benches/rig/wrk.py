"""Load by wrk: kept connections that send one call under changing ids, in a closed loop or at a rate."""

import json
import os
import signal
import subprocess

from . import calls
from .install import find
from .process import Failed

SCRIPT = """
local file = assert(io.open("@BODY@", "rb"))
local body, requests, last = file:read("*a"), {}, 0
file:close()
local agents = {
@HEADERS@
}
local turns = math.max(@IDS@, #agents)
function init()
  for at = 0, turns - 1 do
    requests[at] = wrk.format("POST", nil, agents[at % #agents + 1], (body:gsub('"id":@ID@', '"id":' .. (@ID@ + at % @IDS@), 1)))
  end
end
function request()
  last = (last + 1) % turns
  return requests[last]
end
function done(summary, latency, requests)
  local e = summary.errors
  io.write(string.format('\\n{"requests":%d,"bytes":%d,"errors":%d}\\n', summary.requests, summary.bytes,
    e.connect + e.read + e.write + e.status + e.timeout))
end
"""
# Each call takes the next free moment. wrk waits whole milliseconds, so the calls of one millisecond leave together.
PACE = """
local ffi = require("ffi")
ffi.cdef("int clock_gettime(int, long *)")
local time, due_ms = ffi.new("long[2]"), 0
function delay()
  ffi.C.clock_gettime(1, time)
  local now_ms = tonumber(time[0]) * 1e3 + tonumber(time[1]) / 1e6
  due_ms = math.max(due_ms, now_ms - 20) + 1000 / @RATE@
  return math.max(0, math.floor(due_ms - now_ms))
end
"""


def script(rig, name, body, headers=calls.HEADERS, rate=0, ids=calls.IDS, further=()):
    """Writes the Lua script of a call; returns its path. Without a rate, each reply is followed by the next call.

    `further` has the headers of more agents, which take turns with the first on every connection.
    """
    data = rig.dir / f"{name}.body"
    data.write_text(body, encoding="utf-8")
    headers = "\n".join("{" + ", ".join(f'["{key}"] = "{value}"' for key, value in agent.items()) + "}," for agent in (headers, *further))
    path = rig.dir / f"{name}.lua"
    pace = PACE.replace("@RATE@", str(rate)) if rate else ""
    text = SCRIPT.replace("@BODY@", str(data)).replace("@ID@", str(calls.ID)).replace("@IDS@", str(ids))
    path.write_text(text.replace("@HEADERS@", headers) + pace)
    return path


class Load:
    """wrk while it runs; leaving the block of a `with` ends it."""

    def __init__(self, url, lua, connections, seconds, on):
        command = [find("wrk"), "-t1", f"-c{connections}", f"-d{seconds}s", "--timeout", "10s", "-s", str(lua), url]
        self._popen = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                       stderr=subprocess.STDOUT, text=True, start_new_session=True,
                                       preexec_fn=lambda: os.sched_setaffinity(0, on))
        self._seconds = seconds

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self._popen.poll() is None:
            self._popen.kill()
            self._popen.wait()

    def stop(self):
        """Ends the run early, with a result."""
        self._popen.send_signal(signal.SIGINT)

    def result(self):
        """Waits; the figures of the whole run."""
        try:
            text, _ = self._popen.communicate(timeout=self._seconds + 30)
        except BaseException:
            self._popen.kill()
            self._popen.wait()
            raise
        for line in text.splitlines():
            if line.startswith('{"requests"'):
                return json.loads(line)
        raise Failed(f"wrk gave no result:\n{text[-1500:]}")
