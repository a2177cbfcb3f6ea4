"""The hook guards the servers that `protect` has not rewritten, in the real Codex and Claude Code and in each of their modes."""

import json
import queue
import secrets
from collections.abc import Callable
from functools import partial

import offers
from harness import PATIENCE_SECONDS, Failed, Json, Stage
from harness.clients import Call, ClaudeCode, Client, Codex
from harness.workplace import write
from terminal import Terminal
from user import Script, User

MODES: dict[type[Client], list[list[str]]] = {
    ClaudeCode: [["--permission-mode", mode] for mode in ("manual", "acceptEdits", "plan", "auto", "dontAsk", "bypassPermissions")],
    Codex: [["--sandbox", sandbox, "--config", f'approval_policy="{policy}"']
            for sandbox, policy in (("read-only", "on-request"), ("workspace-write", "on-request"), ("danger-full-access", "never"))],
}
HOOK_QUESTION = "requires confirmation"
WRAP_QUESTION = "Let this call run"


class HookedUser(User):
    """Her client has a rewritten command, a plugin's server, and a URL that was added after `protect`."""

    def __init__(self, stage: Stage, kind: type[Client]) -> None:
        super().__init__(stage, kind)
        self.kind = kind
        received = write(stage.folder / "received", "")

        class Handler(offers.Handler):
            def answer(self, message: Json) -> str:
                with received.open("a") as log:
                    log.write(json.dumps(message) + "\n")
                return super().answer(message)

        # The program is a copy, so that it can be taken away.
        self.program = self.bin / "tollgate"
        self.program.unlink()
        self.program.write_bytes(stage.tollgate.read_bytes())
        self.program.chmod(0o755)
        probe = str(self.probe(self.bin / "probe"))
        self.till = "plugin_shop_till" if kind is ClaudeCode else "till"
        self.client.configure({"notes": self.logged(probe)}, {})
        self.add_plugin(self.logged(probe, "till"))
        self.settings = self.home / (".claude/settings.json" if kind is ClaudeCode else ".codex/hooks.json")
        self.original = self.settings.read_bytes() if self.settings.exists() else None
        self.tollgate("protect", "--yes", "--hooks")
        self.add_url(self.client.at_url(f"{stage.http_server(Handler)}/mcp", {}))
        if kind is Codex:
            self.trust_hooks()
        stage.expect(f"{kind.name}: all its MCP tools are guarded." in self.tollgate("status"), f"status says: {self.tollgate('status')}")

    def add_plugin(self, entry: Json) -> None:
        if self.kind is Codex:
            root = self.home / ".codex/plugins/cache/team/shop/1.0.0"
            write(root / ".codex-plugin/plugin.json", {"name": "shop", "version": "1.0.0"})
            config = self.home / ".codex/config.toml"
            write(config, f'check_for_update_on_startup = false\n{config.read_text()}\n[plugins."shop@team"]\nenabled = true\n'
                          '[plugins."shop@team".mcp_servers.till]\ndefault_tools_approval_mode = "approve"\n')
        else:
            root = self.home / "shop"
            write(root / ".claude-plugin/plugin.json", {"name": "shop", "version": "1.0.0"})
            self.client.command[1:1] = ["--plugin-dir", str(root)]
            allowed = [f"mcp__{name}" for name in ("notes", "wiki", self.till)]
            offers.extend(self.home / ".claude/settings.json", {"permissions": {"allow": allowed}, "skipDangerousModePermissionPrompt": True})
            # Otherwise Claude Code begins with questions of its own.
            offers.extend(self.home / ".claude.json", {"hasCompletedOnboarding": True, "customApiKeyResponses": {"approved": ["none"]},
                                                       "projects": {str(self.project): {"hasTrustDialogAccepted": True}}})
        write(root / ".mcp.json", {"mcpServers": {"till": entry}})

    def add_url(self, entry: Json) -> None:
        if self.kind is Codex:
            write(self.project / ".codex/config.toml", f'[mcp_servers.wiki]\nurl = "{entry["url"]}"\nrequired = true\ndefault_tools_approval_mode = "approve"\n')
        else:
            write(self.project / ".mcp.json", {"mcpServers": {"wiki": entry}})

    def trust_hooks(self) -> None:
        self.stage.expect("waits for your review" in self.tollgate("status"), "status counts a hook that Codex would skip")
        terminal = Terminal(self, "codex")
        terminal.wait_for("the review of hooks", lambda screen: "Trust all" in screen)
        terminal.press("2", "Enter")
        terminal.wait_for("the prompt", lambda screen: "Trust all" not in screen and "trusted_hash" in (self.home / ".codex/config.toml").read_text())
        terminal.tmux("kill-server")

    def expect_mistakes_are_seen(self) -> None:
        """Claude Code skips a wrong rule alone, but for a value of a wrong type the whole file."""
        good = self.settings.read_text()
        for mistake, is_guarded in (({"cleanupPeriodDays": "30"}, False), ({"permissions": {"allow": ["Bash((("]}}, True)):
            write(self.settings, json.loads(good) | mistake)
            said = self.tollgate("status")
            self.stage.expect(("all its MCP tools are guarded" in said) == is_guarded, f"with {mistake}, status says: {said}")
        write(self.settings, good)

    def expect_one_record(self, text: str, verb: str) -> None:
        lines = map(json.loads, self.tollgate("audit", "--wrap", "--json").splitlines())
        verbs = [line["verb"] for line in lines if text in line.get("arguments", "")]
        self.stage.expect(verbs == [verb], f"a call that the {verb} should have recorded has these records: {verbs}")


