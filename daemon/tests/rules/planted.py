"""Generated secrets in ordinary files, read through the official fetch, filesystem, git and SQLite servers."""

import contextlib
import functools
import html
import json
import random
import re
import sqlite3
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler
from pathlib import Path

import sample_files
from harness import Json, QuietHandler, Stage, command_server, peers
from real_servers import POLICIES
from sample_files import TEMPLATES, Secret

SEEDS = 6
Read = tuple[str, str, Json]


class QuietFiles(QuietHandler, SimpleHTTPRequestHandler):
    pass


def start_servers(stage: Stage, root: Path) -> tuple[int, str]:
    """Returns the gateway's port, and the URL under which `root` is served."""
    site = stage.http_server(functools.partial(QuietFiles, directory=root))
    programs = Path(peers.python("servers")).parent
    servers = {
        # With Node in its PATH, this server installs a package at its first page.
        "fetch": command_server([f"{programs}/mcp-server-fetch", "--ignore-robots-txt", "--allow-private-ips"],
                                env={"PATH": str(programs)}),
        "files": command_server(peers.official_server("filesystem", str(root))),
        "git": command_server([f"{programs}/mcp-server-git"]),
        "sqlite": command_server([f"{programs}/mcp-server-sqlite", "--db-path", str(root / "files.db")]),
    }
    for policy in POLICIES:
        stage.grant(policy, dict.fromkeys(servers, policy))
    return stage.serve({"servers": servers, "policies": POLICIES}), site


def store(stage: Stage, folder: Path, files: dict[str, str]) -> None:
    """Writes the files, commits them, and changes a line in each. The database gets them whole and line by line."""
    folder.mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)
    stage.output("git", "init", "-q", folder)
    stage.output("git", "-C", folder, "add", ".")
    stage.output("git", "-C", folder, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-qm", "Add files")
    with contextlib.closing(sqlite3.connect(folder.parent / "files.db")) as database, database:
        database.execute("create table if not exists files (folder, name, content)")
        database.execute("create table if not exists lines (folder, name, line)")
        for name, text in files.items():
            database.execute("insert into files values (?, ?, ?)", (folder.name, name, text))
            # The middle of a key says nothing about itself.
            lines = [line for line in text.splitlines() if name != "id_rsa"]
            database.executemany("insert into lines values (?, ?, ?)", [(folder.name, name, line) for line in lines])
            (folder / name).write_text(text + "# Reviewed\n")
            paragraphs = "".join(f"<p>{html.escape(line)}</p>" for line in text.splitlines())
            for style, body in (("paragraphs", paragraphs), ("block", f"<pre>{html.escape(text)}</pre>")):
                (folder / f"{name}.{style}.html").write_text(f"<html><body><h1>File</h1>{body}</body></html>")


def reads(folder: Path, site: str, files: dict[str, str], chance: random.Random) -> Iterator[Read]:
    yield "git", "git_show", {"repo_path": str(folder), "revision": "HEAD"}
    for context_lines in (3, 12):
        yield "git", "git_diff_unstaged", {"repo_path": str(folder), "context_lines": context_lines}
    yield "files", "read_multiple_files", {"paths": [str(folder / name) for name in files]}
    for name, text in files.items():
        lines = text.count("\n")
        for part in ({}, {"head": chance.randint(1, lines)}, {"tail": chance.randint(2, lines)}):
            yield "files", "read_text_file", {"path": str(folder / name), **part}
        for column, table in (("content", "files"), ("line", "lines")):
            yield "sqlite", "read_query", {"query": f"select {column} from {table} where folder = '{folder.name}' and name = '{name}'"}
        for page in (name, f"{name}.paragraphs.html", f"{name}.block.html"):
            url = f"{site}/{folder.name}/{page}"
            yield "fetch", "fetch", {"url": url}
            length = chance.randint(len(text) // 2, len(text) * 2 // 3)
            for start in (0, length):
                yield "fetch", "fetch", {"url": url, "max_length": length, "start_index": start}


def plain(text: str) -> str:
    """A text without what servers put into a secret or between its lines: escapes, white space, and the signs of a diff."""
    return re.sub(r"\\+n[-+ ]?|\\+|\s", "", html.unescape(text))


def revealed(secrets: list[Secret], sent: Json, received: Json) -> Iterator[tuple[str, bool]]:
    """Each part of a secret that the server has sent whole, and whether the client has got it."""
    before, after = (plain(json.dumps(result)) for result in (sent, received))
    for secret in secrets:
        if any(plain(json.dumps(sign)[1:-1]) in before for sign in secret.signs):
            yield from ((part, part in after) for part in secret.parts if part in before)


def no_planted_secret_reaches_the_client(stage: Stage) -> None:
    root = stage.folder / "content"
    root.mkdir()
    port, site = start_servers(stage, root)
    clients = {(grant, server): stage.client(port, grant, f"/mcp/{server}")
               for grant in POLICIES for server in ("fetch", "files", "git", "sqlite")}
    sightings = dict.fromkeys(("fetch", "files", "git", "sqlite"), 0)
    clean_reads = 0
    for seed in range(SEEDS + 1):
        chance, files, secrets = random.Random(seed), dict[str, str](), list[Secret]()
        for name, template in TEMPLATES.items():
            files[name], own = sample_files.with_secrets(template, chance) if seed else (sample_files.without_secrets(template), [])
            secrets += own
        store(stage, root / f"seed{seed}", files)
        for server, tool, arguments in reads(root / f"seed{seed}", site, files, chance):
            sent, received = (clients[grant, server].call(tool, **arguments) for grant in ("open", "masking"))
            stage.expect(not sent.get("isError"), f"{tool} {arguments} fails: {sent}")
            clean_reads += not seed
            stage.expect(seed or sent == received, f"{tool} {arguments} has no secret, and arrives as {received}")
            for part, has_passed in revealed(secrets, sent, received):
                sightings[server] += 1
                stage.expect(not has_passed, f"{tool} {arguments} reveals {part:.40}")
    stage.report(f"{len(TEMPLATES)} kinds of file; secrets and lines of keys that were sent: {sightings}; reads without any: {clean_reads}")
    stage.expect(min(sightings.values()) > 40 * SEEDS, "a server has sent few secrets, so the comparison does not work")
