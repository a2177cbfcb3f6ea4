"""Processor time for a whole visit of an agent, beside nginx and haproxy."""

import functools
import itertools
import time
from pathlib import Path

from .. import calls, configs, loadtest, metrics, proofs, visits
from ..kinds import Request
from ..process import Failed
from ..rounds import Bench, Measure, Sample, Table, alternate, figure, ratio
from .proxies import BASE

# The visits of a run, for each of its --seconds.
VISITS_SECOND = 40
COUNTED_VISITS = 20
# Within this time, what a visit has caused is committed and shows in the metrics.
SETTLING_SECONDS = 5
LIST_TTL = "5m"
OWN_PATHS, MERGED = visits.Visit(is_merged=False), visits.Visit(is_merged=True)


def _prove(target: configs.Target, visit: visits.Visit) -> None:
    if target.trail:
        url = visit.urls(target)[0]
        proofs.enforces(Request(url, calls.real_call(2, visit.tools()[0]), calls.dialect(url, "session")), target.trail)


def measure(bench: Bench) -> list[Table]:
    times = _times(bench)
    counts = {name: _counts(bench, binary, name) for name, binary in bench.tollgates.items()}
    return [times, Table(
        f"The mean of {COUNTED_VISITS} visits at `/mcp` under {visits.RATE_MAX} calls a minute:",
        ["Build", "Raft commands", "Sessions that a server sees"],
        [[name, f"{sample['commands']:.1f}", f"{sample['sessions']:.2f}"]
         for name, sample in counts.items()], counts)]


def _counts(bench: Bench, binary: Path, name: str) -> Sample:
    """Has servers of its own, because a record of every request would slow the timed ones."""
    with bench.rig.slot(f"{name}.counts") as rig:
        servers = visits.Servers(rig, bench.load_cores, bench.options.loadtest, record=True)
        client = loadtest.Client(rig, bench.load_cores, bench.options.loadtest)
        target = servers.tollgate(rig, bench.core, binary, "node", visits.RATE_POLICY)

        def after(count: int, first_agent: int) -> Sample:
            visits.make(client, servers, target, MERGED, count, first_agent)
            time.sleep(SETTLING_SECONDS)
            sessions = sum(server.sessions_begun() for server in servers.upstreams.values())
            return {"commands": metrics.totals([target])["raft_commands_total"],
                    "sessions": sessions / len(visits.NAMES)}

        # A node has allowances from the minute after its first call.
        visits.make(client, servers, target, MERGED, 1)
        time.sleep(60 - time.time() % 60)
        # A load of one is subtracted, which removes the load tester's first checks.
        warm, short, long = after(1, 0), after(1, 1), after(1 + COUNTED_VISITS, 2)
    return {key: (long[key] - short[key] - (short[key] - warm[key])) / COUNTED_VISITS for key in warm}


def _times(bench: Bench) -> Table:
    servers = visits.Servers(bench.rig, bench.load_cores, bench.options.loadtest)
    client = loadtest.Client(bench.rig, bench.load_cores, bench.options.loadtest)
    count = VISITS_SECOND * bench.options.seconds

    # nginx and haproxy cannot merge, so they forward the sessions that an agent would have had with the servers.
    cases = {target.name: (target, OWN_PATHS) for target in servers.proxies(bench.rig, bench.core, bench.certs)}
    for name, binary in bench.tollgates.items():
        target = servers.tollgate(bench.rig, bench.core, binary, name)
        cases[f"{name} at the servers' paths"] = (target, OWN_PATHS)
        cases[f"{name} at `/mcp`"] = (target, MERGED)
        try:
            reusing = servers.tollgate(bench.rig, bench.core, binary, f"{name}.ttl", list_ttl=LIST_TTL)
            cases[f"{name} at `/mcp` with `list_ttl: {LIST_TTL}`"] = (reusing, MERGED)
        except Failed as problem:
            # A build that does not know the key is still measured without it.
            bench.failures.append(f"visits: {problem}")

    first_agents = itertools.count(0, count + 1)

    def run(target: configs.Target, visit: visits.Visit) -> Sample:
        load = functools.partial(visits.make, client, servers, target, visit, first_agent=next(first_agents))
        cpu_seconds, found = loadtest.cost(target.cpu_seconds, load, count)
        return {"cpu_ms": cpu_seconds * 1e3, "p50_ms": loadtest.quantile(found["latency"]["buckets"], 0.5) / 1e6}

    measures: dict[str, Measure] = {name: functools.partial(run, *case) for name, case in cases.items()}
    for case in cases.values():
        _prove(*case)
    for warm_up in measures.values():
        warm_up()
    found = alternate(bench.options.rounds, {"visit ms": measures})["visit ms"]
    for case in cases.values():
        _prove(*case)
    return Table(
        f"Processor time for a visit: one of {calls.AGENTS:,} agents initializes, lists {len(visits.NAMES) * visits.TOOLS} tools of "
        f"{len(visits.NAMES)} servers, makes {visits.CALLS} calls and ends. A run has {count} visits, one after the other.",
        ["Proxy", "CPU ms a visit", f"÷ {BASE}", "Median duration, ms"],
        [[name, figure(samples, "cpu_ms", 2), "" if name == BASE else ratio(samples, found[BASE], "cpu_ms"), figure(samples, "p50_ms", 1)]
         for name, samples in found.items()], found)
