"""Processor time for a call over HTTP/2, beside nginx and haproxy. Each of them speaks HTTP/1.1 to the server."""

import functools
import time
from concurrent.futures import ThreadPoolExecutor

from .. import calls, configs, loadtest, steady
from ..kinds import Kind
from ..process import Failed
from ..rounds import Bench, Measure, Sample, Table, alternate
from .proxies import Case, Row, ratios

# Before its load, the load tester lists the tools with up to 64 tokens. No more requests than these reach the server for that.
CHECKS_MAX = 4 * 64
# A load lasts this much longer than it is measured, for its warm-up.
SPARE_SECONDS = 2
# The load tester costs more than wrk, so it keeps a lower rate.
ROWS = {
    "one": Row("one agent", Kind(is_tls=True), 1 / 3),
    "mcp-agents": Row(f"{calls.AGENTS:,} agents at `/mcp`", Kind(is_tls=True, is_merged=True, agents=calls.AGENTS), 1 / 3),
}


def measure(bench: Bench) -> list[Table]:
    upstream = configs.Upstream(bench.rig, bench.load_cores)
    client = loadtest.Client(bench.rig, bench.load_cores, bench.options.loadtest)
    targets = bench.start_proxies(upstream.port, grants=calls.AGENTS)
    rates = {name: row.rate(bench.options.rate) for name, row in ROWS.items()}
    cases = {(name, target.name): Case.of(row.kind, target, upstream) for name, row in ROWS.items() for target in targets}

    def run(case: Case, agents: int, rate: int) -> Sample:
        count, before = rate * (bench.options.seconds + SPARE_SECONDS), upstream.requests()
        # The certificate is the rig's own. The server with fixed replies lists no prefixed names.
        options = ["--http2", "--insecure", "--unlisted", "--connections", "1", "--in-flight", str(steady.CONNECTIONS), "--rate", str(rate)]
        with ThreadPoolExecutor() as pool:
            load = pool.submit(client.counted, [case.request.url], [case.request.headers["Mcp-Name"]], count, options, agents)
            while upstream.requests() - before < CHECKS_MAX + rate * steady.WARM_SECONDS_MIN:
                if load.done():
                    load.result()
                    raise Failed(f"{case.target.name} answered calls that did not reach the server")
                time.sleep(0.03)
            sample = steady.window(case.target.cpu_seconds, upstream.requests, bench.options.seconds)
            load.result()
        if (reached := upstream.requests() - before) < count:
            raise Failed(f"{case.target.name} answered {count} calls, and {reached} reached the server")
        return sample

    measures: dict[str, dict[str, Measure]] = {
        name: {target.name: functools.partial(run, cases[name, target.name], row.kind.agents, rates[name]) for target in targets}
        for name, row in ROWS.items()}
    for warm_up in measures["mcp-agents"].values():
        warm_up()
    found = alternate(bench.options.rounds, measures)
    for case in cases.values():
        case.prove()
    return [ratios(bench, f"Processor time for a call over HTTP/2 with TLS, on one connection with up to {steady.CONNECTIONS} streams:",
                   ROWS, found)]
