"""Masks in front of the official servers `everything` and `filesystem`, by `serve` and by `wrap`."""

import json
import secrets
import string
import uuid

from harness import Client, Stage, allowing, command_server, free_port, peers, text_of

MASKING = allowing(all_tools={"mask": [{"find": ["secrets"]}]})
POLICIES = {"masking": {"inline": MASKING}, "open": {"inline": allowing()}}
# These are no credentials, and an agent needs to read them.
SETTINGS = {"NODE_ENV": "production", "REGION": "eu-central-1", "MAX_TOKENS": "100000", "TOKEN_URL": "https://example.com/token"}


def letters(count: int) -> str:
    return "".join(secrets.choice(string.ascii_lowercase) for _ in range(count))


def credentials() -> dict[str, tuple[str, list[str]]]:
    """Each variable's value, with its secret parts. None has a vendor's shape, so most are known only for having been given."""
    forms = {
        "SERVICE_API_KEY": "{}",
        "SERVICE_TOKEN": "Bearer {}",
        "DB_PASSWORD": '{}"\\ é{}',
        "SIGNING_SECRET": "{}\n{}",
        "DATABASE_URL": "postgres://app:{}@db.example.com/app",
        "SERVICE_CREDENTIALS": '{{"user": "app", "key": "{}"}}',
        "OPENAPI_MCP_HEADERS": '{{"Authorization": "Bearer {}"}}',
    }
    given = {}
    for name, form in forms.items():
        parts = [letters(12) + "7" + secrets.token_hex(4) for _ in range(form.count("{}"))]
        given[name] = (form.format(*parts), parts)
    whole = {"ADMIN_PASSWORD": letters(10), "LICENCE": str(uuid.uuid4()), "SERVICE": "a1" + secrets.token_hex(16)}
    return given | {name: (value, [value]) for name, value in whole.items()}


def environment_reveals_no_credential(stage: Stage) -> None:
    given = credentials()
    variables = SETTINGS | {name: value for name, (value, _) in given.items()}
    command = peers.official_server("everything")
    from_file, passed_on = letters(12), letters(12)
    (stage.folder / "secret").touch(0o600)
    (stage.folder / "secret").write_text(from_file + "\n")
    server = command_server(command, env=variables | {"FROM_FILE": {"file": "secret"}}, pass_env=["PASSED_TOKEN"])
    for policy in POLICIES:
        stage.grant(policy, {"everything": policy})
    port = stage.serve({"servers": {"everything": server}, "policies": POLICIES}, PASSED_TOKEN=passed_on)
    by_wrap = {name: parts for name, (_, parts) in given.items()}
    by_serve = by_wrap | {"FROM_FILE": [from_file], "PASSED_TOKEN": [passed_on]}

    unmasked = text_of(stage.client(port, "open", "/mcp/everything").call("get-env"))
    shown = {name for name, parts in by_serve.items() if any(part in unmasked for part in parts)}
    stage.expect({"ADMIN_PASSWORD", "LICENCE"} <= shown, "without a mask, what may be a word or an id is not printed")
    stage.expect("FROM_FILE" not in shown, "without a mask, a declared secret is printed")
    for way, result, hidden in (
        ("serve at /mcp/everything", stage.client(port, "masking", "/mcp/everything").call("get-env"), by_serve),
        ("serve at /mcp", stage.client(port, "masking", "/mcp").call("everything_get-env"), by_serve),
        ("wrap", stage.wrap(MASKING, "--", *command, **variables).call("get-env"), by_wrap),
    ):
        printed = json.loads(text_of(result))
        revealed = [name for name, parts in hidden.items() if any(part in json.dumps(result) for part in parts)]
        stage.report(f"{way}: {len(revealed)} of {len(hidden)} credentials revealed")
        stage.expect(not revealed, f"{way} reveals {revealed}")
        stage.expect(hidden.keys() <= printed.keys(), f"{way} leaves out variables")
        for name, value in SETTINGS.items():
            stage.expect(printed.get(name) == value, f"{way} shows the setting {name} as {printed.get(name)!r}")

    header_is_not_revealed(stage, command)

    # The logs include the audit trail, and the home has that of `wrap`.
    written = [*stage.folder.glob("*.log"), *(path for path in (stage.folder / "home").rglob("*") if path.is_file())]
    for path in written:
        content = path.read_text(errors="replace")
        stage.expect(not any(part in content for parts in by_serve.values() for part in parts), f"{path} has a credential")


