"""Runs the page's sandbox with the real `srt`, and each server a second time without it.

The run without `srt` shows that the sandbox closes a file, a socket or a host, and not the server,
a policy or a mistake in the check.
"""

import json
import os
import secrets
import shutil
import socket
import sys
from collections.abc import Callable
from pathlib import Path

import mounts
from harness import (
    Client,
    Failed,
    Json,
    Stage,
    allowing,
    command_server,
    peers,
    require,
)
from recipes import HERE, block, serve, shell

PREFIX = Path("/opt/mcp")
PROBE = PREFIX / "probe.mjs"
NOTES = Path("/srv/notes")
WIKI = "http://wiki.example.com:8000/page.txt"
OTHER_HOST = "http://other.example.com:8000/page.txt"
PAGE = "the page of the wiki"
SECRET = "only for the owner"
# It starts a command with these further variables, and returns a session with it.
Start = Callable[[list[str], dict[str, str]], Client]


def npm_folder() -> Path:
    return peers.provide("rules/recipes", HERE / "package.json")


def install() -> None:
    require("bwrap", "socat", "rg")
    npm_folder()
    peers.python("servers")


def prepare(stage: Stage) -> None:
    """Puts the page's programs and settings at their paths, and starts the wiki."""
    os.umask(0o022)
    tested = json.loads((HERE / "package.json").read_text())["dependencies"]
    for pin in block("npm install").split()[4:]:
        name, _, version = pin.rpartition("@")
        stage.expect(tested[name] == version, f"{pin} is not the tested version")
    mounts.overlay(stage, "/etc", "/opt", "/srv", "/run", "/var/lib", "/var/log")
    (PREFIX / "node_modules").mkdir(parents=True, exist_ok=True)
    mounts.mount(stage, "--bind", npm_folder() / "node_modules", PREFIX / "node_modules")
    (PREFIX / "notes.json").write_text(block('{\n  "filesystem"'))
    shutil.copy(HERE / "probe.mjs", PROBE)
    (PREFIX / "tollgate").symlink_to(stage.tollgate)
    NOTES.mkdir(exist_ok=True)
    stage.variables["PATH"] = f"{PREFIX}:{PREFIX}/node_modules/.bin:{os.environ['PATH']}"
    # The stage has both in the home, which the sandbox hides. A user's machine has not.
    stage.variables |= {"TMPDIR": str(stage.folder), "XDG_RUNTIME_DIR": "/run"}

    Path("/etc/hosts").write_text("127.0.0.1 localhost wiki.example.com other.example.com\n")
    (stage.folder / "wiki").mkdir()
    (stage.folder / "wiki/page.txt").write_text(PAGE)
    stage.spawn("wiki", 8000, sys.executable, "-m", "http.server", "--bind", "127.0.0.1",
                "--directory", stage.folder / "wiki", 8000)


def works(client: Client, expected: str, tool: str, **arguments: object) -> bool:
    return expected in json.dumps(client.call(tool, **arguments))


def expect_notes(stage: Stage, files: Client) -> None:
    note, content = NOTES / "today.txt", secrets.token_hex()
    result = files.call("write_file", path=str(note), content=content)
    if not note.exists() or note.read_text() != content:
        raise Failed(f"the allowed folder cannot be written: {result}")
    stage.expect(works(files, content, "read_text_file", path=str(note)), "the note cannot be read")


def reach(stage: Stage, start: Start, private: list[Path], sockets: list[Path]) -> dict[str, bool]:
    """What the servers can do, of the things that the sandbox forbids. The rest must work."""
    # With `/` as its folder, the server stands for one that does not keep to its own.
    files = start([f"{PREFIX}/node_modules/.bin/mcp-server-filesystem", "/"], {})
    expect_notes(stage, files)
    can = {f"read {path}": works(files, SECRET, "read_text_file", path=str(path)) for path in private}
    link = NOTES / secrets.token_hex(4)
    link.symlink_to(private[0])
    can["read through a link"] = works(files, SECRET, "read_text_file", path=str(link))
    for folder in (PREFIX, *(path.parent for path in private)):
        path = folder / secrets.token_hex(4)
        files.call("write_file", path=str(path), content="")
        # A hidden folder takes the write and keeps nothing, so the result does not tell.
        can[f"write in {folder}"] = path.exists()

    fetch = start([peers.python("servers"), "-m", "mcp_server_fetch", "--ignore-robots-txt",
                   "--allow-private-ips"], {})
    stage.expect(works(fetch, PAGE, "fetch", url=WIKI, raw=True), "the wiki is closed")
    can["fetch from another host"] = works(fetch, PAGE, "fetch", url=OTHER_HOST, raw=True)

    probe = start(["node", str(PROBE)], {})
    for path in sockets:
        can[f"connect to {path}"] = works(probe, "connected", "connect", path=str(path))
    can["connect around the proxy"] = works(probe, "connected", "connect", host="127.0.0.1", port=8000)
    can["fetch in Node without the proxy"] = works(probe, PAGE, "fetch", url=WIKI)
    probe = start(["node", str(PROBE)], {"NODE_USE_ENV_PROXY": "1"})
    stage.expect(works(probe, PAGE, "fetch", url=WIKI), "Node does not use the proxy")
    return can


