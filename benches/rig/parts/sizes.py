"""How many calls wait for the ledger as a fleet grows, with and without affinity.

Three nodes vote, and the others are lease clients. The figures are counts, so they hold on a busy
machine. Each row starts its own nodes, and takes three windows.
"""

import itertools
import time
from dataclasses import dataclass
from pathlib import Path

from .. import metrics
from ..paced import WINDOW_CALLS, Fleet, Limit
from ..process import Failed, Rig, say
from ..rounds import Bench, Sample, Table

AGENTS = 100
# After these windows, a node has met nearly every caller that will reach it.
WARM_WINDOWS = 2
# A node updates its count of commands at this interval.
METRICS_SECONDS = 2


@dataclass(frozen=True)
class Row:
    nodes: int
    is_rolling: bool
    has_affinity: bool

    def __str__(self) -> str:
        window = "rolling" if self.is_rolling else "fixed"
        return f"{self.nodes} nodes, {window}, {'affinity' if self.has_affinity else 'in turn'}"


def measure(bench: Bench) -> list[Table]:
    found: dict[str, Sample] = {}
    rows = itertools.product(bench.options.nodes, (False, True), (False, True))
    for row, (build, binary) in itertools.product(rows, bench.tollgates.items()):
        label = f"{build}, {Row(*row)}"
        say(f"  {label}")
        try:
            with bench.rig.slot("row") as rig:
                found[label] = _row(bench, rig, Row(*row), binary)
        except Failed as problem:
            bench.failures.append(f"sizes, {label}: {problem}")
            say(f"  failed: {problem}")
    cells = [[label, f"{sample['waits']:.1%}", f"{sample['commands']:.2f}", f"{sample['denied']:,.0f}"]
             for label, sample in found.items()]
    caption = (f"{AGENTS} agents that each use half of {WINDOW_CALLS} calls in "
               f"{bench.options.paced_window} s. Each row is one window of one run.")
    headings = ["Row", "Calls that wait", "Raft commands a call", "Denied"]
    return [Table(caption, headings, cells, found)] if found else []


def _row(bench: Bench, rig: Rig, row: Row, binary: Path) -> Sample:
    options = bench.options
    fleet = Fleet(rig, bench.load_cores, options.loadtest, AGENTS, options.paced_window)
    limit = Limit(WINDOW_CALLS, fleet.window, row.is_rolling)
    nodes = fleet.tollgates(bench.core, binary, row.nodes, limit)
    fleet.pace(nodes, WARM_WINDOWS * fleet.window, row.has_affinity)
    before = metrics.totals(nodes)
    ended = fleet.pace(nodes, fleet.window, row.has_affinity)
    time.sleep(METRICS_SECONDS)
    after = metrics.totals(nodes)
    calls = ended.good + ended.denied.total()
    waits = after["lease_wait_seconds_count"] - before["lease_wait_seconds_count"]
    commands = after["raft_commands_total"] - before["raft_commands_total"]
    return {"waits": waits / calls, "commands": commands / calls, "denied": ended.denied.total()}