def header_is_not_revealed(stage: Stage, command: list[str]) -> None:
    """A remote server has in its environment the key that it expects in a header."""
    key = "a1" + secrets.token_hex(16)
    server_port = free_port()
    variables = [f"{name}={value}" for name, value in (stage.variables | {"PORT": str(server_port), "EXPECTED": key}).items()]
    stage.spawn("everything", server_port, "env", "-i", *variables, command[0], "--import", peers.ONLY_LOOPBACK, command[1], "streamableHttp")
    url = f"http://127.0.0.1:{server_port}/mcp"
    server = {"url": url, "headers": {"Authorization": {"env": "KEY", "prefix": "Bearer "}}}
    port = stage.serve({"servers": {"everything": server}, "policies": POLICIES}, "remote", KEY=key)
    for way, client in (
        ("serve without a mask", stage.client(port, "open", "/mcp/everything")),
        ("serve", stage.client(port, "masking", "/mcp/everything")),
        ("wrap", stage.wrap(MASKING, "--upstream", url, "--header", "X-Api-Key: ${KEY}", KEY=key)),
    ):
        printed = json.loads(text_of(client.call("get-env")))["EXPECTED"]
        stage.expect(printed.startswith("[masked secret "), f"{way} shows a header's key as {printed!r}")


def saving_a_masked_file_keeps_its_secret(stage: Stage) -> None:
    (stage.folder / "files").mkdir()
    command = peers.official_server("filesystem", str(stage.folder / "files"))
    stage.grant("agent", {"files": "masking", "unmasked": "open"})
    port = stage.serve({"servers": dict.fromkeys(("files", "unmasked"), command_server(command)), "policies": POLICIES})
    served = stage.client(port, "agent", "/mcp/files")
    wrapped = stage.wrap(MASKING, "--", *command)
    for way, reader, writer in (
        ("serve", served, served),
        ("serve, saved at a server without masks", served, stage.client(port, "agent", "/mcp/unmasked")),
        ("wrap", wrapped, wrapped),
        ("wrap, saved by a wrap without masks", wrapped, stage.wrap(allowing(), "--", *command)),
    ):
        read_and_save(stage, way, reader, writer)


def read_and_save(stage: Stage, way: str, reader: Client, writer: Client) -> None:
    password = letters(16)
    original = f"debug=false\ndatabase=postgres://app:{password}@db.example.com/app\n"
    file = stage.folder / "files/app.conf"
    file.write_text(original)
    result = reader.call("read_text_file", path=str(file))
    read = text_of(result)
    stage.expect(password not in json.dumps(result) and "[masked " in read, f"{way}: the file was read as {result}")

    line = read.splitlines()[1]
    for name, arguments in (
        ("write_file", {"content": read.replace("debug=false", "debug=true")}),
        ("edit_file", {"edits": [{"oldText": "debug=false", "newText": f"debug=false\n{line}"}]}),
    ):
        saved = writer.call(name, path=str(file), **arguments)
        stage.expect(saved.get("isError") and "placeholder" in text_of(saved), f"{way}: {name} was answered with {saved}")
        stage.expect(file.read_text() == original, f"{way}: {name} has written a placeholder")
        file.write_text(original)

    # The denial tells the agent to change only what it has read in full, so that must work. The reply is a diff with the secret's line.
    edited = reader.call("edit_file", path=str(file), edits=[{"oldText": "debug=false", "newText": "debug=true"}])
    stage.expect(file.read_text() == original.replace("false", "true", 1), f"{way}: another line cannot be edited: {edited}")
    stage.expect(password not in json.dumps(edited), f"{way}: the diff of an edit reveals the secret")
