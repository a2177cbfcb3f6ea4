"""A program in a terminal of 80 columns, which a tmux server of its own provides."""

import time
import uuid
from collections.abc import Callable

from harness import Failed, happens
from harness.workplace import write
from user import User


class Terminal:
    def __init__(self, user: User, *command: str) -> None:
        self.user = user
        # `kill-server` returns before the server has ended, so an earlier terminal may still hold its socket.
        socket = user.stage.folder / f"tmux-{uuid.uuid4().hex[:8]}"
        self.command = ["tmux", "-u", "-f", "/dev/null", "-S", str(socket)]
        # The shell of the user nobody runs nothing.
        user.stage.variables |= {"SHELL": "/bin/sh", "LANG": "C.UTF-8"}
        self.tmux("new-session", "-d", "-x", "80", "-y", "40", *command)
        user.stage.callback(user.run, *self.command, "kill-server")

    def tmux(self, *arguments: str) -> str:
        done = self.user.run(*self.command, *arguments)
        if done.returncode:
            raise Failed(f"`tmux {arguments[0]}` failed, perhaps because the client has ended: {done.stderr}")
        return done.stdout

    def screen(self) -> str:
        return write(self.user.stage.folder / "screen.txt", self.tmux("capture-pane", "-p")).read_text()

    def wait_for(self, what: str, shows: Callable[[str], bool]) -> str:
        if found := happens(lambda: shows(screen := self.screen()) and [screen]):
            return found[0]
        raise Failed(f"the screen should show {what}:\n{self.screen()}")

    def press(self, *keys: str) -> None:
        for key in keys:
            # The clients take keys that come at once for pasted text.
            time.sleep(1)
            self.tmux("send-keys", key)
