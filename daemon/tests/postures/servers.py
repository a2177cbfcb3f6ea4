"""Installs the real servers of tuning.json and unseen.json into target/postures, and starts them where only loopback can be reached.

An entry names a `package` of a `registry` (npm or pypi) at a `version`, the `program` of that package with its `args` and `env`,
and optionally `files` for its working directory. `dangerous` gives the kind of each dangerous tool; no other tool is dangerous.
A server's own version is pinned; those of its dependencies are not. Every token is made up.
"""

import json
import os
import shutil
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from harness import run

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / "target/postures"
NODE = TARGET / "node/node_modules/node/bin"
# With a PID namespace, nothing that a server starts outlives it. Debian keeps ip in /usr/sbin.
ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc",
            "sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" ip link set lo up && "$@"', "isolated"]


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
    # Versions of Python packages without which the server does not start.
    needs: list[str] = field(default_factory=list)


class Command(NamedTuple):
    """`env` is the whole environment: nothing is to be inherited."""

    argv: list[str]
    env: dict[str, str]
    cwd: Path


def load(path: Path) -> dict[str, Server]:
    return {name: Server(name, **entry) for name, entry in json.loads(path.read_text())["servers"].items()}


def install(server: Server) -> Path:
    """Installs the server unless that version is there, and returns its program."""
    folder = TARGET / server.name
    locked = HERE.parent / "peers/install"
    programs, at = {"npm": ("node_modules/.bin", "@"), "pypi": ("bin", "==")}[server.registry]
    if server.registry == "npm":
        run(locked, HERE / "package.json", TARGET / "node")
    stamp, wanted = folder / "installed", f"{server.package}{at}{server.version}"
    versions = " ".join([wanted, *server.needs])
    if not stamp.exists() or stamp.read_text() != versions:
        print(f"installing {folder}", flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        if server.registry == "npm":
            run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error", "--prefix", folder,
                wanted, env=os.environ | {"PATH": f"{NODE}:{os.environ['PATH']}"})
        else:
            run(locked, HERE.parent / "agents/requirements-uv.txt", TARGET / "uv")
            run(sys.executable, "-m", "venv", "--without-pip", folder)
            run(TARGET / "uv/bin/uv", "pip", "install", "--quiet", "--python", folder / "bin/python", wanted, *server.needs)
        stamp.write_text(versions)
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
