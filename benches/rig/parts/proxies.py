"""Processor time beside nginx and haproxy, in front of a server with fixed replies: of calls, many agents, handshakes and threads."""

import functools
import itertools
import time
from dataclasses import dataclass, replace
from typing import Any

from .. import calls, configs, kinds, proofs, stats, steady, wrk
from ..kinds import Kind, Request
from ..process import Failed
from ..rounds import (
    Bench,
    Measure,
    Sample,
    Samples,
    Table,
    alternate,
    column,
    figure,
    median,
    ratio,
)

BASE = "nginx"
# A run that is this far below its rate is marked: its calls come in larger batches, which makes them cheaper.
RATE_MISSED = 0.95
THREADS = (1, 2, 4)


@dataclass(frozen=True)
class Row:
    label: str
    kind: Kind
    # Its share of --rate, at which all keep up; 0 in a closed loop.
    share: float = 1

    def rate(self, whole: int) -> int:
        return max(1, round(whole * self.share)) if self.share else 0


AT_A_RATE = {
    "small": Row("500 B", Kind()),
    "session": Row("in a session", Kind(era="session")),
    "mcp": Row("at `/mcp`", Kind(is_merged=True)),
    "mcp-session": Row("at `/mcp` in a session", Kind(is_merged=True, era="session"), 1 / 3),
    "person": Row("with a person's token", Kind(is_person=True)),
    "tls": Row("with TLS", Kind(is_tls=True)),
    "large": Row("64 KB call", Kind(size=calls.LARGE_BYTES), 1 / 4),
    "reply": Row("64 KB reply", Kind(route="large"), 1 / 10),
    "stream": Row("10 events", Kind(route="stream"), 1 / 4),
}
ROWS = AT_A_RATE | {f"{name}-closed": replace(row, share=0) for name, row in AT_A_RATE.items()}
DEFAULT_ROWS = [*AT_A_RATE, "small-closed"]
MANY = f"{calls.AGENTS:,} agents"
AGENT_ROWS = {
    "one": Row("one agent at `/mcp`", Kind(is_merged=True)),
    "many": Row(f"{MANY} at `/mcp`", Kind(is_merged=True, agents=calls.AGENTS)),
    "many-path": Row(f"{MANY} at a server's path", Kind(agents=calls.AGENTS)),
    "many-session": Row(f"{MANY} at `/mcp` in sessions", Kind(is_merged=True, era="session", agents=calls.AGENTS), 1 / 3),
    "event": Row("one event, one agent at a server's path", Kind(route="event"), 1 / 2),
    "many-event": Row(f"one event, {MANY} at `/mcp`", Kind(route="event", is_merged=True, agents=calls.AGENTS), 1 / 2),
}


@dataclass
class Case:
    """One kind of call to one proxy."""

    target: configs.Target
    request: Request
    expected: bytes
    # The headers of the further agents.
    further: list[dict[str, str]]

    @classmethod
    def of(cls, kind: Kind, target: configs.Target, upstream: configs.Upstream) -> "Case":
        direct = Request(f"http://127.0.0.1:{upstream.port}{configs.EVENT_ROUTES[kind.route]}", calls.call(kind.size), calls.HEADERS)
        if not target.trail and kind.route != calls.SERVER:
            # nginx and haproxy cannot choose a server by the name of a tool.
            kind = replace(kind, is_merged=False)
        case = cls(target, kinds.request(kind, target), direct.send()[1], kinds.further_agents(kind, target))
        if kind.era == "session":
            # A gateway may open the session at the server with an agent's first call, which is no part of the steady state.
            for headers in case.further:
                replace(case, request=replace(case.request, headers=headers)).call()
        case.prove()
        return case

    def call(self) -> None:
        status, data = self.request.send()
        if (status, data) != (200, self.expected):
            raise Failed(f"{self.target.name} does not give the server's reply at {self.request.url}: {status} {data[:300]!r}\n"
                         f"{self.target.servers[0].last_words()}")

    def prove(self) -> None:
        self.call()
        if self.target.trail:
            proofs.enforces(self.request, self.target.trail)


def _under_load(bench: Bench, upstream: configs.Upstream, case: Case, name: str, rate: int) -> Measure:
    script = wrk.script(bench.rig, name, case.request.body, case.request.headers, rate, further=case.further)
    return functools.partial(steady.measure, case.target, upstream, case.request, script, len(case.expected),
                             bench.options.seconds, bench.load_cores)


def _pairs(bench: Bench) -> list[tuple[str, str]]:
    """The ratios of a table: everything to nginx, and every further Tollgate to the first."""
    first, *further = bench.tollgates
    return [(name, BASE) for name in ("haproxy", *bench.tollgates)] + [(name, first) for name in further]


def proxies(bench: Bench) -> list[Table]:
    rows = {name: ROWS[name] for name in bench.options.rows}
    return _calls(bench, rows, has_people=any(row.kind.is_person for row in rows.values()))


