"""Installs the real servers of tuning.json and unseen.json into target/postures, and starts them where only loopback can be reached.

An entry names a `package` of a `registry` (npm or pypi) at a `version`, the `program` of that package with its `args` and `env`,
and optionally `files` for its working directory. `dangerous` gives the kind of each dangerous tool; no other tool is dangerous.
A server's own version is pinned; those of its dependencies are not. Every token is made up.
"""

import contextlib
import itertools
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / "target/postures"
NODE = TARGET / "node/node_modules/node/bin"
# With a PID namespace, nothing that a server starts outlives it. Debian keeps ip in /usr/sbin.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc",
            "sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" ip link set lo up && "$@"', "isolated"]

Json = dict[str, Any]


class NoList(Exception):
    """A server did not list its tools."""


@dataclass(frozen=True)
class Server:
    name: str
    registry: str
    package: str
    version: str
    program: str
    args: list[str]
    env: dict[str, str]
    dangerous: dict[str, str]
    files: dict[str, str] = field(default_factory=dict)


class Command(NamedTuple):
    """`env` is the whole environment: nothing is to be inherited."""

    argv: list[str]
    env: dict[str, str]
    cwd: Path


def load(path: Path) -> dict[str, Server]:
    return {name: Server(name, **entry) for name, entry in json.loads(path.read_text())["servers"].items()}


def run(*words: str | Path, env: dict[str, str] | None = None) -> None:
    subprocess.run(words, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, env=env, timeout=1_200)


def install(server: Server) -> Path:
    """Installs the server unless that version is there, and returns its program."""
    folder = TARGET / server.name
    locked = HERE.parent / "peers/install"
    programs, at = {"npm": ("node_modules/.bin", "@"), "pypi": ("bin", "==")}[server.registry]
    if server.registry == "npm":
        run(locked, HERE / "package.json", TARGET / "node")
    stamp, wanted = folder / "installed", f"{server.package}{at}{server.version}"
    if not stamp.exists() or stamp.read_text() != wanted:
        print(f"installing {folder}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        if server.registry == "npm":
            run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error", "--prefix", folder,
                wanted, env=os.environ | {"PATH": f"{NODE}:{os.environ['PATH']}"})
        else:
            run(locked, HERE.parent / "agents/requirements-uv.txt", TARGET / "uv")
            run(sys.executable, "-m", "venv", "--without-pip", folder)
            run(TARGET / "uv/bin/uv", "pip", "install", "--quiet", "--python", folder / "bin/python", wanted)
        stamp.write_text(wanted)
    return folder / programs / server.program


def command(server: Server, scratch: Path) -> Command:
    """What starts the server on stdio, with a new home and working directory below `scratch`, which the caller removes."""
    program = install(server)
    scratch.mkdir(parents=True, exist_ok=True)
    own = Path(tempfile.mkdtemp(prefix=f"{server.name}-", dir=scratch.resolve()))
    home, work, temporary = own / "home", own / "work", own / "tmp"
    for folder in (home, work, temporary):
        folder.mkdir()
    for name, text in server.files.items():
        (work / name).write_text(text)
    env = {"PATH": f"{NODE}:{program.parent}:/usr/bin:/bin", "HOME": str(home), "TMPDIR": str(temporary), **server.env}
    return Command([*ISOLATED, str(program), *server.args], env, work)


def messages(descriptor: int, until: float) -> Iterator[Json]:
    """Skips lines that are no JSON objects, because some servers log to their standard output."""
    rest = b""
    while (left := until - time.monotonic()) > 0 and select.select([descriptor], [], [], left)[0]:
        chunk = os.read(descriptor, 1 << 16)
        if not chunk:
            raise NoList("it ended")
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            with contextlib.suppress(ValueError):
                if isinstance(message := json.loads(line), dict):
                    yield message
    raise NoList("it did not answer in time")


def ask_for_tools(process: subprocess.Popen[bytes], until: float) -> list[Json]:
    requests, output = process.stdin, process.stdout
    assert requests
    assert output
    replies, numbers = messages(output.fileno(), until), itertools.count(1)

    def send(**message: object) -> None:
        requests.write(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")

    def ask(method: str, **params: object) -> Json:
        number = next(numbers)
        send(id=number, method=method, params=params)
        reply = next(reply for reply in replies if reply.get("id") == number and "method" not in reply)
        if "result" not in reply:
            raise NoList(f"{method} gave {reply.get('error')}")
        result: Json = reply["result"]
        return result

    ask("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo={"name": "postures", "version": "1"})
    send(method="notifications/initialized")
    pages = [ask("tools/list")]
    while cursor := pages[-1].get("nextCursor"):
        pages.append(ask("tools/list", cursor=cursor))
    return [tool for page in pages for tool in page["tools"]]


def list_tools(server: Server, seconds: float = 90) -> list[Json]:
    """The definitions on all pages of `tools/list`, asked without a gateway. The time does not include the installation."""
    with tempfile.TemporaryDirectory(prefix="postures-") as scratch, tempfile.TemporaryFile() as log:
        argv, env, cwd = command(server, Path(scratch))
        with subprocess.Popen(argv, env=env, cwd=cwd, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                              start_new_session=True) as process:
            try:
                return ask_for_tools(process, time.monotonic() + seconds)
            except (NoList, BrokenPipeError) as problem:
                log.seek(0)
                raise NoList(f"{server.name} listed no tools: {problem}\n{log.read()[-2_000:].decode(errors='replace')}") from None
            finally:
                os.killpg(process.pid, signal.SIGKILL)
