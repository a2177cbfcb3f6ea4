"""Compares what the agents were told with what the replicas have executed, and with what was done to the fleet."""

import json
from collections import Counter
from collections.abc import Iterator

from fleet import Fleet
from network import OWN_ADDRESS
from traffic import Agent, Call, Traffic

SETTLE_SECONDS = 30


def expect_none(fleet: Fleet, calls: list[Call], problem: str) -> None:
    if calls:
        first = min(calls, key=lambda call: call.began)
        fleet.stage.expect(False, f"{problem}: {len(calls)}, first {first}")


def is_settled(fleet: Fleet, call: Call) -> bool:
    """Whether nothing was changed during the call, or in the 30 seconds before it."""
    return not any(call.began - SETTLE_SECONDS < change <= call.ended for change in fleet.changes)


def judge_calls(fleet: Fleet, traffic: Traffic) -> None:
    calls = traffic.calls()
    runs = Counter(call for call, _ in fleet.executions())
    settled = [call for call in calls if is_settled(fleet, call)]
    failed = [call for call in settled if call.outcome == "failed"]
    twice = [call for call in calls if runs[call.id] > 1]
    quick = [call for call in calls if not call.seconds]
    expect_none(fleet, twice, "calls that ran twice")
    expect_none(fleet, [call for call in calls if call.outcome == "ok" and not runs[call.id]], "results of calls that never ran")
    expect_none(fleet, [call for call in calls if call.outcome == "restarted" and runs[call.id]], "calls that ran despite the notice")
    expect_none(fleet, failed, f"calls that failed with no change in the {SETTLE_SECONDS} s before")
    expect_none(fleet, [call for call in calls if call.has_hung], "calls that hung until their agent gave up")
    nodes = Counter(call.node for call in calls if call.outcome == "ok")
    fleet.stage.expect(nodes.keys() == fleet.nodes.keys(), f"not every node has served calls: {nodes}")
    fleet.stage.report(f"{len(calls)} calls: {listing(Counter(call.outcome for call in calls))}; {len(twice)} ran twice")
    fleet.stage.report(f"{len(failed)} of {len(settled)} failed with no change in the {SETTLE_SECONDS} s before; "
                       f"the longest took {max(call.ended - call.began for call in quick):.0f} s, without the slow tool")


def session_faults(fleet: Fleet, agent: Agent) -> Iterator[tuple[str, Call]]:
    last_result: Call | None = None
    is_told = False
    for call in agent.calls:
        ended = {replica: at for replica, at in fleet.ended.items() if at <= call.ended}
        if last_result:
            # A replica that has returned from a cut must keep the sessions that it has served since.
            may_be_lost = ended.get(last_result.replica, 0) > last_result.began - SETTLE_SECONDS
        else:
            # No result has shown its replica yet, and a replica that has just ended may still have got it.
            may_be_lost = any(agent.created - SETTLE_SECONDS < at for at in ended.values())
        has_moved = call.outcome == "ok" and last_result and call.session != last_result.session
        if not may_be_lost and (has_moved or call.outcome == "restarted"):
            yield "sessions that were lost on a living replica", call
        elif not may_be_lost and call.outcome == "failed":
            yield "sessions with a failed call on a living replica", call
        elif is_told and call.outcome != "ok":
            yield "sessions whose call after the notice did not succeed", call
        elif has_moved and not is_told:
            yield "sessions that were renewed without a notice", call
        if call.outcome == "ok":
            last_result = call
            is_told = False
        elif call.outcome == "restarted":
            is_told = True


def judge_sessions(fleet: Fleet, traffic: Traffic) -> None:
    agents = [agent for agent in traffic.agents if agent.kind != "sessionless"]
    faults = dict[str, dict[Agent, Call]]()
    for agent in agents:
        for fault, call in session_faults(fleet, agent):
            faults.setdefault(fault, {}).setdefault(agent, call)
    for fault, calls in faults.items():
        kinds = listing(Counter(f"{agent.kind} at {agent.path}" for agent in calls))
        agent, call = next(iter(calls.items()))
        history = (f"{each.node}: {each.replica or each.outcome}" for each in agent.calls[:agent.calls.index(call) + 1][-8:])
        fleet.stage.expect(False, f"{fault} ({kinds}); the last calls of one, by node: {', '.join(history)}; then {call.text}")
    told = sum(any(call.outcome == "restarted" for call in agent.calls) for agent in agents)
    faulty = len({agent for calls in faults.values() for agent in calls})
    fleet.stage.report(f"{len(agents)} sessions: {told} were told of a restart, {faulty} were lost or told wrongly")


def judge_sources(fleet: Fleet) -> None:
    lines = (line for node in fleet.nodes for line in fleet.command(node, "audit", "--local", "--json").splitlines())
    sources = Counter(record.get("source") for record in map(json.loads, lines) if record.get("tool"))
    fleet.stage.expect(sources.keys() == {OWN_ADDRESS}, f"the trail's sources are not all {OWN_ADDRESS}: {listing(sources)}")
    fleet.stage.report(f"{sources[OWN_ADDRESS]} of {sources.total()} audit records of calls have the agent's address")


def listing(counts: Counter) -> str:
    return ", ".join(f"{name}: {counts[name]}" for name in sorted(counts, key=str))
