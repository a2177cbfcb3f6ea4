"""Processor time beside nginx and haproxy, in front of a server with fixed replies: of calls, handshakes and threads."""

import functools
import itertools
import time
from dataclasses import dataclass, replace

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


@dataclass
class Case:
    """One kind of call to one proxy."""

    target: configs.Target
    request: Request
    expected: bytes

    @classmethod
    def of(cls, kind: Kind, target: configs.Target, upstream: configs.Upstream) -> "Case":
        direct = Request(f"http://127.0.0.1:{upstream.port}{configs.ROUTES[kind.route]}", calls.call(kind.size), calls.HEADERS)
        case = cls(target, kinds.request(kind, target), direct.send()[1])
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
    script = wrk.script(bench.rig, name, case.request.body, case.request.headers, rate)
    return functools.partial(steady.measure, case.target, upstream, case.request, script, len(case.expected),
                             bench.options.seconds, bench.load_cores)


def _pairs(bench: Bench) -> list[tuple[str, str]]:
    """The ratios of a table: everything to nginx, and every further Tollgate to the first."""
    first, *further = bench.tollgates
    return [(name, BASE) for name in ("haproxy", *bench.tollgates)] + [(name, first) for name in further]


def proxies(bench: Bench) -> list[Table]:
    rows = {name: ROWS[name] for name in bench.options.rows}
    rates = {name: max(1, round(bench.options.rate * row.share)) if row.share else 0 for name, row in rows.items()}
    upstream = configs.Upstream(bench.rig, bench.load_cores)
    targets = bench.start_proxies(upstream.port, has_people=any(row.kind.is_person for row in rows.values()))
    cases = {(name, target.name): Case.of(row.kind, target, upstream) for name, row in rows.items() for target in targets}
    measures = {name: {target.name: _under_load(bench, upstream, cases[name, target.name], f"{name}-{target.name}", rates[name])
                       for target in targets} for name in rows}
    # The first load of a process makes it allocate memory and open its connections to the server.
    for measure in next(iter(measures.values())).values():
        measure()
    found = alternate(bench.options.rounds, measures)
    for case in cases.values():
        case.prove()

    pairs = _pairs(bench)
    ratios = Table(
        f"Processor time for a call, with one thread and {steady.CONNECTIONS} warm connections:",
        ["Call", "Calls a second", f"{BASE}, µs", *(f"{name} ÷ {base}" for name, base in pairs)],
        [[row.label, f"{rates[name]:,}" if rates[name] else "closed loop", median(found[name][BASE], "cpu_us", 1),
          *(_compared(found[name], pair, rates[name]) for pair in pairs)] for name, row in rows.items()], found)
    closed = [[row.label, *(median(samples, "calls_second") for samples in found[name].values())]
              for name, row in rows.items() if not rates[name]]
    throughput = Table("Calls a second in a closed loop:", ["Call", *(target.name for target in targets)], closed)
    return [ratios, throughput] if closed else [ratios]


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