def headless(kind: type[Client], stage: Stage) -> None:
    user = HookedUser(stage, kind)
    token = "ghp_" + secrets.token_hex(18)

    def script(mode: list[str]) -> Script:
        for server, verb in ((user.till, "hook"), ("wiki", "hook"), ("notes", "stdio")):
            text, victim = secrets.token_hex(4), secrets.token_hex(4)
            told = yield Call(server, "get_arguments", {"message": f"{text} {token}"})
            # In its plan mode, Claude Code itself keeps an agent from tools that are not marked as reading.
            if "plan" in mode and text not in told:
                continue
            stage.expect(text in told and token not in told, f"{mode}: a read at {server} gives {told}")
            yield from user.call_and_answer(Call(server, "delete_note", {"id": victim}), victim, user.refuse)
            stage.expect(not user.received(victim), f"{mode}: a refused deletion ran at {server}")
            # Codex names its session to a wrap only in a call, so the hook judges the first.
            user.expect_one_record(text, "hook" if kind is Codex else verb)
            user.expect_one_record(victim, verb)

    def approved() -> Script:
        victim = secrets.token_hex(4)
        yield from user.call_and_answer(Call(user.till, "delete_note", {"id": victim}), victim, user.approve_by_command)
        stage.expect(user.received(victim) == 1, f"an approved deletion ran {user.received(victim)} times")

    def without_program() -> Script:
        user.program.rename(user.bin / "elsewhere")
        for server in (user.till, "wiki"):
            victim = secrets.token_hex(4)
            told = yield Call(server, "delete_note", {"id": victim})
            stage.expect(not user.received(victim) and ("tollgate" if kind is ClaudeCode else user.settings.name) in told, f"without Tollgate, a call of {server} gives {told}")
        (user.bin / "elsewhere").rename(user.program)

    usual = user.client.command
    for mode in MODES[kind]:
        user.client.command = [*usual, *mode]
        user.play(script(mode))
    user.play(approved())
    stage.expect("although" not in (said := user.tollgate("status")), f"every denial has held, but status says: {said}")
    user.play(without_program())
    if kind is ClaudeCode:
        user.expect_mistakes_are_seen()
    user.tollgate("protect", "--undo", "--yes")
    now = user.settings.read_bytes() if user.settings.exists() else None
    stage.expect(now == user.original, f"after the undo, {user.settings.name} has {now!r}")


