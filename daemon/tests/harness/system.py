"""Paths, commands, ports and waiting."""

import contextlib
import os
import secrets
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

TESTS = Path(__file__).resolve().parents[1]
ROOT = TESTS.parents[1]
TARGET = ROOT / "target"
# This only ends a check that hangs.
PATIENCE_SECONDS = 180

_given_ports = set[int]()


class Failed(Exception):
    """Says why a check cannot go on."""


def require(*programs: str) -> None:
    """Exits with the status by which .ci/long knows a check that cannot run."""
    if missing := [program for program in programs if not shutil.which(program)]:
        print(f"FAILED: install {', '.join(missing)} for these checks", file=sys.stderr)
        sys.exit(os.EX_UNAVAILABLE)


def run(*command: object, stdin: str = "", cwd: Path | None = None,
        env: Mapping[str, str] | None = None) -> str:
    """Returns the output of a command that must succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=cwd, env=env, input=stdin, capture_output=True, text=True,
                          timeout=1_200, check=False)
    if done.returncode:
        said = done.stdout[-1000:] + done.stderr[-3000:]
        raise Failed(f"`{' '.join(words[:3])}` exited with {done.returncode}: {said}")
    return done.stdout


def free_port() -> int:
    """Returns a port below those that the system gives to connections, and never the same twice."""
    while True:
        port = 20_000 + secrets.randbelow(10_000)
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            if port not in _given_ports:
                _given_ports.add(port)
                return port


def listens(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def happens(look: Callable[[], Any], seconds: float = PATIENCE_SECONDS) -> Any:
    """Looks until it finds something true or gives up, and returns the last result."""
    began = time.monotonic()
    while not (found := look()) and (waited := time.monotonic() - began) < seconds:
        # Many looks start a process, so a long wait looks less often.
        time.sleep(min(0.05 + waited / 10, 1))
    return found


def eventually(what: str, look: Callable[[], Any], seconds: float = PATIENCE_SECONDS,
               despite: tuple[type[Exception], ...] = ()) -> Any:
    """Like `happens`, but giving up fails the check. The errors in `despite` mean "not yet"."""
    last_error = ""

    def attempt() -> Any:
        nonlocal last_error
        try:
            return look()
        except despite as error:
            last_error = f" (last error: {error})"
            return None

    if found := happens(attempt, seconds):
        return found
    raise Failed(f"it never came to this: {what}{last_error}")
