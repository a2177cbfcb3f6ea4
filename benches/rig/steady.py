"""The steady state of a load: processor time and calls, counted only while every connection is open and warm."""

import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

from . import configs, wrk
from .install import find
from .kinds import Request
from .process import Failed, say
from .rounds import Sample

CONNECTIONS = 64
# A connection is warm when it has sent the bytes of so many calls, beside a TLS handshake.
WARM_CALLS, HANDSHAKE_BYTES = 3, 1_024
WARM_SECONDS_MIN, WARM_SECONDS_MAX = 0.15, 30
REPEATS_MAX = 3


class Invalid(Failed):
    """A run whose figures mean nothing."""


def window(cpu_seconds: Callable[[], float], calls: Callable[[], int], seconds: float) -> Sample:
    """What a load that is running costs in the next seconds."""
    count, cpu, began = calls(), cpu_seconds(), time.monotonic()
    time.sleep(seconds)
    count, cpu, took = calls() - count, cpu_seconds() - cpu, time.monotonic() - began
    if count < 1:
        raise Invalid("no call reached the server while the run was measured")
    return {"cpu_us": cpu / count * 1e6, "calls_second": count / took, "cores": cpu / took}


def measure(target: configs.Target, upstream: configs.Upstream, request: Request, script: Path, reply_bytes: int,
            seconds: float, on: set[int]) -> Sample:
    """One run under wrk. An invalid one is repeated, since a starved machine can make any proxy refuse."""
    repeats = 0
    while True:
        try:
            return _run(target, upstream, request, script, reply_bytes, seconds, on) | {"repeats": repeats}
        except Invalid as problem:
            if repeats == REPEATS_MAX:
                raise Failed(f"{target.name}, {request.url}: {problem}") from problem
            repeats += 1
            say(f"  repeated: {target.name}: {problem}")
            time.sleep(1)


def _run(target: configs.Target, upstream: configs.Upstream, request: Request, script: Path, reply_bytes: int,
         seconds: float, on: set[int]) -> Sample:
    port, before = urlsplit(request.url).port, upstream.requests()
    with wrk.Load(request.url, script, CONNECTIONS, int(seconds) + 2 * WARM_SECONDS_MAX, on) as load:
        warm = _wait_until_warm(port, HANDSHAKE_BYTES + WARM_CALLS * len(request.body))
        # The server's own count divides, so a call that never reached it cannot make a proxy look cheap.
        sample = window(target.cpu_seconds, upstream.requests, seconds)
        is_unchanged = _bytes_sent(port).keys() == warm
        load.stop()
        result = load.result()
    if not is_unchanged:
        raise Invalid("connections were closed or opened while the run was measured")
    check(result, upstream.requests() - before, reply_bytes)
    return sample


def check(result: dict[str, int], reached: int, reply_bytes: int) -> None:
    """Every reply that wrk counted must be the server's: a denial does not reach it, and an error is shorter."""
    answered = result["requests"]
    if result["errors"]:
        raise Invalid(f"wrk counted {result['errors']} errors in {answered} calls")
    # wrk does not count what is in flight when it stops, in this run and in the one before.
    if not answered <= reached <= answered + 2 * CONNECTIONS:
        raise Invalid(f"{answered} calls were answered, and {reached} reached the server")
    if result["bytes"] < answered * reply_bytes:
        raise Invalid(f"{answered} replies of {reply_bytes} bytes came as {result['bytes']} bytes")


def _wait_until_warm(port: int | None, warm_bytes: int) -> set[str]:
    until = time.monotonic() + WARM_SECONDS_MAX
    time.sleep(WARM_SECONDS_MIN)
    while True:
        warm = {address for address, sent in _bytes_sent(port).items() if sent >= warm_bytes}
        if len(warm) == CONNECTIONS:
            return warm
        if time.monotonic() > until:
            raise Invalid(f"{len(warm)} of {CONNECTIONS} connections are in use after {WARM_SECONDS_MAX} s")
        time.sleep(0.03)


def _bytes_sent(port: int | None) -> dict[str, int]:
    """The kernel's count for each connection to a port of loopback, by the client's address."""
    command = [find("ss"), "--tcp", "--info", "--numeric", "--oneline", "--no-header", "state", "established", "dst", f"127.0.0.1:{port}"]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    return {line.split()[2]: int(sent[1]) if (sent := re.search(r"bytes_acked:(\d+)", line)) else 0 for line in lines}
