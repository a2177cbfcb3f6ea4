"""Each balancer holds the streams of many agents. As in config/cluster, the nodes have one grant and the default bounds."""

import json
import resource
import socket
import time
from contextlib import ExitStack, suppress

import programs
from harness import REPLY_SECONDS_MAX, Stage, allowing
from harness.mcp import headers_for, sessionless
from programs import BALANCERS, GRANT

STREAMS = 2_000
OPENED_AT_ONCE = 50


def listen(stage: Stage, port: int) -> socket.socket:
    message = {"jsonrpc": "2.0", "id": 1, "method": "subscriptions/listen",
               "params": {"notifications": {"toolsListChanged": True}}}
    headers = headers_for(stage.tokens[GRANT]) | sessionless(message)
    body = json.dumps(message)
    headers |= {"Host": f"127.0.0.1:{port}", "Content-Length": str(len(body))}
    head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    stream = socket.create_connection(("127.0.0.1", port), REPLY_SECONDS_MAX)
    # `receives` reports a stream that the balancer has reset.
    with suppress(ConnectionError):
        stream.sendall(f"POST /mcp/server HTTP/1.1\r\n{head}\r\n{body}".encode())
    return stream


def receives(stream: socket.socket, method: str) -> bool:
    """Whether the notification comes. The comments that keep a stream open do not prolong the wait."""
    deadline = time.monotonic() + REPLY_SECONDS_MAX
    received = b""
    with suppress(OSError):
        while method.encode() not in received and time.monotonic() < deadline and (piece := stream.recv(1 << 16)):
            received += piece
    return method.encode() in received


def hold_streams(stage: Stage, port: int) -> str | None:
    """Opens the streams, and has the server write to all of them. Returns the first problem, if there is one."""
    with ExitStack() as stack:
        streams = list[socket.socket]()
        while len(streams) < STREAMS:
            for stream in [stack.enter_context(listen(stage, port)) for _ in range(OPENED_AT_ONCE)]:
                if not receives(stream, "notifications/subscriptions/acknowledged"):
                    return f"stream {len(streams) + 1} did not open"
                streams.append(stream)
        reply = programs.plain_call(stage, port, "server", "announce", "announcing")
        if reply != "finished announcing":
            return f"a call beside the streams failed: {reply}"
        if not all(receives(stream, "notifications/tools/list_changed") for stream in streams):
            return "a stream did not get the server's notification"
    return None


def each_balancer_holds_its_streams(stage: Stage) -> None:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    servers = {"server": {"url": f"http://127.0.0.1:{programs.start_server(stage, 'ts-stateless')}/mcp"}}
    stage.grant(GRANT, {"server": "all"})
    nodes = stage.serve_three({"servers": servers, "policies": {"all": {"inline": allowing()}}})
    for name in BALANCERS:
        if problem := hold_streams(stage, programs.start_balancer(stage, name, nodes)):
            stage.problems.append(f"{name}: {problem}")
        else:
            stage.report(f"{name}: {STREAMS} streams are open, and each gets a notification")
