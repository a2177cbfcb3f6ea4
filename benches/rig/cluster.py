"""Three voters on one machine, and lease clients."""

import json
import subprocess
import time

from . import configs
from .process import Failed

FORM_SECONDS_MAX = 30


class Voters:
    """Three voters: they keep the ledger, let other nodes in, and answer calls as every node does."""

    def __init__(self, rig, on, upstream_port, binary, documents, routes, grants, env=None, clients=0, **settings):
        self.rig, self.binary, self.targets = rig, binary, []
        peers = [rig.port() for _ in range(3)]
        self.peers = [f"127.0.0.1:{port}" for port in peers]
        upstream = f"http://127.0.0.1:{upstream_port}"
        for at, peer in enumerate([*self.peers, *[None] * clients]):
            role = "voter" if peer else "client"
            name, http = f"{role}-{at}", rig.port()
            cluster = {"listen": peer} if peer else {"role": role}
            if at:
                cluster["join"] = {"peers": [self.peers[0]], "token": {"file": str(self.token(role, name))}}
            path = configs.tollgate_config(rig, name, upstream, [{"address": f"127.0.0.1:{http}"}],
                                           documents, True, routes, cluster, grants, **settings)
            if not at:
                self.first = path
                self._do(["cluster", "init", "-c", path])
            server = rig.start(name, [binary, "serve", "--config", path], on, (http,), env)
            self.targets.append(configs.Target(name, [server], http, trail=path.with_name("audit.jsonl")))
            _wait(name, (path.parent / "a.sock").exists)
        _wait("three voters", lambda: self._members() == len(self.targets))

    def token(self, role, name):
        """A file with a one-time token for one node."""
        path = self.rig.dir / f"{name}.token"
        self._do(["cluster", "token", "--role", role, "-c", self.first, "-o", path])
        return path

    def _members(self):
        # The command exits with 1 while a voter is starting, and still prints the members.
        shown = json.loads(self._do(["cluster", "status", "--json", "-c", self.first], may_fail=True) or "{}")
        members = (shown.get("led") or {}).get("members", [])
        return sum(not member["learner"] for member in members)

    def _do(self, words, may_fail=False):
        done = subprocess.run([str(word) for word in [self.binary, *words]], capture_output=True, text=True, check=False)
        if done.returncode and not may_fail:
            raise Failed(f"tollgate {' '.join(str(word) for word in words[:2])}: {done.stderr.strip()}")
        return done.stdout


def _wait(what, is_so):
    until = time.monotonic() + FORM_SECONDS_MAX
    while not is_so():
        if time.monotonic() > until:
            raise Failed(f"{what}: not ready after {FORM_SECONDS_MAX} s")
        time.sleep(0.1)
