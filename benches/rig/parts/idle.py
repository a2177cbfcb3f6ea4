"""What a gateway needs while it waits: without clients, and for each idle connection and event stream."""

import json
import re
import socket
import time
from contextlib import ExitStack
from pathlib import Path

from .. import calls, configs
from ..process import Failed, allow_files, say
from ..rounds import Bench, Sample, Table

# Memory grows with this many clients before it is counted.
FEW = 200
# The size of a large node, each of whose grants has every server.
GRANTS, SERVERS = 10_000, 40
# The gateway gives memory back every two seconds.
RELEASE_SECONDS = 5
# Label: (is a stream, has TLS).
CLIENTS = {"connection": (False, False), "connection with TLS": (False, True),
           "event stream": (True, False), "event stream with TLS": (True, True)}
LISTEN = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "subscriptions/listen",
                     "params": {"notifications": {"toolsListChanged": True}, "_meta": calls.META}})
LISTEN_HEADERS = {name: value for name, value in calls.HEADERS.items() if name != "Mcp-Name"} | {"Mcp-Method": "subscriptions/listen"}


def idle(bench: Bench) -> list[Table]:
    count = bench.options.clients
    # Every Tollgate has its clients at the same time. A stream takes two of its files.
    files = max(2, len(bench.tollgates)) * (count + len(CLIENTS) * FEW) + 200
    allow_files(files, "give fewer --clients")
    bounds = dict.fromkeys(("connections", "connections_source", "streams_grant"), files) | {"idle_timeout": "1h"}
    # Each kind of client has new gateways, since memory that another has freed would be used first. It has its own
    # server too, which does not notice that a silent stream has closed.
    gateways = {}
    for number, label in enumerate(CLIENTS):
        upstream = configs.Upstream(bench.rig, bench.load_cores, files, f"upstream-{number}")
        gateways[label] = {name: configs.tollgate(bench.rig, bench.core, upstream.port, bench.certs, binary, f"{name}-{number}",
                                                  routes={calls.SERVER: "/mcp", "idle": "/idle"}, bounds=bounds)
                           for name, binary in bench.tollgates.items()}
    routes = {f"s{number}": "/mcp" for number in range(SERVERS)}
    large = {f"{name}, {GRANTS:,} grants on {SERVERS} servers":
             configs.tollgate(bench.rig, bench.core, upstream.port, bench.certs, binary, f"{name}-large", routes=routes, grants=GRANTS,
                              has_access_set=True)
             for name, binary in bench.tollgates.items()}
    return [_without_clients(gateways["connection"] | large, 8 * bench.options.seconds), _with_clients(gateways, count)]


def _without_clients(gateways: dict[str, configs.Target], seconds: float) -> Table:
    def used(gateway: configs.Target) -> Sample:
        folder = Path(f"/proc/{gateway.servers[0].popen.pid}")
        threads = "".join(path.read_text() for path in folder.glob("task/*/status"))
        written = re.findall(r"^write_bytes: (\d+)", (folder / "io").read_text(), re.MULTILINE)
        return {"cpu_ms": gateway.cpu_seconds() * 1e3, "written_kib": int(written[0]) / 1_024,
                "wake_ups": sum(map(int, re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", threads, re.MULTILINE)))}

    say("  without clients")
    time.sleep(RELEASE_SECONDS)
    before = {name: used(gateway) for name, gateway in gateways.items()}
    time.sleep(seconds)
    found = {name: {key: (value - before[name][key]) / seconds for key, value in used(gateway).items()}
             | {"mib": gateway.memory_bytes() / 2**20} for name, gateway in gateways.items()}
    return Table(
        f"A gateway without clients, over {seconds:g} seconds:",
        ["Build", "CPU ms a second", "Wake-ups a second", "KiB written a second", "Resident MiB"],
        [[name, *(f"{sample[key]:.1f}" for key in ("cpu_ms", "wake_ups", "written_kib", "mib"))] for name, sample in found.items()], found)


def _with_clients(gateways: dict[str, dict[str, configs.Target]], count: int) -> Table:
    def connect(clients: ExitStack, label: str, count: int) -> None:
        for gateway in gateways[label].values():
            for _ in range(count):
                _use(clients, gateway, *CLIENTS[label])

    def sizes(label: str) -> Sample:
        return {name: gateway.memory_bytes() for name, gateway in gateways[label].items()}

    with ExitStack() as few:
        for label in CLIENTS:
            connect(few, label, FEW)
        time.sleep(RELEASE_SECONDS)
        before, held = {label: sizes(label) for label in CLIENTS}, {}
        for label in CLIENTS:
            say(f"  {count:,} of: {label}")
            with ExitStack() as many:
                connect(many, label, count)
                time.sleep(RELEASE_SECONDS)
                held[label] = sizes(label)
        time.sleep(RELEASE_SECONDS)
        after = {label: sizes(label) for label in CLIENTS}
    names = list(before["connection"])
    return Table(
        f"Resident memory for each of {count:,} idle clients, without the kernel's socket buffers, and what is not given back "
        "after all have closed. A stream includes its connection to the server.",
        ["Idle", *(f"{name}, KiB each" for name in names), *(f"{name}, MiB kept" for name in names)],
        [[label, *(f"{(held[label][name] - before[label][name]) / count / 1_024:.1f}" for name in names),
          *(f"{(after[label][name] - before[label][name]) / 2**20:.1f}" for name in names)] for label in CLIENTS],
        {"before": before, "held": held, "after": after})


def _use(clients: ExitStack, gateway: configs.Target, is_stream: bool, is_tls: bool) -> None:
    """Adds a connection that has made one call, or has an open stream."""
    route, headers, body, end = (("idle", LISTEN_HEADERS, LISTEN, b": open") if is_stream else
                                 (calls.SERVER, calls.HEADERS, calls.call(calls.SMALL_BYTES), b'"isError":false'))
    client = socket.create_connection(("127.0.0.1", gateway.tls if is_tls else gateway.plain), 30)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client = clients.enter_context(calls.TRUST.wrap_socket(client) if is_tls else client)
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    client.sendall(f"POST /mcp/{route} HTTP/1.1\r\nHost: localhost\r\n{lines}Content-Length: {len(body)}\r\n\r\n{body}".encode())
    data = b""
    while end not in data:
        data += (piece := client.recv(65_536))
        if not piece or data.startswith((b"HTTP/1.1 4", b"HTTP/1.1 5")):
            raise Failed(f"{gateway.name}: waited for {end!r}, but the reply ended with {data[-300:]!r}")
