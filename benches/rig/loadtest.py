"""Load, exactness and an MCP server by `tollgate-loadtest`."""

import contextlib
import http.client
import json
import math
import os
import signal
import subprocess
from collections.abc import Callable

from . import calls
from .process import Failed

CONNECTIONS_MAX = 64
# What a started program may take beyond its configured time.
GRACE_SECONDS = 60
# What a load may take that ends with a count.
COUNTED_SECONDS_MAX = 600
# A reply that comes later than this counts as a failure.
TIMEOUT = "10s"

# Grants whose limits are tested; each has its own counter.
CALLERS = 2


def command(program):
    """The same server as a command, on standard input and output."""
    return [str(program), "upstream", "--stdio", "--no-record"]


class Upstream:
    """The recording server: a real one, that knows what it executed. `record` keeps every call, for the exactness test."""

    def __init__(self, rig, on, program, record=False, name="upstream", options=()):
        self.port = rig.port()
        words = [program, "upstream", "--listen", f"127.0.0.1:{self.port}", *options]
        self.server = rig.start(name, words + ([] if record else ["--no-record"]), on, (self.port,))
        self.url, self.record = f"http://127.0.0.1:{self.port}/mcp", f"http://127.0.0.1:{self.port}/record"

    def executed(self):
        """How many calls it has executed so far."""
        return self._recorded("executed")

    def sessions_begun(self):
        """How many sessions it was asked for. This needs `record`."""
        return sum('"initialize"' in request["body"] for request in self._recorded("requests"))

    def _recorded(self, key):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
        try:
            connection.request("GET", "/record")
            return json.load(connection.getresponse())[key]
        except (OSError, http.client.HTTPException, ValueError, KeyError) as error:
            raise Failed(f"the upstream does not tell what it executed: {error}") from error
        finally:
            connection.close()


def quantile(buckets, share):
    """The value at or below which this share of `[[value, count], …]` lies; 0 without any."""
    rank, seen = max(1, math.ceil(sum(count for _, count in buckets) * share)), 0
    for value, count in buckets:
        seen += count
        if seen >= rank:
            return value
    return 0


def cost(cpu_seconds: Callable[[], float], load: Callable[[int], dict], count: int) -> tuple[float, dict]:
    """The processor seconds for one visit, and the round that measured them. `load` makes so many of them.

    A load of one is subtracted from a longer one, which removes the load tester's first checks and its new connections.
    """
    began = cpu_seconds()
    load(1)
    between = cpu_seconds()
    found = load(1 + count)
    return (cpu_seconds() - between - (between - began)) / count, found


def check_all_good(found: dict, count: int) -> None:
    """A round must have so many good calls or visits, because failures are cheap."""
    good = sum(ended["count"] for ended in found["classes"] if ended["class"] == "ok")
    if good != count:
        raise Failed(f"only {good} of {count} ended well: {found.get('samples', [])}")


class Client:
    """`tollgate-loadtest` on the cores of the load."""

    def __init__(self, rig, on, program):
        self.folder, self.on, self.program = rig.dir / "client", on, program
        self.folder.mkdir()

    def run(self, urls, rate, seconds, warm_up):
        """An open loop at a fixed rate; every reply is compared with the expected text.

        What is sent while it warms up (connections and sessions are opened then) is in no percentile.
        """
        return self._do("run", urls, 1, warm_up + seconds, [
            "--call", f"{calls.TOOL} {json.dumps(calls.ARGUMENTS)}", "--rate", rate, "--duration", f"{seconds * 1000:.0f}ms",
            "--warm-up", f"{warm_up}s", "--connections", CONNECTIONS_MAX, "--threads", 1, "--check", "on"], (0, 1))

    def counted(self, urls: list[str], tools: list[str], count: int, options: list[str], callers: int, first: int = 0,
                version: str = calls.VERSION) -> dict:
        """The round of exactly so many calls or visits, which must all be good. The callers take turns, from the `first` on."""
        options = ["--count", str(count), *options]
        found = self.measured(urls, tools, options, callers, COUNTED_SECONDS_MAX, first, version)
        check_all_good(found, count)
        return found

    def measured(self, urls: list[str], tools: list[str], options: list[str], callers: int,
                 seconds: float, first: int = 0, version: str = calls.VERSION) -> dict:
        """The round of a load of at most so many seconds. It has no warm-up, so all calls count."""
        mix = [word for tool in tools for word in ("--call", f"{tool} {json.dumps(calls.ARGUMENTS)}")]
        options = [*mix, "--warm-up", "0s", "--threads", "1", *options]
        [found] = self._do("run", urls, callers, seconds, options, (0, 1), first, version)["rounds"]
        return found

    def limits(self, urls, windows, record, trails):
        """The exactness test; its document, whatever the verdict."""
        options = ["--tool", calls.TOOL, "--args", json.dumps(calls.ARGUMENTS), "--max", calls.EXACT_MAX,
                   "--window", calls.EXACT_WINDOW, "--windows", windows, "--record", record]
        for path in trails:
            options += ["--audit", path]
        return self._do("limits", urls, CALLERS, (windows + 2) * calls.EXACT_SECONDS, options, (0, 1, 3, 4))

    def _do(self, what, urls, callers, seconds, options, statuses, first=0, version=calls.VERSION):
        out, grants = self.folder / f"{what}.json", self.folder / "grants"
        out.unlink(missing_ok=True)
        # Tokens stand in a file: every process of the machine can read a command line.
        lines = [f"{name} {token}\n" for name, token in calls.tokens(callers)]
        grants.write_text("".join(lines[first % callers:] + lines[:first % callers]))
        words = [self.program, what, *urls, "--protocol", version, "--timeout", TIMEOUT, "--out", out, "--grants", grants, *options]
        status, text = ended([str(word) for word in words], self.on, seconds + GRACE_SECONDS)
        if status not in statuses or not out.is_file():
            raise Failed(f"tollgate-loadtest {what} ended with {status}:\n{_last(text)}")
        try:
            return json.loads(out.read_text())
        except ValueError as error:
            raise Failed(f"tollgate-loadtest {what} wrote no JSON: {error}") from error


def _last(text, lines=8):
    return "\n".join(text.strip().splitlines()[-lines:])


def ended(command, on, seconds_max):
    """Runs a command on these cores; its status and its output. It does not outlive this function."""
    popen = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                             errors="replace", start_new_session=True, preexec_fn=lambda: os.sched_setaffinity(0, on))
    try:
        text, _ = popen.communicate(timeout=seconds_max)
    except BaseException as why:
        # It may have ended by itself meanwhile.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(popen.pid, signal.SIGKILL)
        text, _ = popen.communicate()
        if isinstance(why, subprocess.TimeoutExpired):
            raise Failed(f"{' '.join(command[:2])} did not end within {seconds_max} s:\n{_last(text)}") from why
        raise
    return popen.returncode, text
