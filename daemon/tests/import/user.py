"""A user of `tollgate protect`, who runs a real client with a scripted model and answers approvals."""

import json
import os
import pty
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dashboard
from harness import Failed, Json, Stage
from harness.clients import Call, Client
from harness.workplace import Workplace, write

# A script yields the calls of the model, and is sent what the model is told of each.
Script = Generator[Call, str, None]
# An answer is what a person does with an open approval.
Answer = Callable[[Json], None]


class User(Workplace):
    """Someone with `tollgate` in their PATH, a client, and a repository."""

    def __init__(self, stage: Stage, kind: type[Client]) -> None:
        if os.geteuid() == 0:
            raise Failed("this check must run as an ordinary user")
        super().__init__(stage)
        self.client = kind(self)
        self.bin = stage.folder / "bin"
        self.bin.mkdir()
        (self.bin / "tollgate").symlink_to(stage.tollgate)
        stage.variables["PATH"] = f"{self.bin}:{stage.variables['PATH']}"
        stage.output("git", "init", "--quiet", self.project)

    def probe(self, path: Path) -> Path:
        write(path, f"#!{sys.executable} -IS\n{Path(__file__).with_name('probe.py').read_text()}").chmod(0o755)
        return path

    def run(self, *command: str, stdin: int = subprocess.DEVNULL) -> subprocess.CompletedProcess[str]:
        # A shell sets PWD, and the clients fill it in.
        return subprocess.run(command, cwd=self.project, env=self.stage.variables | {"PWD": str(self.project)}, stdin=stdin,
                              capture_output=True, text=True, timeout=300, check=False)

    def tollgate(self, *arguments: str, stdin: int = subprocess.DEVNULL) -> str:
        done = self.run("tollgate", *arguments, stdin=stdin)
        if done.returncode:
            raise Failed(f"`tollgate {' '.join(arguments)}` exited with {done.returncode}: {done.stderr[-1000:]}")
        return done.stdout

    def protect(self) -> dict[str, Json]:
        servers = {server["name"]: server for server in json.loads(self.tollgate("protect", "--yes", "--json"))["servers"]}
        for server in servers.values():
            self.stage.expect(server["state"] == "new", f"an entry was not protected: {server}")
        return servers

    def play(self, script: Script) -> None:
        """Runs the client once, with a model that follows the script."""
        made = 0
        has_ended = False
        errors = list[Exception]()

        def answer(request: str) -> list[Json]:
            nonlocal made, has_ended
            body = json.loads(request)
            call = None
            # A client also asks its model for titles and the like, and offers no tools then.
            if body.get("tools") and not has_ended:
                try:
                    call = script.send(json.dumps(self.client.results(body)[made - 1])) if made else next(script)
                    made += 1
                except StopIteration:
                    has_ended = True
                except Exception as error:  # noqa: BLE001
                    errors.append(error)
            return self.client.reply(f"call_{made}", call)

        self.answer = answer
        done = self.run(*self.client.command)
        write(self.stage.folder / "client.log", done.stdout + done.stderr)
        if errors:
            raise errors[0]
        if not has_ended or done.returncode:
            raise Failed(f"the client exited with {done.returncode} after {made} calls: {(done.stdout + done.stderr)[-1000:]}")

    def logged(self, *command: str) -> Json:
        """An entry that notes all that its server receives."""
        log = shlex.quote(str(self.stage.folder / "received"))
        return {"command": "sh", "args": ["-c", f"tee -a {log} | {shlex.join(command)}"]} | self.client.awaited

    def deleting_servers(self) -> dict[str, Json]:
        """A client is asked in another way in each era, so there is a server of each."""
        return {"crm": self.logged("tollgate", "demo", "server", "--stdio"), "notes": self.logged(str(self.probe(self.bin / "probe")))}

    def received(self, text: str) -> int:
        return (self.stage.folder / "received").read_text().count(text)

    def open_approval(self, text: str) -> Json | None:
        """The approval that is open for the call that has this text in its arguments."""
        # The journey checks by itself that the list works before any call has waited.
        listed = self.run("tollgate", "approvals", "list", "--json")
        for approval in [] if listed.returncode else json.loads(listed.stdout)["approvals"]:
            if approval["state"] == "open" and text in approval["arguments"]:
                self.stage.expect(not self.received(text), f"{approval['tool']} reached its server before the approval")
                return approval
        return None

    def approve_by_command(self, approval: Json) -> None:
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, b"y\n")
            self.tollgate("approvals", "approve", approval["id"], stdin=terminal)
        finally:
            os.close(keyboard)
            os.close(terminal)

    def approve_in_browser(self, approval: Json) -> None:
        [value] = json.loads(approval["arguments"]).values()
        dashboard.approve(self.stage, value)

    def refuse(self, approval: Json) -> None:
        self.tollgate("approvals", "refuse", approval["id"])

    def approve(self, text: str) -> bool:
        """Approves the open call that has this text in its arguments, and says whether there was one."""
        if approval := self.open_approval(text):
            self.approve_by_command(approval)
        return approval is not None

    def call_and_answer(self, call: Call, text: str, answer: Answer) -> Generator[Call, str, str]:
        """Makes a call that must wait for an approval, answers that, and returns what the model is told."""
        has_returned = threading.Event()

        def answer_when_asked() -> bool:
            while not has_returned.wait(0.5):
                if approval := self.open_approval(text):
                    try:
                        answer(approval)
                    except Failed:
                        # A client of the newer era would go on calling, and its timeout would hide this failure.
                        self.refuse(approval)
                        raise
                    return True
            return False

        with ThreadPoolExecutor() as pool:
            was_asked = pool.submit(answer_when_asked)
            try:
                told = yield call
            finally:
                has_returned.set()
        self.stage.expect(was_asked.result(), f"{call.tool} did not wait for an approval, and the model is told {told}")
        return told
