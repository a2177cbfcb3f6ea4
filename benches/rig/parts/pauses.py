"""What agents that pause cost a server with TLS, which must shake hands for each connection that the gateway opens."""

import http.client
import random
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import product

from .. import calls, configs
from ..process import Failed, say
from ..rounds import Bench, Sample, Table

# An agent pauses for between a half and three halves of these seconds.
PAUSES = (0.2, 1, 5)
# After so many seconds the server closes an idle connection, as uvicorn and nginx do by default.
IDLE_LIVES = (5, 75)
# Each agent has a port of its own, so that no other keeps its connection warm. That is the worst case.
AGENTS = 8
SECONDS = 60


@dataclass(frozen=True)
class Row:
    pause: float
    idle_life: int


class Ingress:
    """nginx, which ends TLS in front of the server and counts its connections."""

    def __init__(self, bench: Bench, name: str, upstream: configs.Upstream, idle_life: int) -> None:
        self.ports = [bench.rig.port() for _ in range(AGENTS)]
        self.status_port = bench.rig.port()
        listens = " ".join(f"listen 127.0.0.1:{port} ssl;" for port in self.ports)
        self.server = configs.nginx_with(bench.rig, name, bench.load_cores, f"""
    upstream server {{ server 127.0.0.1:{upstream.port}; keepalive {AGENTS}; }}
    server {{
        {listens}
        ssl_certificate {bench.certs[0]};
        ssl_certificate_key {bench.certs[1]};
        ssl_protocols TLSv1.3;
        keepalive_timeout {idle_life}s;
        location / {{ proxy_pass http://server; proxy_http_version 1.1; proxy_set_header Connection ""; }}
    }}
    server {{ listen 127.0.0.1:{self.status_port}; location / {{ stub_status; }} }}""", (*self.ports, self.status_port))

    def connections(self) -> int:
        """How many it has accepted, with the one for this question."""
        connection = http.client.HTTPConnection("127.0.0.1", self.status_port, timeout=5)
        connection.request("GET", "/", headers={"Connection": "close"})
        return int(connection.getresponse().read().split()[7])


def agent(url: str, pause: float, seed: int) -> int:
    """Calls and pauses for `SECONDS`, and returns the number of its calls."""
    draw, until, count = random.Random(seed), time.monotonic() + SECONDS, 0
    while time.monotonic() < until:
        reply, data = calls.exchange(url, calls.call(calls.SMALL_BYTES), calls.HEADERS)
        if reply.status == 200 and b'"isError":true' in data:
            raise Failed(f"{url} denies the call: {data[:300]!r}")
        count += reply.status == 200
        time.sleep(pause * draw.uniform(0.5, 1.5))
    return count


def load(ingress: Ingress, urls: list[str], pause: float) -> Sample:
    connections, cpu = ingress.connections() + 1, ingress.server.cpu_seconds()
    with ThreadPoolExecutor(AGENTS) as pool:
        count = sum(pool.map(agent, urls, [pause] * AGENTS, range(AGENTS)))
    if not count:
        raise Failed(f"{urls[0]} has passed no call on")
    return {"calls": count, "handshakes": (ingress.connections() - connections) / count,
            "cpu_us": (ingress.server.cpu_seconds() - cpu) / count * 1e6}


def measure(bench: Bench) -> list[Table]:
    upstream = configs.Upstream(bench.rig, bench.load_cores)
    rows = [Row(pause, idle_life) for idle_life, pause in product(IDLE_LIVES, PAUSES)]
    loads: dict[tuple[Row, str], tuple[Ingress, list[str]]] = {}
    for name, binary in bench.tollgates.items():
        ingresses = {row: Ingress(bench, f"{name}-ingress{at}", upstream, row.idle_life) for at, row in enumerate(rows)}
        routes = {f"s{port}": {"url": f"https://127.0.0.1:{port}/mcp", "ca_file": str(bench.certs[0])}
                  for ingress in ingresses.values() for port in ingress.ports}
        target = configs.tollgate(bench.rig, bench.core, upstream.port, None, binary, name, routes=routes)
        loads |= {(row, name): (ingress, [target.url(f"s{port}") for port in ingress.ports]) for row, ingress in ingresses.items()}
    say(f"  all rows run at once, for {SECONDS} s")
    with ThreadPoolExecutor(len(loads)) as pool:
        running = {(row, name): pool.submit(load, ingress, urls, row.pause) for (row, name), (ingress, urls) in loads.items()}
    found = {key: sample.result() for key, sample in running.items()}
    first = next(iter(bench.tollgates))
    lines = [[f"{row.idle_life} s", f"{row.pause} s", name, f"{found[row, name]['calls']:,.0f}",
              f"{found[row, name]['handshakes']:.2f}", f"{found[row, name]['cpu_us']:.0f}",
              f"{found[row, name]['cpu_us'] / found[row, first]['cpu_us']:.2f}"]
             for row, name in product(rows, bench.tollgates)]
    head = ["Server closes after", "Mean pause", "Gateway", "Calls", "Handshakes for a call", "Server's µs for a call", f"÷ {first}"]
    return [Table("What the only agent of a server costs that server's TLS:", head, lines,
                  {f"{row.idle_life} {row.pause} {name}": sample for (row, name), sample in found.items()})]
