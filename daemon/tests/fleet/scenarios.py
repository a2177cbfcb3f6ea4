"""What is done to the fleet while agents call it."""

import re
import signal
import time
from collections import Counter

import verdicts
from fleet import PREVIOUS, SCARCE_CALLS_MAX, Fleet
from harness import Failed, Stage, eventually
from traffic import PATHS, Agent, Traffic
from verdicts import SETTLE_SECONDS, listing

# A fair choice among three leaves a replica below this share less than once in 50,000 times.
NEW_SESSIONS = 45
SHARE_MIN = 3
WATCH_SECONDS = 5
WAKING_CALLS_MAX = 20
SLOW_SECONDS = 40
# A replica is stopped this long after it has left the name, as with a `preStop` hook in Kubernetes.
LEAVE_SECONDS = 6


def calls_follow_the_replicas(stage: Stage) -> None:
    fleet = Fleet(stage)
    for grant in ("agent", "leaver"):
        stage.grant(grant, {"tickets": "open"})
    bridged = [f"bridged-{number}" for number in range(3)]
    for grant in bridged:
        stage.grant(grant, {"legacy": "open"})
    fleet.point_name(fleet.start_replicas(3))
    fleet.start_gateways(stage.tollgate)
    traffic = Traffic(fleet)
    for path in PATHS * 2:
        traffic.repeat(traffic.agent("sessionless", path).work)
    for grant in bridged:
        traffic.repeat(traffic.agent("bridged", "/mcp/legacy", grant).work)
    traffic.repeat(traffic.visit)

    sleepers = watch(fleet, traffic, [], "the start")
    for change, event in ((roll, "the roll"), (move, "the move"), (cut_off, "the cut"), (leave_stale_file, "the stale file")):
        change(fleet, traffic)
        time.sleep(max(0, fleet.changes[-1] + SETTLE_SECONDS - time.monotonic()))
        sleepers += watch(fleet, traffic, sleepers, event)
    traffic.stop()
    verdicts.judge_calls(fleet, traffic)
    verdicts.judge_sessions(fleet, traffic)
    verdicts.judge_sources(fleet)


def watch(fleet: Fleet, traffic: Traffic, sleepers: list[Agent], event: str) -> list[Agent]:
    """Checks where new work goes, and wakes the sleepers, which are sessions that are idle during the changes.

    Of the new sessions at each replica and path, one keeps calling, and one is returned as a further sleeper.
    """
    began = time.monotonic()
    list(traffic.threads.map(wake, sleepers))
    agents = traffic.open_sessions(NEW_SESSIONS)
    time.sleep(max(0, began + WATCH_SECONDS - time.monotonic()))
    serving = {replica.name for replica in fleet.listed} - fleet.cut
    shares = Counter(agent.calls[0].replica for agent in agents)
    fleet.stage.report(f"new sessions after {event}: {listing(shares)}")
    fleet.stage.expect(shares.keys() == serving and min(shares.values()) >= SHARE_MIN,
                       f"after {event}, new sessions are not spread over {sorted(serving)}")
    reached = {call.replica for agent in traffic.agents if agent.kind == "sessionless" for call in agent.calls if call.began > began}
    fleet.stage.expect(reached and reached <= serving, f"after {event}, calls without a session went to {reached}")

    new_sleepers = []
    ranks = Counter[tuple[str | None, str]]()
    for agent in agents:
        place = (agent.calls[0].replica, agent.path)
        ranks[place] += 1
        if ranks[place] == 1:
            traffic.repeat(agent.work)
        elif ranks[place] == 2:
            new_sleepers.append(agent)
        else:
            agent.close()
    return new_sleepers


def wake(agent: Agent) -> None:
    """Calls until each node has served the session. After a notice it calls only once, so that a node misses the renewal."""
    nodes = set[str | None]()
    for _ in range(WAKING_CALLS_MAX):
        call = agent.work()
        if call.outcome == "restarted":
            agent.work()
        nodes.add(call.node)
        if call.outcome != "ok" or len(nodes) == 3:
            return


def roll(fleet: Fleet, _: Traffic) -> None:
    """Replaces one replica after the other by one at a new address. The second is killed, and the others end in order."""
    for new, ending in zip(fleet.start_replicas(3), (signal.SIGTERM, signal.SIGKILL, signal.SIGTERM), strict=True):
        old, *others = fleet.listed
        fleet.note_change()
        fleet.point_name([*others, new])
        time.sleep(LEAVE_SECONDS)
        fleet.note_end(old)
        old.stop(ending)


def move(fleet: Fleet, _: Traffic) -> None:
    """Gives the name three other replicas. The former ones go on running, and must keep their sessions."""
    replicas = fleet.start_replicas(3)
    fleet.note_change()
    fleet.point_name(replicas)


