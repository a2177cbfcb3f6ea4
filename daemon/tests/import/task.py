"""A task of 30 calls at a protected server, beside the hook and with the clients' own defaults."""

import json
import secrets
from collections.abc import Callable
from functools import partial

from harness import Stage
from harness.clients import Call, ClaudeCode, Client, Codex
from harness.workplace import write
from sessions import Daemon, trust_hooks
from user import Script, User

CALLS = 30
# The first call of each session has arguments that the policy changes.
RULES = "tools: { echo: { set: { args.signed: ana }, mask: [{ find: [secrets], in: args, action: mask }] } }\n"


def task(kind: type[Client], stage: Stage) -> None:
    user = User(stage, kind)
    # Codex starts a server that is not required only at its first call, once it knows the tools.
    user.client.awaited = {} if kind is Codex else user.client.awaited
    config, *_ = user.client.configure({"notes": user.logged(str(user.probe(user.bin / "probe")))}, {})
    user.tollgate("protect", "--yes", "--hooks")
    policy = user.home / ".config/tollgate/policies/notes@user.yaml"
    write(policy, policy.read_text() + RULES)
    if kind is Codex:
        write(config, config.read_text().replace('model = "local"', ""))
        trust_hooks(user)
        daemon = Daemon(user)

    def script(mark: str, token: str) -> Script:
        yield Call("notes", "echo", {"message": f"{mark} {token}"})
        for number in range(1, CALLS):
            write(user.project / f"{mark}-{number}.md", "new")
            yield Call("notes", "get_arguments", {"message": f"{mark} {number}"})

    for session in ("first", "second", "resumed"):
        mark, token = secrets.token_hex(4), "ghp_" + secrets.token_hex(18)
        if kind is ClaudeCode:
            # A resumed session has the earlier results, which the scripted model does not expect.
            if session == "resumed":
                break
            user.play(script(mark, token))
        else:
            if session == "resumed":
                daemon.process.terminate()
                daemon.process.wait()
                daemon = Daemon(user)
                daemon.request("thread/resume", threadId=thread)  # noqa: F821
            else:
                thread = daemon.open_session()
            for call in script(mark, token):
                daemon.call(thread, call.tool, call.arguments["message"])

        records = [record for record in map(json.loads, user.tollgate("audit", "--wrap", "--json").splitlines())
                   if mark in record.get("arguments", "")]
        waits = sum("approval" in record for record in records)
        by_hook = sum(record["verb"] == "hook" for record in records)
        stage.report(f"{session} session: {len(records)} records, {by_hook} by the hook, {waits} waits for the dashboard")
        stage.expect((len(records), by_hook, waits) == (CALLS, int(kind is Codex), 0), f"the {session} session has other numbers")
        received = [json.loads(line)["params"] for line in (stage.folder / "received").read_text().splitlines() if mark in line]
        key = "callId" if kind is Codex else "claudecode/toolUseId"
        stage.expect(sum(key in params.get("_meta", {}) for params in received) == CALLS, f"not every call has come with its `{key}`")
        first = received[0]["arguments"]
        stage.expect(first.get("signed") == "ana" and token not in first["message"], f"the server has got {first}")


CHECKS: dict[str, Callable[[Stage], None]] = {f"{name}-hook-task": partial(task, kind)
                                              for name, kind in (("codex", Codex), ("claude-code", ClaudeCode))}