def agents(bench: Bench) -> list[Table]:
    """Every connection carries another agent's call each time, as behind a load balancer."""
    return _calls(bench, AGENT_ROWS, routes=configs.EVENT_ROUTES, grants=calls.AGENTS)


def _calls(bench: Bench, rows: dict[str, Row], **settings: Any) -> list[Table]:
    rates = {name: row.rate(bench.options.rate) for name, row in rows.items()}
    upstream = configs.Upstream(bench.rig, bench.load_cores)
    targets = bench.start_proxies(upstream.port, **settings)
    cases = {(name, target.name): Case.of(row.kind, target, upstream) for name, row in rows.items() for target in targets}
    measures = {name: {target.name: _under_load(bench, upstream, cases[name, target.name], f"{name}-{target.name}", rates[name])
                       for target in targets} for name in rows}
    # The first load of a process makes it allocate memory and open its connections to the server.
    for measure in next(iter(measures.values())).values():
        measure()
    found = alternate(bench.options.rounds, measures)
    for case in cases.values():
        case.prove()

    costs = ratios(bench, f"Processor time for a call, with one thread and {steady.CONNECTIONS} warm connections:", rows, found)
    closed = [[row.label, *(median(samples, "calls_second") for samples in found[name].values())]
              for name, row in rows.items() if not rates[name]]
    throughput = Table("Calls a second in a closed loop:", ["Call", *(target.name for target in targets)], closed)
    return [costs, throughput] if closed else [costs]


def ratios(bench: Bench, caption: str, rows: dict[str, Row], found: dict[str, Samples]) -> Table:
    """The table of processor time for each row's call."""
    pairs = _pairs(bench)
    rates = {name: row.rate(bench.options.rate) for name, row in rows.items()}
    return Table(
        caption, ["Call", "Calls a second", f"{BASE}, µs", *(f"{name} ÷ {base}" for name, base in pairs)],
        [[row.label, f"{rates[name]:,}" if rates[name] else "closed loop", median(found[name][BASE], "cpu_us", 1),
          *(_compared(found[name], pair, rates[name]) for pair in pairs)] for name, row in rows.items()], found)


def _compared(found: Samples, pair: tuple[str, str], rate: int) -> str:
    reached = min(stats.median(column(found[name], "calls_second")) for name in pair)
    mark = f", fell behind to {reached:,.0f}" if reached < RATE_MISSED * rate else ""
    return ratio(found[pair[0]], found[pair[1]], "cpu_us") + mark


def handshakes(bench: Bench) -> list[Table]:
    upstream = configs.Upstream(bench.rig, bench.load_cores)

    def connection_us(case: Case) -> float:
        cpu, until = case.target.cpu_seconds(), time.monotonic() + bench.options.seconds / 4
        for count in itertools.count(1):
            case.call()
            if time.monotonic() > until:
                break
        return (case.target.cpu_seconds() - cpu) / count * 1e6

    def measure(plain: Case, tls: Case) -> Sample:
        plain_us, tls_us = connection_us(plain), connection_us(tls)
        return {"handshake_us": tls_us - plain_us, "plain_us": plain_us, "tls_us": tls_us}

    measures: dict[str, Measure] = {
        target.name: functools.partial(measure, *(Case.of(Kind(is_tls=is_tls), target, upstream) for is_tls in (False, True)))
        for target in bench.start_proxies(upstream.port)}
    for warm_up in measures.values():
        warm_up()
    found = alternate(bench.options.rounds, {"handshake µs": measures})["handshake µs"]
    return [Table(
        "Processor time for a new connection with one call, one after the other. The handshake is the difference: TLS 1.3 "
        "with X25519 and a P-256 certificate, not resumed.",
        ["Proxy", "Without TLS, µs", "With TLS, µs", "Handshake, µs", f"Handshake ÷ {BASE}"],
        [[name, median(samples, "plain_us"), median(samples, "tls_us"), figure(samples, "handshake_us"),
          "" if name == BASE else ratio(samples, found[BASE], "handshake_us")] for name, samples in found.items()], found)]


def threads(bench: Bench) -> list[Table]:
    upstream, measures = configs.Upstream(bench.rig, bench.load_cores), dict[str, dict[str, Measure]]()
    for (name, binary), count in itertools.product(bench.tollgates.items(), THREADS):
        target = configs.tollgate(bench.rig, bench.core | bench.load_cores, upstream.port, None, binary, f"{name}-{count}", runtimes=count)
        measure = _under_load(bench, upstream, Case.of(Kind(), target, upstream), target.name, 0)
        measure()
        measures.setdefault(name, {})[str(count)] = measure
    found = alternate(bench.options.rounds, measures)
    return [Table(
        "Small calls on the same two counters in a closed loop. The gateway shares all cores with the load and the server.",
        ["Build", "Threads", "CPU µs a call", "÷ one thread", "Calls a second"],
        [[name, count, median(samples, "cpu_us", 1), "" if count == "1" else ratio(samples, counts["1"], "cpu_us"),
          median(samples, "calls_second")] for name, counts in found.items() for count, samples in counts.items()], found)]