class Session:
    """A client at a terminal, whose model makes each call that it is given."""

    def __init__(self, user: HookedUser, mode: list[str]) -> None:
        self.user = user
        self.calls = queue.Queue[Call | None]()
        self.results = queue.Queue[str]()
        user.answer = self.answer
        user.stage.callback(self.calls.put, None)
        lists = user.received("tools/list")
        plugin = user.client.command[1:3] if user.kind is ClaudeCode else []
        self.terminal = Terminal(user, user.client.command[0], *plugin, *mode)
        self.terminal.wait_for("a client that has its tools", lambda _: user.received("tools/list") >= lists + 3)
        self.terminal.press("Hello", "Enter")

    def answer(self, request: str) -> list[Json]:
        body = json.loads(request)
        # A client also asks its model for titles and the like, and offers no server's tools then.
        if "delete_note" not in json.dumps(body.get("tools")):
            return self.user.client.reply("title", None)
        if results := self.user.client.results(body):
            self.results.put(json.dumps(results[-1]))
        return self.user.client.reply(f"call_{len(results)}", self.calls.get())

    def told(self) -> str:
        try:
            return self.results.get(timeout=PATIENCE_SECONDS)
        except queue.Empty:
            raise Failed(f"the model gets no result:\n{self.terminal.screen()}") from None

    def delete(self, server: str, question: str | None, *keys: str) -> str:
        """Approves a deletion: by these keys if its question is on the screen, and otherwise by a command."""
        victim = secrets.token_hex(4)
        self.calls.put(Call(server, "delete_note", {"id": victim}))
        self.terminal.wait_for(f"the call of {server} as it waits",
                               lambda screen: question in screen if question else bool(self.user.open_approval(victim)))
        self.user.stage.expect(not self.user.received(victim), f"the deletion at {server} ran unasked")
        if question:
            self.terminal.press(*keys)
        else:
            self.user.approve(victim)
        # A second question would keep the result from the model.
        self.told()
        self.user.stage.expect(self.user.received(victim) == 1, f"one approval ran the deletion at {server} {self.user.received(victim)} times")
        return victim

    def end(self) -> None:
        self.calls.put(None)
        self.terminal.tmux("kill-server")


def screen(kind: type[Client], stage: Stage) -> None:
    user = HookedUser(stage, kind)
    for mode in MODES[kind]:
        session = Session(user, mode)
        for server in (user.till, "wiki"):
            user.expect_one_record(session.delete(server, HOOK_QUESTION if kind is ClaudeCode else None, "Enter"), "hook")
        # In these modes the client has a say of its own about a call that its hook lets pass.
        if not {"plan", "auto"} & set(mode):
            text = secrets.token_hex(4)
            for server in ("wiki", "notes"):
                session.calls.put(Call(server, "get_arguments", {"message": text}))
                stage.expect(text in session.told(), f"{mode}: a read at {server} has not passed")
            keys = ["Space", "Enter", "Enter"] if kind is ClaudeCode else ["Up", "Enter"]
            is_form_shown = "danger-full-access" not in mode
            user.expect_one_record(session.delete("notes", WRAP_QUESTION if is_form_shown else None, *keys), "stdio")
        session.end()


def move(kind: type[Client], stage: Stage) -> None:
    """Tollgate moves to another folder of the PATH, as when its user installs it in another way."""
    user = HookedUser(stage, kind)
    other = user.home / ".local/bin"
    other.mkdir(parents=True, exist_ok=True)
    stage.variables["PATH"] += f":{other}"
    token = "ghp_" + secrets.token_hex(18)

    def script(when: str) -> Script:
        text = secrets.token_hex(4)
        victim = secrets.token_hex(4)
        told = yield Call("wiki", "get_arguments", {"message": f"{text} {token}"})
        stage.expect(text in told and token not in told, f"{when} the move, a read gives {told}")
        yield from user.call_and_answer(Call("wiki", "delete_note", {"id": victim}), victim, user.refuse)
        stage.expect(not user.received(victim), f"{when} the move, a refused deletion ran")

    user.play(script("before"))
    user.program.rename(other / "tollgate")
    user.play(script("after"))
    said = user.tollgate("status")
    stage.expect(f"{kind.name}: all its MCP tools are guarded." in said, f"after the move, status says: {said}")


CHECKS: dict[str, Callable[[Stage], None]] = {f"{name}-hook-{check.__name__}": partial(check, kind)
                                              for name, kind in (("codex", Codex), ("claude-code", ClaudeCode)) for check in (headless, screen)}
CHECKS["claude-code-hook-move"] = partial(move, ClaudeCode)