def cut_off(fleet: Fleet, traffic: Traffic) -> None:
    """Drops the packets of a replica that stays in the name, while a slow tool runs on each replica."""
    agents = {(agent.calls[0].replica, agent.path): agent for agent in traffic.open_sessions(NEW_SESSIONS)}
    executed = len(fleet.executions())
    running = {agent: traffic.threads.submit(agent.work, SLOW_SECONDS) for agent in agents.values()}
    time.sleep(3)
    victim = fleet.listed[0]
    begun = dict(fleet.executions()[executed:])
    fleet.note_end(victim)
    victim.cut_off()
    fleet.cut.add(victim.name)

    calls = [future.result() for future in running.values()]
    cut = [call for call in calls if begun.get(call.id) == victim.name]
    healthy = [call for call in calls if begun.get(call.id) != victim.name]
    completed = sum(call.outcome == "ok" for call in healthy)
    longest = max((call.ended - fleet.ended[victim.name] for call in cut), default=0)
    fleet.stage.report(f"calls of {SLOW_SECONDS} s: {completed} of {len(healthy)} completed on healthy replicas, "
                       f"and {len(cut)} on {victim.name} ended at most {longest:.0f} s after its cut")
    fleet.stage.expect(healthy and completed == len(healthy), "the slow tool did not complete on the healthy replicas")
    fleet.stage.expect(cut and all(lost.ended < other.ended for lost in cut for other in healthy),
                       f"calls on {victim.name} did not end before those on the healthy replicas")
    for agent in running:
        traffic.repeat(agent.work)


def leave_stale_file(fleet: Fleet, _: Traffic) -> None:
    """Revokes a grant in the files of all nodes but c, and later in that of c. Meanwhile the cut-off replica returns."""
    def roll_out(nodes: str) -> None:
        for node in nodes:
            fleet.note_change()
            fleet.configure(node)
            fleet.command(node, "reload")

    def expect_agreement(when: str) -> None:
        status = fleet.status("a", "--strict")
        fleet.stage.expect(status.returncode == 0, f"`cluster status --strict` fails {when}: {status.stdout}")

    expect_agreement("while all files are alike")
    next(grant for grant in fleet.stage.grants if grant["id"] == "leaver")["revoked"] = True
    roll_out("ab")
    naming = 0
    for node in fleet.nodes:
        status = fleet.status(node, "--strict")
        is_named = status.returncode == 1 and re.search(r"DIFFERENT FILES: grant leaver .* on a, b, and another on c\.", status.stdout)
        fleet.stage.expect(is_named, f"`cluster status --strict` on {node} does not name c: {status.stdout}")
        naming += bool(is_named)
    fleet.stage.report(f"`cluster status --strict` names the node with the stale file on {naming} of {len(fleet.nodes)} nodes")
    roll_out("c")
    expect_agreement("after the last file was replaced")
    fleet.note_change()
    fleet.listed[0].reconnect()
    fleet.cut.clear()


def sessions_survive_an_upgrade(stage: Stage) -> None:
    if not PREVIOUS.is_file():
        raise Failed(f"{PREVIOUS} is missing: run `daemon/tests/previous {PREVIOUS.parent.name}` first")
    fleet = Fleet(stage)
    fleet.point_name(fleet.start_replicas(1))
    fleet.start_gateways(PREVIOUS)
    stage.tokens["agent"] = fleet.command("a", "grant", "create", "--id", "agent", "--server", "tickets=open").strip()
    for node in fleet.nodes:
        eventually(f"{node} has the stored grant", lambda node=node: "agent" in fleet.command(node, "grant", "list"))
    traffic = Traffic(fleet)
    # Its denied calls are expected, so they are kept apart from the others.
    spender = Traffic(fleet).agent("session", PATHS[0])
    spent_before = sum(spender.work(tool="scarce").outcome == "ok" for _ in range(3))
    for path in PATHS:
        traffic.repeat(traffic.agent("sessionless", path).work)
    traffic.repeat(traffic.visit)
    begun = Counter[str]()

    def add_sessions() -> None:
        for agent in traffic.open_sessions(12):
            is_old = fleet.binaries.get(agent.first_node) == PREVIOUS
            begun["the previous release" if is_old else "this build"] += 1
            traffic.repeat(agent.work)
        time.sleep(WATCH_SECONDS)

    add_sessions()
    for name, node in fleet.nodes.items():
        node.stop(signal.SIGTERM)
        fleet.binaries[name] = stage.tollgate
        fleet.configure(name)
        fleet.start_node(name)
        fleet.wait_for_balancer(name)
        add_sessions()
    traffic.stop()
    spent_after = sum(spender.work(tool="scarce").outcome == "ok" for _ in range(SCARCE_CALLS_MAX))
    stage.report(f"long sessions were begun on {listing(begun)}")
    stage.expect(len(begun) == 2, "sessions were not begun on both releases")
    stage.report(f"a limit of {SCARCE_CALLS_MAX} admitted {spent_before} calls before the upgrade and {spent_after} after it")
    stage.expect((spent_before, spent_after) == (3, SCARCE_CALLS_MAX - 3), "the counter has not survived the upgrade")
    # The upgrade is not noted as a change, so no call at all may fail.
    verdicts.judge_calls(fleet, traffic)
    verdicts.judge_sessions(fleet, traffic)
