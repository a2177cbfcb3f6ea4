"""The official conformance suites: what passes at the server itself passes through the gateway, scenario by scenario."""

import fnmatch
import re
import subprocess

import oauth
from harness import MODERN
from world import MODULES, NODE

SUITES = {
    "0.1": ("conformance-0.1", []),
    "0.2, sessions": ("conformance-0.2", ["--spec-version", "2025-11-25"]),
    "0.2, 2026": ("conformance-0.2", ["--spec-version", MODERN]),
    "0.2, all": ("conformance-0.2", []),
}

# Scenarios that cannot pass through the bridge, by the server behind it. Each of them must fail.
EXCLUDED = {
    "python-modern": [
        "resources-*subscribe",  # Not offered to Legacy clients.
        # The server's tools for these work in sessions alone. They pass at `both-ways`.
        "tools-call-sampling", "tools-call-elicitation", "elicitation-sep*"],
    "both-ways": ["resources-*subscribe"],
    "python-legacy": [
        "server-stateless",  # Two of its checks want error -32021, which from a Legacy server is -32603.
        # The server's tools for these do not work in sessions.
        *(f"input-required-result-{name}" for name in (
            "basic-*", "request-state", "multi*", "non-tool-request", "result-type", "tampered-state", "capability-check"))],
}

# The suite, the server that is asked directly, and the one that is asked through three nodes in turn: at its own
# path, or at `/mcp`.
RUNS = [
    *((suite, "python", "python") for suite in SUITES),
    *((suite, "python", "/mcp") for suite in SUITES),
    ("0.1", "everything-http", "everything-http"),
    ("0.1", "everything-http", "/mcp"),
    ("0.1", "python", "python-modern"),
    ("0.2, sessions", "python", "python-modern"),
    ("0.2, 2026", "python", "python-legacy"),
    ("0.2, sessions", "python", "both-ways"),
]


def scenarios(world, suite, url):
    """Whether each has passed."""
    package, options = SUITES[suite]
    results = world.folder / "results" / re.sub(r"\W+", "-", f"{suite} {url}")
    command = [NODE, MODULES / package / "dist/index.js", "server", "--url", url, "--suite", "all", "-o", results, *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600)
    found = {name: failed == "0" for name, failed in re.findall(r"^. (\S+): \d+ passed, (\d+) failed", done.stdout, re.MULTILINE)}
    if not any(found.values()):
        raise SystemExit(f"{suite} at {url}: no scenario has passed\n{done.stdout[-1_000:]}{done.stderr[-1_000:]}")
    return found


def check(world, only):
    """For each scenario what went wrong, or None."""
    runs = [(suite, f"/mcp before {server}", world.servers[server], world.alone[server]) if behind == "/mcp" else
            (suite, behind, world.servers[server], f"{world.ways['three nodes']}/{behind}")
            for suite, server, behind in RUNS if only in f"{suite} at {behind}"]
    jobs = list(dict.fromkeys((suite, url) for suite, _, *urls in runs for url in urls))
    # One after the other: scenarios change the server's lists.
    found = {job: scenarios(world, *job) for job in jobs}
    results = {}
    for suite, behind, *urls in runs:
        direct, through = (found[suite, url] for url in urls)
        print(f"{suite} at {behind}: {sum(direct.values())} of {len(direct)} scenarios directly, {sum(through.values())} through", flush=True)
        for name in filter(direct.get, direct):
            is_excluded = any(fnmatch.fnmatch(name, pattern) for pattern in EXCLUDED.get(behind, []))
            problem = "passes, but is excluded" if is_excluded else "fails through the gateway"
            results[f"{suite} at {behind}, {name}"] = problem if through.get(name, False) == is_excluded else None
    return results | oauth.check([NODE, str(MODULES / "conformance-0.2/dist/index.js")], world.tollgate, only)
