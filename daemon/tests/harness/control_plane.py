"""A real etcd, API server and controller manager on loopback."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.request
from functools import partial
from pathlib import Path
from typing import Any

from . import system
from .system import Failed, run

NAMESPACE = "gate"
SERVER = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,deployment,replicaset,job,serviceaccount,disruption,pvc-protection"

# Servers and pods refuse connections and commands until they are up.
eventually = partial(system.eventually, despite=(OSError, Failed))


class ControlPlane:
    def __init__(self, folder: Path) -> None:
        self.folder, self.token = folder, secrets.token_hex(16)
        key, certificate = folder / "accounts.key", folder / "certs/apiserver.crt"
        run("openssl", "genrsa", "-out", key, "2048")
        (folder / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        self.start("etcd", f"--data-dir={folder}/etcd")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={folder}/certs",
            f"--token-auth-file={folder}/tokens",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={SERVER}",
            "--service-cluster-ip-range=10.0.0.0/24",
        )
        self.tls = eventually("the API server has a certificate", lambda: ssl.create_default_context(cafile=certificate))
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(certificate)}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        kubeconfig = folder / "kubeconfig"
        kubeconfig.write_text(json.dumps(config))
        kubeconfig.chmod(0o600)
        os.environ |= {"KUBECONFIG": str(kubeconfig), "HOME": str(folder)}
        eventually("the API server is ready", lambda: self.send("GET", "/readyz"), 240)
        self.start(
            "kube-controller-manager",
            f"--kubeconfig={kubeconfig}",
            "--secure-port=0",
            "--leader-elect=false",
            f"--controllers={CONTROLLERS}",
        )

    def start(self, *command: str) -> None:
        with (self.folder / f"{Path(command[0]).name}.log").open("w") as log:
            subprocess.Popen(command, stdout=log, stderr=log)

    def send(self, method: str, path: str, body: Any = None) -> bytes:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as reply:
            return reply.read()

    def core(self, path: str, method: str = "GET", body: Any = None) -> Any:
        """A request about the core resources of the namespace."""
        return json.loads(self.send(method, f"/api/v1/namespaces/{NAMESPACE}/{path}", body))
