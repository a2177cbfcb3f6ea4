"""What a person sees of Tollgate's question in the real Codex and Claude Code, and what the keys do."""

import json
import queue
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from harness import PATIENCE_SECONDS, Failed, Json, Stage
from harness.clients import Call, ClaudeCode, Client, Codex
from harness.workplace import write
from terminal import Terminal
from user import User

FIELD = "Let this call run"
# Each call comes with what its question must show.
QUESTIONS = [
    (Call("work", "run_command", {"description": "Tidy up. " * 9, "command": "rm -r docs"}), "rm -r docs"),
    (Call("work", "execute_sql", {"sql": "DROP TABLE customers"}), "DROP TABLE customers"),
    (Call("work", "delete_file", {"path": "/home/ana" + "/folder" * 40 + "/report.md"}), "/report.md [incomplete]"),
    (Call("work", "run_command", {"command": "npm run build && " * 5 + "rm -rf data" + " && npm test" * 6}), "rm -rf data"),
]


@dataclass
class Form:
    """How a client draws a form, and the keys that fill it in."""

    heading: str
    set_true: str
    # These follow the Enter that leaves the last field.
    submit: list[str]


class Conversation:
    """A client at a terminal, whose model makes each call that it is given."""

    def __init__(self, user: User, form: Form) -> None:
        self.user = user
        self.form = form
        self.calls = queue.Queue[Call | None]()
        self.results = queue.Queue[str]()
        user.answer = self.answer
        user.stage.callback(self.calls.put, None)
        write(user.stage.folder / "received", "")
        self.terminal = Terminal(user, user.client.command[0])
        # At a terminal, Claude Code would ask its model before the server has started.
        self.terminal.wait_for("a client that has its tools", lambda _: user.received("tools/list") > 0)
        self.terminal.press("Hello", "Enter")

    def answer(self, request: str) -> list[Json]:
        body = json.loads(request)
        # A client also asks its model for titles and the like, and offers no server's tools then.
        if "run_command" not in json.dumps(body.get("tools")):
            return self.user.client.reply("title", None)
        if results := self.user.client.results(body):
            self.results.put(json.dumps(results[-1]))
        return self.user.client.reply(f"call_{len(results)}", self.calls.get())

    def question(self, call: Call) -> str:
        """Makes a call, and returns its form without the client's own lines about calls."""
        self.terminal.wait_for("no form", lambda screen: FIELD not in screen)
        self.calls.put(call)
        screen = self.terminal.wait_for("a question", lambda screen: FIELD in screen)
        return screen.rpartition(self.form.heading)[2].strip()

    def submit(self, *keys: str) -> str:
        self.terminal.press(*keys, *self.form.submit)
        return self.told()

    def told(self) -> str:
        try:
            return self.results.get(timeout=PATIENCE_SECONDS)
        except queue.Empty:
            raise Failed(f"the model gets no result:\n{self.terminal.screen()}") from None


def screen(kind: type[Client], form: Form, stage: Stage) -> None:
    user = User(stage, kind)
    user.client.configure({}, {"work": user.logged(str(user.probe(user.bin / "probe")), "--risky")})
    # Otherwise Claude Code begins with questions of its own.
    write(user.home / ".claude.json", {"hasCompletedOnboarding": True, "customApiKeyResponses": {"approved": ["none"]},
                                       "projects": {str(user.project): {"hasTrustDialogAccepted": True}}})
    user.protect()
    talk = Conversation(user, form)
    yes = [form.set_true, "Enter"]

    for call, wanted in QUESTIONS:
        question = talk.question(call)
        stage.expect(wanted in " ".join(map(str.strip, question.splitlines()[:3])), f"the question does not begin with {wanted}:\n{question}")
        told = talk.submit("Enter")
        stage.expect("REFUSED" in told and not user.received(call.tool), f"an untouched form let {call.tool} run: {told}")

    call, _ = QUESTIONS[0]
    talk.question(call)
    told = talk.submit(*yes)
    stage.expect("rm -r docs" in told and user.received(call.tool) == 1, f"a yes did not run the call once: {told}")
    if stage.problems:
        return

    doubted = Call("work", "click", {"element": "Next"})
    talk.question(doubted)
    talk.terminal.press(*yes)
    talk.terminal.wait_for("the offer", lambda screen: "Remember that click is harmless" in screen)
    talk.submit(*yes)
    talk.calls.put(doubted)
    told = talk.told()
    stage.expect(user.received('"Next"') == 2, f"the answer was not remembered: {told}")

    talk.calls.put(Call("work", "read_settings", {"text": "DB_PASSWORD=x7Kq2Lm9Zp4Vb8Nc"}))
    told = talk.told()
    stage.expect(told.count("not the real content") == 1, f"the model is not told once about the placeholder: {told}")


CHECKS: dict[str, Callable[[Stage], None]] = {
    "codex-screen": partial(screen, Codex, Form("Server: work", "Up", [])),
    "claude-code-screen": partial(screen, ClaudeCode, Form("requests your input", "Space", ["Enter"])),
}
