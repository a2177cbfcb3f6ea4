"""Follows the page in an empty folder, and looks at what arrives at the services of services.py."""

import os
import re
import secrets
import shutil
import subprocess
import sys
import time
from pathlib import Path

import peers
import programs
import world
from harness import Failed, text_of

HERE = Path(__file__).resolve().parent
BLOCKS = re.findall(r"^```\w+\n(.*?)^```", (HERE.parents[2] / "docs/src/recipes.md").read_text(), re.MULTILINE | re.DOTALL)
PORTS = {"orders": 8000, "tickets": 9000}
WAIT_SECONDS_MAX = 180


def vault_folder():
    def create(folder, manifest):
        if not shutil.which("micromamba"):
            print("FAILED: these checks need micromamba to install Vault", file=sys.stderr)
            sys.exit(os.EX_UNAVAILABLE)
        world.run("micromamba", "create", "--yes", "--quiet", "-c", "conda-forge", "-p", folder / "env", "--file", manifest)

    return peers.provide("vault", HERE / "conda.txt", create) / "env/bin"


def install():
    programs.python(2)
    vault_folder()


def block(beginning):
    [text] = [text for text in BLOCKS if text.startswith(beginning)]
    return text


def until(holds, what):
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not holds():
        if time.monotonic() > deadline:
            raise Failed(f"this never happened: {what}")
        time.sleep(0.3)


def shell(stage, command):
    return subprocess.run(["bash", "-c", command], cwd=stage.folder, env=stage.variables, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def background(stage, name, command):
    log = stage.enter_context((stage.folder / f"{name}.log").open("w"))
    process = stage.enter_context(subprocess.Popen(["bash", "-c", f"exec {command}"], cwd=stage.folder, env=stage.variables,
                                                   stdout=log, stderr=log))
    stage.callback(process.kill)


def transcript(stage, beginning):
    for step in re.split(r"^\$ ", block(beginning), flags=re.MULTILINE)[1:]:
        command, _, expected = step.partition("\n")
        printed = shell(stage, command).stdout
        stage.expect(printed == expected, f"`{command}` printed:\n{printed}")


def prepare(stage, *services):
    """Writes the page's files and starts the services. FastMCP is already installed, in the page's version."""
    os.umask(0o077)
    pin = block("python3 -m venv").split()[-1]
    stage.expect(pin in (programs.PEERS / "requirements-fastmcp.txt").read_text().split(), f"{pin} is not the tested version")
    (stage.folder / "venv").symlink_to(programs.python(2).parents[1])
    (stage.folder / "tollgate").symlink_to(stage.tollgate)
    (stage.folder / "secrets").mkdir()
    stage.variables["PATH"] = f"{stage.folder}:{vault_folder()}:{os.environ['PATH']}"
    # Without it, a gateway that runs as root uses /var/lib/tollgate.
    stage.variables["STATE_DIRECTORY"] = str(stage.folder / "data")
    for name in ("orders.py", "tollgate.yaml", "agent.hcl"):
        (stage.folder / name).write_text(block(f"# {name}"))
    for name in services:
        stage.spawn(name, PORTS[name], programs.python(2), HERE / "services.py", name, stage.folder / f"{name}.requests",
                    **stage.variables)


def serve(stage):
    background(stage, "gateway", "tollgate serve")
    until(lambda: shell(stage, "tollgate status").returncode == 0, "the gateway is ready")


def requests(stage, service):
    return (stage.folder / f"{service}.requests").read_text().splitlines()


def rest(stage):
    prepare(stage, "orders")
    token = secrets.token_hex()
    (stage.folder / "secrets/orders").write_text(token + "\n")
    transcript(stage, "$ (umask")
    serve(stage)
    transcript(stage, "$ tollgate call")
    arrived = requests(stage, "orders")
    stage.expect(arrived == [f"POST /orders/7/refunds Bearer {token}"], f"the API got {arrived}")


def new_tokens():
    return {name: secrets.token_hex() for name in PORTS}


def rotate(stage, old, store):
    """Starts a gateway on files with the tokens `old`, and lets `store` replace them while sessions are open."""
    (stage.folder / "tollgate.yaml").write_text(block("# tollgate.yaml") + block("# under `servers`"))
    shell(stage, "tollgate grant new --id agent --server orders=support --server tickets=support > agent.token 2> grants.yaml")
    stage.tokens["agent"] = (stage.folder / "agent.token").read_text().strip()
    serve(stage)
    sessions = {name: stage.client(7420, "agent", f"/mcp/{name}") for name in PORTS}

    def receives(name, tokens):
        result = sessions[name].call("get_order", id=1)
        if result.get("isError"):
            raise Failed(f"the session at {name} got {result}")
        return requests(stage, name)[-1].endswith(f" Bearer {tokens[name]}")

    for name in PORTS:
        stage.expect(receives(name, old), f"{name} did not get the first token")
    [process] = [path for path in Path("/proc").glob("[0-9]*") if b"orders.py" in (path / "cmdline").read_bytes()]

    new = new_tokens()
    store(new)
    until(lambda: not process.exists(), "the process with the old token ends")
    notice = text_of(sessions["orders"].call("get_order", id=1))
    stage.expect(notice.startswith("[SESSION RESTARTED]"), f"the command's session got {notice}")
    stage.expect(receives("orders", new), "orders did not get the new token")
    until(lambda: receives("tickets", new), "tickets gets the new token")


def vault(stage):
    def store(tokens):
        for name, token in tokens.items():
            (stage.folder / f"{name}.new").write_text(token + "\n")
        stage.output("bash", "-c", block("vault kv put"))

    prepare(stage, *PORTS)
    stage.variables["VAULT_ADDR"] = "http://127.0.0.1:8200"
    background(stage, "vault", "vault server -dev")
    until(lambda: shell(stage, "vault read secret/config").returncode == 0, "Vault is ready")
    (stage.folder / "vault.token").write_text(stage.output("vault", "print", "token").strip())
    old = new_tokens()
    store(old)
    background(stage, "agent", block("vault agent"))
    until(lambda: all((stage.folder / "secrets" / name).exists() for name in PORTS), "the agent writes the files")
    rotate(stage, old, store)


def kubernetes(stage):
    """Updates a volume as the kubelet does: the files are links through `..data`, and only that link is replaced."""
    volume = stage.folder / "secrets"

    def store(tokens):
        former = list(volume.glob("..version-*"))
        version = volume / f"..version-{secrets.token_hex(4)}"
        version.mkdir()
        for name, token in tokens.items():
            (version / name).write_text(token)
        (volume / "..data_tmp").symlink_to(version.name)
        (volume / "..data_tmp").replace(volume / "..data")
        for folder in former:
            shutil.rmtree(folder)

    prepare(stage, *PORTS)
    old = new_tokens()
    store(old)
    for name in PORTS:
        (volume / name).symlink_to(f"..data/{name}")
    rotate(stage, old, store)

    before = requests(stage, "tickets")[-1]
    store({"orders": secrets.token_hex(), "tickets": ""})
    until(lambda: "the file is empty" in shell(stage, "tollgate status").stdout, "the status names the empty file")
    (stage.folder / "tickets.requests").write_text("")
    stage.client(7420, "agent", "/mcp/tickets").call("get_order", id=1)
    stage.expect(requests(stage, "tickets") == [before], "the token did not outlast an empty file")
