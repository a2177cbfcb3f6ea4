"""One node and several, under the load tester, which checks every reply: their latency, and whether their limits are exact."""

import functools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from .. import calls, configs, kinds, loadtest, proofs, redis, steady
from ..cluster import Voters
from ..configs import Target
from ..process import Failed, Rig, Server, say
from ..rounds import Bench, Measure, Sample, Table, alternate, figure, median, ratio

BASE, DIRECT = "nginx", "no gateway"
ROUTES = {calls.SERVER: "/mcp", configs.LIMITED: "/mcp"}
POLICIES = {calls.SERVER: calls.POLICY, configs.LIMITED: calls.EXACT}
GRANTS = 1_000
# The share of --rate at which the load tester and its server have time to spare.
RATE_SHARE = 1 / 3
WARM_SECONDS = 1

# Starts nodes in a rig, in front of the server at a port.
Start = Callable[[Rig, int], list[Target]]


def _fleets(bench: Bench) -> dict[str, Start]:
    def proxy(start: Callable[..., Target], rig: Rig, port: int) -> list[Target]:
        return [start(rig, bench.core, port, bench.certs, ROUTES)]

    def one(name: str, rig: Rig, port: int) -> list[Target]:
        return [configs.tollgate(rig, bench.core, port, None, bench.tollgates[name], name, POLICIES, routes=ROUTES, grants=GRANTS)]

    def three(name: str, rig: Rig, port: int) -> list[Target]:
        return Voters(rig, bench.core, port, bench.tollgates[name], POLICIES, ROUTES, GRANTS).targets

    return {
        BASE: functools.partial(proxy, configs.nginx),
        "haproxy": functools.partial(proxy, configs.haproxy),
        **{name: functools.partial(one, name) for name in bench.tollgates},
        **{f"three nodes of {name}": functools.partial(three, name) for name in bench.tollgates},
        "three nginx, counting in Redis": lambda rig, port: redis.nodes(rig, bench.core, port, bench.certs, ROUTES),
    }


@contextmanager
def _started(bench: Bench, start: Start, record: bool = False) -> Iterator[tuple[loadtest.Client, loadtest.Upstream, list[Target], list[Server]]]:
    """A fleet runs alone, since the heartbeats of another would delay its calls. The last is all that belongs to it."""
    with bench.rig.slot("fleet") as rig:
        upstream = loadtest.Upstream(rig, bench.load_cores, bench.options.loadtest, record)
        nodes = start(rig, upstream.port)
        for node in nodes:
            if node.trail:
                proofs.enforces(kinds.request(kinds.Kind(), node), node.trail)
        yield loadtest.Client(rig, bench.load_cores, bench.options.loadtest), upstream, nodes, rig.servers[1:]


def latency(bench: Bench) -> list[Table]:
    rate = max(1, round(bench.options.rate * RATE_SHARE))
    fleets: dict[str, Start] = {DIRECT: lambda _rig, _port: [], **_fleets(bench)}
    measures: dict[str, Measure] = {name: functools.partial(_at_rate, bench, start, rate) for name, start in fleets.items()}
    found = alternate(bench.options.rounds, {"CPU µs": measures})["CPU µs"]
    return [Table(
        f"An open loop of {rate:,} calls a second. The nodes of a setup share one core, and Tollgate has {GRANTS:,} grants.",
        ["Setup", "CPU µs a call", f"÷ {BASE}", "p50 ms", "p99 ms", "Resident MiB"],
        [[name, "" if name == DIRECT else figure(samples, "cpu_us"), "" if name in (DIRECT, BASE) else ratio(samples, found[BASE], "cpu_us"),
          median(samples, "p50_ms", 2), median(samples, "p99_ms", 2), "" if name == DIRECT else median(samples, "mib")]
         for name, samples in found.items()], found)]


def _at_rate(bench: Bench, start: Start, rate: int) -> Sample:
    seconds = bench.options.seconds
    with _started(bench, start) as (client, upstream, nodes, servers), ThreadPoolExecutor(1) as pool:
        urls, before = [node.url(calls.SERVER) for node in nodes] or [upstream.url], upstream.executed()
        # The load outlasts the time in which the processor time is counted.
        load = pool.submit(client.run, urls, rate, seconds + 0.5, WARM_SECONDS)
        while upstream.executed() - before < rate * WARM_SECONDS and not load.done():
            time.sleep(0.05)
        if load.done():
            _checked(load.result())
        sample = steady.window(lambda: sum(server.cpu_seconds() for server in servers), upstream.executed, seconds)
        result = _checked(load.result())
        # The warm-up may have one call more or less than its rate implies.
        if abs((executed := upstream.executed() - before) - (answered := result["due"] + rate * WARM_SECONDS)) > 1:
            raise Failed(f"{urls[0]} answered {answered} calls, and the server executed {executed}")
        if result["client"]["bottleneck"]:
            say(f"  warning: {result['client']['verdict']}")
        p50, p99 = (loadtest.quantile(result["latency"]["buckets"], share) / 1e6 for share in (0.5, 0.99))
        return sample | {"p50_ms": p50, "p99_ms": p99, "mib": sum(server.memory_bytes() for server in servers) / 2**20}


def _checked(document: dict) -> dict:
    """The round of a load in which every call was sent, and got the right reply."""
    result = document["rounds"][0]
    wrong = [f"{kind['count']} {kind['class']}" for kind in result["classes"] if kind["class"] != "ok"]
    if wrong or result["unsent"]:
        examples = "\n".join(sample["text"] for sample in result.get("samples", [])[:3])
        raise Failed(f"of {result['due']} calls, {', '.join([*wrong, str(result['unsent'])])} unsent\n{examples}")
    return result


def limits(bench: Bench) -> list[Table]:
    rows, found = [], {}
    for name, start in _fleets(bench).items():
        with _started(bench, start, record=True) as (client, upstream, nodes, _):
            trails = [node.trail for node in nodes if node.trail]
            result = client.limits([node.url(configs.LIMITED) for node in nodes], bench.options.windows, upstream.record, trails)["limits"]
        say(f"  {name}: {result['sentence']}")
        found[name] = result
        windows = [window for key in result["keys"] for window in key["windows"]]
        counts = sorted(window["admitted_upstream"] for window in windows if window["verdict"] != "not_judged")
        admitted = "–".join(str(count) for count in sorted({*counts[:1], *counts[-1:]}))
        rows.append([name, result["verdict"].replace("_", " "), f"{len(counts)} of {len(windows)}", admitted])
    return [Table(
        f"A limit of {calls.EXACT_MAX} calls in {calls.EXACT_SECONDS} seconds for each of two grants, counted by the server:",
        ["Setup", "Verdict", "Windows judged", "Admitted in a window"], rows, found)]
