"""Starts `tollgate dashboard` at a terminal, and opens its link in Chromium through dashboard.mjs."""

import json
import os
import pty
import re
import select
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import (
    REPLY_SECONDS_MAX,
    TARGET,
    TESTS,
    Failed,
    Json,
    Stage,
    peers,
    require,
)

HERE = Path(__file__).resolve().parent
# The packages are those of daemon/tests/browser/run.
PACKAGES = TARGET / "browser"


def install() -> None:
    require("chromium")
    peers.packages(PACKAGES, TESTS / "browser/package.json", "--ignore-scripts")


def approve(stage: Stage, text: str) -> None:
    """Presses Approve for the waiting call that shows this text."""
    visit(stage, "approve", text)


def activity(stage: Stage) -> list[Json]:
    """The visible text of each row of Activity, under the headings of the columns."""
    rows: list[Json] = json.loads(visit(stage, "activity"))
    return rows


def visit(stage: Stage, *action: str) -> str:
    with served(stage) as link:
        return stage.output("node", HERE / "dashboard.mjs", *action, LINK=link, PACKAGES=str(PACKAGES),
                            CHROMIUM=str(shutil.which("chromium")))


@contextmanager
def served(stage: Stage) -> Iterator[str]:
    """Yields the one-time link, which the command prints only to a terminal."""
    screen, terminal = pty.openpty()
    process = subprocess.Popen([stage.tollgate, "dashboard"], cwd=stage.folder, env=stage.variables, stdin=terminal,
                               stdout=terminal, stderr=terminal)
    try:
        shown = b""
        while not (link := re.search(rb"(http://127\.0\.0\.1:\S+)\s", shown)):
            if not select.select([screen], [], [], REPLY_SECONDS_MAX)[0]:
                raise Failed(f"`tollgate dashboard` printed no link: {shown.decode()}")
            shown += os.read(screen, 4096)
        yield link[1].decode()
    finally:
        process.kill()
        process.wait()
        os.close(screen)
        os.close(terminal)
