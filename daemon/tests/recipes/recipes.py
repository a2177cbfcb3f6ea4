"""Follows the page in an empty folder, and looks at what arrives at the services of services.py."""

import os
import re
import secrets
import shutil
import subprocess
from pathlib import Path

from harness import TESTS, Failed, eventually, peers, require, run, text_of

HERE = Path(__file__).resolve().parent
BLOCKS = re.findall(r"^```\w+\n(.*?)^```", (HERE.parents[2] / "docs/src/recipes.md").read_text(), re.MULTILINE | re.DOTALL)
PORTS = {"orders": 8000, "tickets": 9000}
WAIT_SECONDS_MAX = 180


def vault_folder():
    def create(folder, manifest):
        require("micromamba")
        run("micromamba", "create", "--yes", "--quiet", "-c", "conda-forge", "-p", folder / "env", "--file", manifest)

    return peers.provide("rules/vault", HERE / "conda.txt", create) / "env/bin"


def install():
    peers.fastmcp_python()
    vault_folder()


def block(beginning):
    [text] = [text for text in BLOCKS if text.startswith(beginning)]
    return text


def shell(stage, command):
    return subprocess.run(["bash", "-c", command], cwd=stage.folder, env=stage.variables, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def background(stage, name, command):
    stage.start(name, "bash", "-c", f"exec {command}")


def transcript(stage, beginning):
    for step in re.split(r"^\$ ", block(beginning), flags=re.MULTILINE)[1:]:
        command, _, expected = step.partition("\n")
        printed = shell(stage, command).stdout
        stage.expect(printed == expected, f"`{command}` printed:\n{printed}")


def prepare(stage, *services):
    """Writes the page's files and starts the services. FastMCP is already installed, in the page's version."""
    os.umask(0o077)
    pin = block("python3 -m venv").split()[-1]
    stage.expect(pin in (TESTS / "peers/requirements-fastmcp.txt").read_text().split(), f"{pin} is not the tested version")
    (stage.folder / "venv").symlink_to(peers.fastmcp_python().parents[1])
    (stage.folder / "tollgate").symlink_to(stage.tollgate)
    (stage.folder / "secrets").mkdir()
    stage.variables["PATH"] = f"{stage.folder}:{vault_folder()}:{os.environ['PATH']}"
    # Without it, a gateway that runs as root uses /var/lib/tollgate.
    stage.variables["STATE_DIRECTORY"] = str(stage.folder / "data")
    for name in ("orders.py", "tollgate.yaml", "agent.hcl"):
        (stage.folder / name).write_text(block(f"# {name}"))
    for name in services:
        stage.spawn(name, PORTS[name], peers.fastmcp_python(), HERE / "services.py", name, stage.folder / f"{name}.requests")


def serve(stage):
    background(stage, "gateway", "tollgate serve")
    eventually("the gateway is ready", lambda: shell(stage, "tollgate status").returncode == 0)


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
    eventually("the process with the old token ends", lambda: not process.exists())
    notice = text_of(sessions["orders"].call("get_order", id=1))
    stage.expect(notice.startswith("[SESSION RESTARTED]"), f"the command's session got {notice}")
    stage.expect(receives("orders", new), "orders did not get the new token")
    eventually("tickets gets the new token", lambda: receives("tickets", new))


def vault(stage):
    def store(tokens):
        for name, token in tokens.items():
            (stage.folder / f"{name}.new").write_text(token + "\n")
        stage.output("bash", "-c", block("vault kv put"))

    prepare(stage, *PORTS)
    stage.variables["VAULT_ADDR"] = "http://127.0.0.1:8200"
    background(stage, "vault", "vault server -dev")
    eventually("Vault is ready", lambda: shell(stage, "vault read secret/config").returncode == 0)
    (stage.folder / "vault.token").write_text(stage.output("vault", "print", "token").strip())
    old = new_tokens()
    store(old)
    background(stage, "agent", block("vault agent"))
    eventually("the agent writes the files", lambda: all((stage.folder / "secrets" / name).exists() for name in PORTS))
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
    eventually("the status names the empty file", lambda: "the file is empty" in shell(stage, "tollgate status").stdout)
    (stage.folder / "tickets.requests").write_text("")
    stage.client(7420, "agent", "/mcp/tickets").call("get_order", id=1)
    stage.expect(requests(stage, "tickets") == [before], "the token did not outlast an empty file")
