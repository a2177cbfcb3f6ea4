"""The scenarios of `run`. Each waits for events, and none judges how long they take."""

import http.client
import json
import os
import re
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path

from harness import (
    Failed,
    HttpClient,
    Json,
    Stage,
    allowing,
    free_port,
    happens,
    peers,
    text_of,
)

HERE = Path(__file__).resolve().parent
AGENTS = int(os.environ.get("TOLLGATE_CALLS_AGENTS", "64"))
RESULT_BYTES = int(os.environ.get("TOLLGATE_CALLS_MIB", "10")) << 20
EVENT_SECONDS_MAX = 60
# The last of many replies waits for all the others.
REPLY_SECONDS_MAX = 600
FORMS = ("json", "events")
POLICIES = {"open": {"inline": allowing()},
            "masking": {"inline": allowing(all_tools={"mask": [{"find": ["secrets"]}]})}}
LINE = "A line of a long report, with nothing in it that is to be hidden\n"
# Every result ends with this made-up key, which shows whether a mask has searched all of it.
KEY = "AKIA" + "Q7ZL2MXW4TRB6NJD"
DELIVERED = "decision=allow end=complete result=ok"
UNREAD = "decision=error end=cut result=ok code=unread side=downstream"


def threads(stage: Stage) -> ThreadPoolExecutor:
    """An interrupted check does not wait for these threads, which end with their gateway."""
    pool = ThreadPoolExecutor(max(AGENTS, 8))
    stage.callback(pool.shutdown, wait=False)
    return pool


def large_servers(stage: Stage) -> Json:
    port = free_port()
    stage.spawn("typescript", port, peers.node(), HERE / "server.mjs", peers.MODULES, port)
    return {form: {"url": f"http://127.0.0.1:{port}/{form}"} for form in FORMS}


def agent(stage: Stage, port: int, grant: str, server: str,
          reader: type[http.client.HTTPResponse] = http.client.HTTPResponse) -> HttpClient:
    """A client with a connection of its own, which reads the replies to its calls with `reader`."""
    client = HttpClient([port], f"/mcp/{server}", stage.tokens[grant])
    connection = client.connections[0]
    connection.timeout = REPLY_SECONDS_MAX
    client.initialize()
    connection.response_class = reader
    return client


def fetch(client: HttpClient, size_bytes: int, together: int = 1) -> str:
    """Calls for a result, and says how it has arrived: "whole", "masked", or what is wrong."""
    times = size_bytes // len(LINE)
    try:
        text = text_of(client.call("repeat", line=LINE, times=times, ending=KEY, together=together))
    except (Failed, OSError, ValueError, http.client.HTTPException) as problem:
        return f"lost: {problem!r:.200}"
    ending = text.removeprefix(LINE * times)
    if ending == text:
        return f"damaged: {text[:200]!r}"
    if re.fullmatch(r"\[masked [^]]*\]", ending):
        return "masked"
    return "whole" if ending == KEY else f"damaged at its end: {ending[:200]!r}"


def trail(stage: Stage, gateway: str, count: int) -> Counter[str]:
    """Waits for the records of `count` calls, and counts how they have ended and who is blamed."""
    def lines() -> list[str]:
        return stage.output(stage.tollgate, "audit", "--tool", "repeat", "--limit", "100000", "--json",
                            "-c", f"{gateway}.json").splitlines()

    happens(lambda: len(lines()) >= count)
    fields = ("decision", "end", "result", "code", "side")
    return Counter(" ".join(f"{field}={record[field]}" for field in fields if field in record)
                   for record in map(json.loads, lines()))


def parallel_results_arrive(stage: Stage) -> None:
    servers = large_servers(stage)
    for policy in POLICIES:
        stage.grant(policy, dict.fromkeys(FORMS, policy))
    for form, policy in product(FORMS, POLICIES):
        name = f"{form}-{policy}"
        port = stage.serve({"servers": servers, "policies": POLICIES}, name)
        clients = [agent(stage, port, policy, form) for _ in range(AGENTS)]
        results = Counter(threads(stage).map(lambda client: fetch(client, RESULT_BYTES, AGENTS), clients))
        stage.report(f"{name}: {AGENTS} results of {RESULT_BYTES >> 20} MiB: {dict(results)}")
        wanted = "masked" if policy == "masking" else "whole"
        stage.expect(results == {wanted: AGENTS}, f"{name}: not every result is {wanted}")
        records = trail(stage, name, AGENTS)
        stage.expect(records == {DELIVERED: AGENTS}, f"{name}: the trail has {dict(records)}")


