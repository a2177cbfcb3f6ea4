"""`tollgate wrap` in front of a command, against the command alone."""

import functools
import json
import subprocess
import time
from pathlib import Path

from .. import adapters, calls, loadtest, proofs, stats
from ..process import Failed, Server
from ..rounds import Bench, Measure, Sample, Table, alternate, difference, median

ALONE = "the command alone"
WARM_CALLS, CALLS = 100, 1_000
# A wrap saves its counters before it forwards a call, so limits have a row of their own.
POLICIES = {"conditions": calls.CONDITIONS, "conditions and two limits": calls.POLICY}


def wrap(bench: Bench) -> list[Table]:
    alone = loadtest.command(bench.options.loadtest)
    measures: dict[str, Measure] = {ALONE: functools.partial(_session, bench, alone)}
    for number, (label, policy) in enumerate(POLICIES.items()):
        path = bench.rig.dir / f"policy-{number}.yaml"
        path.write_text(json.dumps(policy))
        for name, binary in bench.tollgates.items():
            state = bench.rig.dir / f"{name}-{number}"
            command = [str(binary), "wrap", "--policy", str(path), "--state", str(state), "--audit", "required", "--", *alone]
            measures[f"{name}, {label}"] = functools.partial(_session, bench, command, state, policy is calls.POLICY)
    # The first start reads the program from the disk, and creates the state directory.
    for measure in measures.values():
        measure()
    found = alternate(bench.options.rounds, {"µs a call": measures})["µs a call"]
    return [Table(
        f"A client starts the command, and makes {CALLS:,} calls one after the other. Each call of a `wrap` is recorded.",
        ["Setup", "Start to first answer, ms", "Added", "A call, µs", "Added", "Resident MiB", "Not from files"],
        [[name, median(samples, "start_ms", 1), "" if name == ALONE else difference(samples, found[ALONE], "start_ms", 1),
          median(samples, "call_us"), "" if name == ALONE else difference(samples, found[ALONE], "call_us"),
          *("" if name == ALONE else median(samples, key, 1) for key in ("mib", "anonymous_mib"))] for name, samples in found.items()], found)]


def _session(bench: Bench, command: list[str], state: Path | None = None, has_limits: bool = False) -> Sample:
    """Nothing is kept on a core here, as on a user's machine."""
    with bench.rig.slot("session") as rig, bench.unpinned():
        log, began = rig.dir / "log", time.perf_counter()
        with log.open("wb") as errors:
            child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, start_new_session=True)
        server = Server(command[0], child, log)
        rig.servers.append(server)
        client = _Client(server)
        if b'"protocolVersion"' not in (greeting := client.ask(calls.initialize())):
            raise Failed(f"{command[0]} does not initialize: {greeting[:300]!r}")
        start_ms = (time.perf_counter() - began) * 1e3
        client.send(calls.INITIALIZED)

        took = [client.call(number) for number in range(2, 2 + WARM_CALLS + CALLS)][WARM_CALLS:]
        own = [process for process in server.processes() if not adapters.is_upstream(process.command)]
        if state:
            if calls.TOO_LARGE.encode() not in (reply := client.ask(proofs.forbidden(calls.real_call(1)))):
                raise Failed(f"{command[0]} did not deny what its policy forbids: {reply[:300]!r}")
            message, mark = proofs.marked(calls.real_call(0))
            client.ask(message)
            proofs.recorded(state / "audit.jsonl", mark, proofs.LIMITS if has_limits else 0)
        child.communicate(timeout=loadtest.GRACE_SECONDS)
    return {"call_us": stats.median(took) * 1e6, "start_ms": start_ms, "mib": sum(process.memory_bytes for process in own) / 2**20,
            "anonymous_mib": sum(process.anonymous_bytes for process in own) / 2**20}


class _Client:
    def __init__(self, server: Server) -> None:
        self.server = server

    def send(self, message: str) -> None:
        self.server.popen.stdin.write(f"{message}\n".encode())
        self.server.popen.stdin.flush()

    def ask(self, message: str) -> bytes:
        try:
            self.send(message)
        except BrokenPipeError:
            line = b""
        else:
            line = self.server.popen.stdout.readline()
        if not line:
            raise Failed(f"{self.server.name} ended:\n{self.server.last_words()}")
        return line

    def call(self, number: int) -> float:
        """Returns the seconds until the reply."""
        message = calls.real_call(number)
        began = time.perf_counter()
        reply = self.ask(message)
        took = time.perf_counter() - began
        if not calls.is_real_reply(reply, number):
            raise Failed(f"{self.server.name} does not give the server's reply: {reply[:300]!r}")
        return took
