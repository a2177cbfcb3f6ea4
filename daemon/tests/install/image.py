"""The image, built by buildah and loaded from its file. Without a container engine it runs in a chroot."""

import json
import os
import subprocess

from debian import fresh_root
from harness import ask, eventually, free_port
from trial import need, one, run


def call(port, token, tool):
    return ask(f"http://127.0.0.1:{port}/mcp/demo", token, "tools/call", name=tool, arguments={"message": "hello"})


def answers(trial):
    need(buildah="buildah")
    storage = trial.folder / "storage.conf"
    storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{trial.folder}/images"\nrunroot = "{trial.folder}/run"\n')
    os.environ |= {"CONTAINERS_STORAGE_CONF": str(storage), "BUILDAH_ISOLATION": "chroot"}
    # No registry is needed for the base.
    base = run("buildah", "from", "scratch").strip()
    run("buildah", "add", "--quiet", base, fresh_root(), "/")
    run("buildah", "commit", "--quiet", "--rm", base, "localhost/debian")
    file = one(trial.package("--formats", "image", "--base", "localhost/debian"), "*.image.tar.gz")
    run("buildah", "rmi", "--all", "--force")
    run("gunzip", file)
    container = run("buildah", "from", "--quiet", f"docker-archive:{file.with_suffix('')}").strip()
    settings = json.loads(run("buildah", "inspect", container))["Docker"]["config"]
    assert settings["User"] == "10001:10001"

    port, config = free_port(), trial.within("config").folder
    server = {"command": "tollgate", "args": ["demo", "server", "--stdio"], "same_user": True}
    policy = {"version": "1", "default": "deny", "tools": {"echo": {}}}
    document = {"listeners": [{"address": f"127.0.0.1:{port}"}], "servers": {"demo": server}}
    document |= {"policies": {"echo": {"inline": policy}}, "bounds": {"drain_delay": "0s"}}
    (config / "tollgate.yaml").write_text(json.dumps(document))
    inside = ["buildah", "run", "--cap-drop=all", "--volume", f"{config}:/etc/tollgate:ro", container, "--"]
    kind, *check = settings["Healthcheck"]["Test"]

    def is_healthy():
        return subprocess.run([*inside, *check], capture_output=True, check=False).returncode == 0

    assert kind == "CMD" and not is_healthy()
    with subprocess.Popen([*inside, *settings["Entrypoint"], *settings["Cmd"]], stdin=subprocess.DEVNULL) as gateway:
        try:
            eventually("the health check passes", is_healthy)
            grant = ["grant", "create", "--server", "demo=echo"]
            token = run(*inside, "tollgate", *grant).strip()
            assert "hello" in call(port, token, "echo")
            assert '"isError":true' in call(port, token, "slow")
        finally:
            gateway.terminate()
    eventually("the gateway has ended", lambda: not is_healthy())