class SteadyReader(http.client.HTTPResponse):
    """Reads 100 KB a second."""

    def read(self, amt: int | None = None) -> bytes:
        body = bytearray()
        while piece := super().read(10_000):
            body += piece
            time.sleep(0.1)
        return bytes(body)


def only_an_unread_reply_is_lost(stage: Stage) -> None:
    servers = large_servers(stage)
    stage.grant("agents", dict.fromkeys(FORMS, "open"))
    config = {"servers": servers, "policies": POLICIES, "bounds": {"buffers_grant": "4MiB", "reply_bytes": "2MiB"}}
    ports = [stage.serve(config, form) for form in FORMS]
    # The readers mostly sleep, so both forms run side by side.
    list(threads(stage).map(lambda form, port: read_under_pressure(stage, form, port), FORMS, ports))


def read_under_pressure(stage: Stage, form: str, port: int) -> None:
    readers = 4
    size_bytes = 1_200_000
    has_begun = threading.Event()
    may_read = threading.Event()

    class StalledReader(http.client.HTTPResponse):
        def read(self, amt: int | None = None) -> bytes:
            self.peek(1)
            has_begun.set()
            may_read.wait(REPLY_SECONDS_MAX)
            return super().read(amt)

    stalled = agent(stage, port, "agents", form, StalledReader)
    steady = [agent(stage, port, "agents", form, SteadyReader) for _ in range(readers)]
    stage.callback(may_read.set)
    unread = threads(stage).submit(fetch, stalled, size_bytes)
    stage.expect(has_begun.wait(EVENT_SECONDS_MAX), f"{form}: the first reply did not begin")
    results = Counter(threads(stage).map(lambda client: fetch(client, size_bytes, readers), steady))
    records = trail(stage, form, readers + 1)
    may_read.set()
    stage.report(f"{form}: steady readers: {dict(results)}; the stalled one: {unread.result()}")
    stage.expect(results == {"whole": readers}, f"{form}: a steady reader has lost its result")
    stage.expect(unread.result().startswith("lost"), f"{form}: the unread reply was kept")
    stage.expect(records == {DELIVERED: readers, UNREAD: 1}, f"{form}: the trail has {dict(records)}")
    status = stage.output(stage.tollgate, "status", "-c", f"{form}.json")
    stage.expect("bounds.buffers_grant" in status, f"{form}: the status does not name the bound: {status}")


def a_cut_stops_a_task(stage: Stage) -> None:
    python = peers.provide("rules/tasks", HERE / "requirements.txt", peers.with_uv) / "bin/python"
    peer = (python, HERE / "fastmcp_peer.py")
    stage.variables["FASTMCP_CHECK_FOR_UPDATES"] = "off"
    server = free_port()
    stage.spawn("fastmcp", server, *peer, "serve", server)
    stage.grant("agent", {"steps": "open"})
    config = {"servers": {"steps": {"url": f"http://127.0.0.1:{server}/mcp"}}, "policies": POLICIES}

    def check(name: str, port: int, stopped_at: str | None = None) -> None:
        folder = stage.folder / name
        folder.mkdir()
        stage.output(*peer, "begin", f"http://127.0.0.1:{port}/mcp/steps", stage.tokens["agent"], folder)
        if not happens((folder / "step-1").exists):
            raise Failed(f"{name}: the task did not begin")
        if stopped_at:
            stage.output(stage.tollgate, "stop", "all", "--cut", "--reason", "A drill", "-c", f"{stopped_at}.json")
            # The command waits for the server only briefly.
            happens((folder / "ended").exists)
        (folder / "proceed").touch()
        stage.expect(happens((folder / "ended").exists), f"{name}: the task did not end")
        steps = len(list(folder.glob("step-*")))
        stage.report(f"{name}: {steps} of 16 steps")
        wanted = 1 if stopped_at else 16
        stage.expect(steps == wanted, f"{name}: the task ran {steps} steps instead of {wanted}")

    single = stage.serve(config, "single")
    check("one node, no cut", single)
    check("one node, cut", single, stopped_at="single")
    _, node_b, _ = stage.serve_three(config)
    check("three nodes, no cut", node_b)
    check("three nodes, begun at b and cut at c", node_b, stopped_at="c")