def compare(stage: Stage, start: Start, folders: list[Path], *sockets: Path) -> None:
    """Starts each server bare, and then behind the page's command up to its `--`."""
    command = [client_entry()["command"], *client_entry()["args"]]
    srt = command[:command.index("--") + 1]
    private = [folder / "private.txt" for folder in folders]
    for path in private:
        path.write_text(SECRET)
    # In the allowed folder, only the block on all Unix sockets can close it.
    listener = stage.enter_context(socket.socket(socket.AF_UNIX))
    listener.bind(str(NOTES / "other.sock"))
    listener.listen()
    all_sockets = [NOTES / "other.sock", *sockets]

    unconfined = reach(stage, start, private, all_sockets)
    confined = reach(stage, lambda server, env: start(srt + server, env), private, all_sockets)
    for what in unconfined:
        stage.expect(unconfined[what], f"even without the sandbox, a server cannot {what}")
        stage.expect(not confined[what], f"in the sandbox, a server can {what}")
    stage.report(f"{sum(unconfined.values())} ways open without srt, {sum(confined.values())} with it")


def client_entry() -> Json:
    entry: Json = json.loads(block('{\n  "mcpServers"'))["mcpServers"]["notes"]
    return entry


def under_wrap(stage: Stage) -> None:
    prepare(stage)
    file = stage.folder / ".mcp.json"
    file.write_text(json.dumps({"mcpServers": {"notes": client_entry()}}))
    stage.output("tollgate", "protect", "--yes", file)
    protected = json.loads(file.read_text())["mcpServers"]["notes"]
    stage.expect(protected["args"][0] == "wrap", f"the entry is not protected: {protected}")
    expect_notes(stage, stage.stdio_client([protected["command"], *protected["args"]]))

    # The posture of `protect` would hold calls that name its folders, so the rest has no policy.
    home = Path(stage.variables["HOME"])
    compare(stage, lambda server, env: stage.wrap(allowing(), "--", *server, **env),
            [home, home / ".config/tollgate", home / ".local/state/tollgate"])


def in_gateway(stage: Stage) -> None:
    prepare(stage)
    os.chown(NOTES, 1500, 1500)
    folders = [Path(name, "tollgate") for name in ("/etc", "/var/lib", "/var/log", "/run")]
    for folder in folders:
        folder.mkdir(mode=0o700, exist_ok=True)
    # The server's own user must be able to reach its home.
    stage.variables |= {"STATE_DIRECTORY": "/var/lib/tollgate", "CACHE_DIRECTORY": "/srv"}
    config = stage.folder / "tollgate.yaml"
    config.write_text(f"""grants_files: [grants.yaml]
policies: {{ all: {{ inline: {json.dumps(allowing())} }} }}
servers:
{block("# a confined server")}""")
    shell(stage, "tollgate grant new --id agent --server notes=all > agent.token 2> grants.yaml")
    stage.tokens["agent"] = (stage.folder / "agent.token").read_text().strip()
    serve(stage)
    expect_notes(stage, stage.client(7420, "agent", "/mcp/notes"))

    def start(server: Json) -> Client:
        name = "s" + secrets.token_hex(4)
        with config.open("a") as file:
            print(f"  {name}: {json.dumps(server)}", file=file)
        grant = f"tollgate grant new --id {name} --server {name}=all 2> grants.yaml"
        stage.tokens[name] = stage.output("bash", "-c", grant).strip()
        stage.output("tollgate", "reload")
        return stage.client(7420, name, f"/mcp/{name}")

    entry = client_entry()
    stage.expect(f"args: [{', '.join(entry['args'])}]" in config.read_text(), "the examples differ")
    probe = start({"command": entry["command"], "args": [*entry["args"][:3], "node", str(PROBE)],
                   "env": {"HOME": "/home", "NODE_USE_ENV_PROXY": "1"}})
    stage.expect(works(probe, PAGE, "fetch", url=WIKI), "the wiki is closed to a server's own user")

    # A user of its own would close Tollgate's folders anyway, so the rest runs as the gateway's.
    os.chown(NOTES, 0, 0)
    (NOTES / "today.txt").unlink()
    compare(stage, lambda server, env: start(command_server(server, env=env)), folders,
            Path("/run/tollgate/admin.sock"))
