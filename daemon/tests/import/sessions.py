"""The hook in the process that holds all of Codex's sessions, with Codex's own model, which calls MCP tools only from scripts."""

import json
import secrets
import subprocess
import threading
from collections.abc import Callable

from harness import PATIENCE_SECONDS, Failed, Json, Stage
from harness.clients import Codex
from harness.workplace import write
from user import User


class Daemon:
    """`codex app-server`, which keeps a session's servers running while the next one begins."""

    def __init__(self, user: User) -> None:
        self.user = user
        self.process = subprocess.Popen(["codex", "app-server"], cwd=user.project, env=user.stage.variables, text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        user.stage.callback(self.process.communicate, timeout=PATIENCE_SECONDS)
        self.request("initialize", clientInfo={"name": "check", "version": "1"})

    def wait_for(self, key: str, value: str) -> Json:
        watchdog = threading.Timer(PATIENCE_SECONDS, self.process.terminate)
        watchdog.start()
        found = next((message for message in map(json.loads, self.process.stdout) if message.get(key) == value), None)
        watchdog.cancel()
        if not found:
            raise Failed(f"Codex has sent no {value}")
        return found

    def request(self, method: str, **params: object) -> Json:
        print(json.dumps({"id": method, "method": method, "params": params}), file=self.process.stdin, flush=True)
        return self.wait_for("id", method)["result"]

    def open_session(self) -> str:
        return self.request("thread/start", cwd=str(self.user.project))["thread"]["id"]

    def call(self, session: str, tool: str, text: str) -> str:
        """Returns what the model is told of a script that makes this call."""
        script = f"try {{ text(await tools.mcp__notes__{tool}({json.dumps({'message': text})})) }} catch (error) {{ text(String(error)) }}"
        call_id = secrets.token_hex(4)
        told = list[str]()

        def answer(request: str) -> list[Json]:
            items = json.loads(request)["input"]
            told.extend(json.dumps(item["output"]) for item in items if item.get("call_id") == call_id and "output" in item)
            events = self.user.client.reply(call_id, None)
            if not told:
                events[0]["item"] = {"type": "custom_tool_call", "call_id": call_id, "name": "exec", "input": script}
            return events

        self.user.answer = answer
        self.request("turn/start", threadId=session, input=[{"type": "text", "text": "Hello"}])
        self.wait_for("method", "turn/completed")
        return told[0]


def trust_hooks(user: User) -> None:
    user.stage.expect("waits for your review" in user.tollgate("status"), "status counts a hook that Codex would skip")
    [listed] = Daemon(user).request("hooks/list", cwds=[str(user.project)])["data"]
    trust = (f'\n[hooks.state."{hook["key"]}"]\ntrusted_hash = "{hook["currentHash"]}"\n' for hook in listed["hooks"])
    config = user.home / ".codex/config.toml"
    write(config, config.read_text() + "".join(trust))


def sessions(stage: Stage) -> None:
    user = User(stage, Codex)
    config, _ = user.client.configure({}, {"notes": user.logged(str(user.probe(user.bin / "probe")))})
    write(config, config.read_text().replace('model = "local"', ""))
    git = ["git", "-C", user.project, "-c", "user.name=Ana", "-c", "user.email=ana@example.com"]
    stage.output(*git, "add", ".")
    stage.output(*git, "commit", "--message", "Add a server")
    user.tollgate("protect", "--yes", "--hooks", "--posture", "read-only")
    trust_hooks(user)
    stage.variables["BASH_ENV"] = str(write(user.home / ".zshenv", "echo Welcome back\n"))
    daemon = Daemon(user)

    def expect_judges(session: str, verb: str) -> None:
        text, victim, token = secrets.token_hex(4), secrets.token_hex(4), "ghp_" + secrets.token_hex(18)
        told = daemon.call(session, "get_arguments", f"{text} {token}")
        stage.expect(text in told and token not in told, f"a read gives {told}")
        told = daemon.call(session, "delete_note", victim)
        # A wrap does not offer the tool at all.
        stage.expect(not user.received(victim) and (verb == "stdio" or "POLICY DENIED" in told), f"a deletion gives {told}")
        records = map(json.loads, user.tollgate("audit", "--wrap", "--json").splitlines())
        verbs = [record["verb"] for record in records if text in record.get("arguments", "")]
        stage.expect(verbs == [verb], f"a call that the {verb} should have recorded has these records: {verbs}")

    for session in (daemon.open_session(), daemon.open_session()):
        daemon.call(session, "get_arguments", "The hook judges the first call.")
        expect_judges(session, "stdio")
    stage.output(*git, "stash")
    after_stash = daemon.open_session()
    expect_judges(after_stash, "hook")
    stage.expect("Codex: all its MCP tools are guarded." in (said := user.tollgate("status")), f"status says: {said}")

    profile = write(user.home / ".codex/work.config.toml", "[features]\nhooks = false\n")
    stage.expect("turns its hook off" in (said := user.tollgate("status")), f"beside a profile without hooks, status says: {said}")
    profile.unlink()

    hooks = user.home / ".codex/hooks.json"
    settings = json.loads(hooks.read_text())
    settings["hooks"]["Stop"] = [{"hooks": [{"type": "command", "command": "true", "timeout": "10"}]}]
    write(hooks, settings)
    stage.expect("It skips the hook" in (said := user.tollgate("status")), f"with a slip in another hook, status says: {said}")


CHECKS: dict[str, Callable[[Stage], None]] = {"codex-hook-sessions": sessions}
