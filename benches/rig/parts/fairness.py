"""The latency of a quiet grant while another one sends all it can."""

import functools
import http.client
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass

from .. import calls, configs, wrk
from ..process import Failed
from ..rounds import (
    Bench,
    Measure,
    Sample,
    Table,
    alternate,
    column,
    figure,
    median,
    ratio,
)

SECONDS, PAUSE_SECONDS = 2, 0.002
ROUTES = {calls.SERVER: "/mcp", "page": "/page", "export": "/export"}
POLICIES = {calls.SERVER: calls.POLICY, "other": calls.POLICY, "page": calls.MASKS, "export": calls.MASKS}


@dataclass(frozen=True)
class Neighbours:
    """Grants that each call again as soon as a connection has its reply."""

    connections: int
    grants: int = 1
    size: int = calls.SMALL_BYTES
    route: str = calls.SERVER


HONEST = "four grants, small calls on 16 connections each"
LOADS = {
    HONEST: Neighbours(16, grants=4),
    "one grant, small calls on 900 connections": Neighbours(900),
    "one grant, calls of 4 MB on 8": Neighbours(8, size=4_000_000),
    "one grant, masked replies of 256 KiB on 64": Neighbours(64, route="page"),
    "one grant, masked replies of 4 MB on 8": Neighbours(8, route="export"),
    # The loads above also queue at the quiet grant's server. These two show the gateway's part of the wait.
    "one grant, small calls on 900 to another server": Neighbours(900, route="other"),
    "one grant, calls of 4 MB on 8 to another server": Neighbours(8, size=4_000_000, route="other"),
}
TOKENS = [token for _, token in calls.tokens(5)]


def fairness(bench: Bench) -> list[Table]:
    upstream = configs.Upstream(bench.rig, bench.load_cores)
    other = configs.Upstream(bench.rig, bench.load_cores, name="other")
    routes = ROUTES | {"other": {"url": f"http://127.0.0.1:{other.port}/mcp"}}
    gateways = bench.start_tollgates(upstream.port, routes=routes, policies=POLICIES, grants=len(TOKENS))
    rows: dict[str, dict[str, Measure]] = {
        gateway.name: {name: functools.partial(_beside, bench, gateway, load) for name, load in LOADS.items()} for gateway in gateways
    }
    found = alternate(bench.options.rounds, rows)
    return [Table(
        "A quiet grant makes one small call at a time, on a gateway with one thread.",
        ["Gateway", "Beside", "Their calls a second", "Core used, %", "p99 ms", "÷ the first", "Failed"],
        [[gateway, name, median(samples, "rate"), median(samples, "busy"), figure(samples, "p99_ms", 1),
          ratio(samples, loads[HONEST], "p99_ms"), f"{sum(column(samples, 'failed')):.0f}"]
         for gateway, loads in found.items() for name, samples in loads.items()], found)]


def _beside(bench: Bench, gateway: configs.Target, load: Neighbours) -> Sample:
    with ExitStack() as stack:
        running = []
        for number, token in enumerate(TOKENS[1 : 1 + load.grants]):
            headers = calls.HEADERS | {"Authorization": f"Bearer {token}"}
            script = wrk.script(bench.rig, f"load-{number}", calls.call(load.size), headers, ids=1)
            running.append(stack.enter_context(wrk.Load(gateway.url(load.route), script, load.connections, SECONDS + 1, bench.load_cores)))
        # Until the connections are open.
        time.sleep(0.8)
        began, used = time.monotonic(), gateway.cpu_seconds()
        took, failed = _quiet_calls(gateway)
        busy = (gateway.cpu_seconds() - used) / (time.monotonic() - began)
        results = [one.result() for one in running]
    if any(result["errors"] or not result["requests"] for result in results):
        raise Failed(f"{gateway.name} did not serve {load}: {results}")
    return {"p99_ms": took[len(took) * 99 // 100] * 1e3, "failed": failed, "busy": busy * 100,
            "rate": sum(result["requests"] for result in results) / (SECONDS + 1)}


def _quiet_calls(gateway: configs.Target) -> tuple[list[float], int]:
    """The seconds of each call, sorted, and how many did not get the server's reply."""
    took, failed, until = [], 0, time.monotonic() + SECONDS
    body, expected = calls.call(calls.SMALL_BYTES).encode(), calls.reply_of(calls.SMALL_BYTES).encode()
    with closing(http.client.HTTPConnection("127.0.0.1", gateway.plain, timeout=30)) as connection:
        while (began := time.monotonic()) < until:
            connection.request("POST", f"/mcp/{calls.SERVER}", body, calls.HEADERS)
            failed += connection.getresponse().read() != expected
            took.append(time.monotonic() - began)
            time.sleep(PAUSE_SECONDS)
    return sorted(took), failed
