"""Brings real gateways into each kind of trouble, and asks a Prometheus with the shipped rules for its alerts.

An alert counts once it is pending, since some wait for an hour. `alerts.yml` shows that they then fire.
`run` starts this in a network namespace.
"""

import json
import re
import subprocess
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

from harness import (
    ROOT,
    TARGET,
    TESTS,
    Failed,
    Json,
    QuietHandler,
    Stage,
    allowing,
    ask,
    eventually,
    free_port,
    happens,
    run,
    runner,
    tool,
)

KINDS = dict(re.findall(r'"(\w+)", \w+, "(Tollgate\w+)"', (ROOT / "proto/src/admin/troubles.rs").read_text()))
FAKETIME = str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")))
TOO_OLD = TARGET / "previous/aa4567e/tollgate"
CLOSED = "http://127.0.0.1:1"
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
seen = set[str]()


def limited(most: int) -> Json:
    limits = [{"counter": "c", "window": "30d", "max": most}]
    return {"p": {"inline": allowing(tools={"echo": {"limits": limits}})}}


class Watched:
    """The gateways of one job, and a Prometheus that scrapes them."""

    def __init__(self, stage: Stage, names: str) -> None:
        self.stage = stage
        self.ports = {name: free_port() for name in names}
        self.processes = dict[str, subprocess.Popen[bytes]]()
        self.port = free_port()
        stage.grant("g", {"s": "p"})
        url = stage.upstream([tool("echo")], lambda _: {"content": []})
        self.base: Json = {"servers": {"s": {"url": url}}, "policies": limited(1_000), "grants": stage.grants}
        targets = [{"targets": [f"127.0.0.1:{port}" for port in self.ports.values()]}]
        (stage.folder / "prometheus.yml").write_text(json.dumps({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(ROOT / "config/alerts.yml")],
            "scrape_configs": [{"job_name": "tollgate", "static_configs": targets}],
        }))
        stage.spawn("prometheus", self.port, "prometheus", f"--web.listen-address=127.0.0.1:{self.port}",
                    "--config.file=prometheus.yml", "--storage.tsdb.path=series")

    def write(self, name: str, cluster: Json | None = None, **more: object) -> None:
        own = {"listeners": [{"address": f"127.0.0.1:{self.ports[name]}"}], "admin": {"socket": f"{name}.sock"},
               "cluster": {"data_dir": name, "name": name, **(cluster or {})}}
        (self.stage.folder / f"{name}.json").write_text(json.dumps(self.base | own | more))

    def edit(self, name: str, **more: object) -> None:
        file = self.stage.folder / f"{name}.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | more))

    def start(self, name: str, **variables: str) -> None:
        command = (self.stage.tollgate, "serve", "-c", f"{name}.json")
        self.processes[name] = self.stage.spawn(name, self.ports[name], *command, **variables)

    def kill(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def tollgate(self, name: str, *words: object) -> str:
        return self.stage.output(self.stage.tollgate, *words, "-c", f"{name}.json")

    def call(self, name: str) -> None:
        with suppress(OSError):
            ask(f"http://127.0.0.1:{self.ports[name]}/mcp/s", self.stage.tokens["g"], "tools/call", name="echo")

    def form_cluster(self, variables: dict[str, dict[str, str]]) -> None:
        """The voters a, b and c, and any other node as a lease client."""
        first = f"127.0.0.1:{free_port()}"
        self.write("a", {"listen": first})
        self.tollgate("a", "cluster", "init")
        for name in self.ports:
            if name != "a":
                role = "voter" if name in "bc" else "client"
                self.tollgate("a", "cluster", "token", "--role", role, "--out", f"{name}.token")
                listen = {"listen": f"127.0.0.1:{free_port()}"} if role == "voter" else {}
                self.write(name, {"role": role, "join": {"peers": [first], "token": {"file": f"{name}.token"}}, **listen})
            self.start(name, **variables.get(name, {}))
        eventually("three vote", lambda: self.tollgate("a", "cluster", "status").count("follows") == 2, despite=(Failed,))

    def alerts(self) -> set[str]:
        with opener.open(f"http://127.0.0.1:{self.port}/api/v1/alerts", timeout=10) as reply:
            return {alert["labels"]["alertname"] for alert in json.load(reply)["data"]["alerts"]}

    def expect_silence(self) -> None:
        # Every node has looked for troubles twice by then, and has been scraped.
        time.sleep(15)
        for name in self.ports:
            self.call(name)
        self.stage.expect(not happens(self.alerts, seconds=12), f"alerts while all is well: {self.alerts()}")

    def expect(self, *kinds: str, calling: str = "") -> None:
        def are_raised() -> bool:
            for name in calling:
                self.call(name)
            return {KINDS[kind] for kind in kinds} <= self.alerts()

        self.stage.expect(not {KINDS[kind] for kind in kinds} & seen, f"{kinds} are checked twice")
        self.stage.expect(happens(are_raised, seconds=90), f"{kinds} have raised only {sorted(self.alerts())}")
        seen.update(KINDS[kind] for kind in kinds)
        self.stage.report(", ".join(kinds))


def single_node(stage: Stage) -> None:
    job = Watched(stage, "a")
    job.write("a")
    job.start("a")
    job.expect_silence()
    (stage.folder / "key").write_text("sample")
    folder = stage.folder / "folder/servers"
    folder.mkdir(parents=True)
    (folder / "k.yaml").write_text(json.dumps({"url": CLOSED, "headers": {"X-Key": {"file": str(stage.folder / "key")}}}))
    job.tollgate("a", "apply", "folder")
    job.tollgate("a", "cluster", "snapshot", stage.folder / "backup")
    job.edit("a", runtimes=1)
    job.expect("restart")
    job.edit("a", tols={})
    job.expect("reload")
    (stage.folder / "a/stops.json").unlink(missing_ok=True)
    (stage.folder / "a/stops.json/blocked").mkdir(parents=True)
    subprocess.run([stage.tollgate, "stop", "server", "k", "--reason", "Drill", "--socket", stage.folder / "a.sock"],
                   capture_output=True, check=False)
    job.expect("stops")

    job.kill("a")
    (stage.folder / "key").unlink()
    stage.output("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=a", "-days", "1",
                 "-keyout", "a.key", "-out", "a.crt", LD_PRELOAD=FAKETIME, FAKETIME="-23h")
    listeners = [{"address": f"127.0.0.1:{job.ports['a']}"},
                 {"address": f"127.0.0.1:{free_port()}", "tls": {"cert": "a.crt", "key": "a.key"}}]
    policies = limited(1_000)
    policies["p"]["inline"]["tools"]["echo"]["authorize"] = ["d"]
    job.write("a", {"data_dir": "restored", "backups": {"dir": "backup/below"}}, listeners=listeners, policies=policies,
              auth={"issuer": CLOSED}, deciders={"d": {"url": CLOSED}},
              servers=job.base["servers"] | {"c": {"command": "cat"}})
    job.tollgate("a", "cluster", "restore", "backup")
    job.start("a")
    eventually("the restore's stop has ended", lambda: job.tollgate("a", "resume", "all"), despite=(Failed,))
    job.expect("inactive", "certificate", "backup", "issuer", "used_up", "decider", calling="a")


def ordinary_user(stage: Stage) -> None:
    """Only root can start a command as another user."""
    job = Watched(stage, "a")
    sink = {"file": {"path": "audit.jsonl", "min_free": "1000000GiB", "retain": "required"}}
    job.write("a", servers=job.base["servers"] | {"c": {"command": "cat"}}, audit={"sink": sink})
    stage.spawn("a", job.ports["a"], "setpriv", "--bounding-set", "-setuid,-setgid", stage.tollgate, "serve", "-c", "a.json")
    job.expect("command", "audit", "disk_full")


def clock(stage: Stage) -> None:
    job = Watched(stage, "a")
    job.write("a")
    job.start("a", LD_PRELOAD=FAKETIME, FAKETIME="+30d", DONT_FAKE_MONOTONIC="1")
    job.call("a")
    job.kill("a")
    job.start("a")
    job.expect("clock_waits")


def cluster(stage: Stage) -> None:
    job = Watched(stage, "abcd")
    library = stage.folder / "slow_sync.so"
    run("cc", "-shared", "-fPIC", "-o", library, TESTS / "system/slow_sync.c")
    files = {name: {"SLOW_SYNC_FILE": f"slow-{name}", "HUNG_SYNC_FILE": f"hung-{name}"} for name in "abc"}
    job.form_cluster({name: own | {"LD_PRELOAD": str(library)} for name, own in files.items()})
    job.expect_silence()
    job.edit("b", policies=limited(900))
    job.expect("files_differ", "limits_differ")
    job.call("d")
    job.kill("d")
    job.start("d", LD_PRELOAD=FAKETIME, FAKETIME="+20s", DONT_FAKE_MONOTONIC="1")
    job.expect("wrong_clock", "lost_quota", calling="d")
    job.kill("d")
    job.tollgate("a", "cluster", "remove", "d")
    job.expect("stray")
    (stage.folder / "slow-a").touch()
    job.expect("slow_disk", calling="abc")
    (stage.folder / "hung-a").touch()
    job.expect("failing_disk", calling="bc")
    job.kill("a")
    job.expect("voter_offline")
    job.kill("b")
    job.expect("no_leader", "unconfirmed")


def budget(stage: Stage) -> None:
    job = Watched(stage, "a")
    job.write("a", servers={"s": job.base["servers"]["s"] | {"prices": {"echo": 2}}},
              grants=[stage.grants[0] | {"budget": {"max": 10, "window": "month"}}])
    job.start("a")
    job.call("a")
    job.call("a")
    # Its own call makes 60 %.
    job.expect_silence()
    job.call("a")
    job.expect("budget")


def failing_servers(stage: Stage) -> None:
    class Throttling(QuietHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_error(429)

    job = Watched(stage, "a")
    job.write("a")
    job.start("a")
    job.expect_silence()
    entries = {
        "TollgateServerDown": {"url": CLOSED},
        "TollgateServerThrottled": {"url": f"{stage.http_server(Throttling)}/mcp"},
        "TollgateServerAtItsLimit": job.base["servers"]["s"] | {"limits": [{"counter": "c", "window": "day", "max": 1}]},
    }
    for alert, entry in entries.items():
        def is_raised(alert: str = alert) -> bool:
            job.call("a")
            return alert in job.alerts()

        job.edit("a", servers={"s": entry})
        stage.expect(happens(is_raised, seconds=90), f"{alert} is not among {sorted(job.alerts())}")
        stage.report(alert)


def old_node(stage: Stage) -> None:
    """Only the voter is scraped, since 0.3.0 does not know this trouble."""
    job = Watched(stage, "a")
    voter = f"127.0.0.1:{free_port()}"
    job.write("a", {"listen": voter})
    job.tollgate("a", "cluster", "init")
    job.start("a")
    job.expect_silence()
    job.tollgate("a", "cluster", "token", "--role", "client", "--out", "b.token")
    job.ports["b"] = free_port()
    job.write("b", {"role": "client", "join": {"peers": [voter], "token": {"file": "b.token"}}})
    stage.spawn("b", job.ports["b"], TOO_OLD, "serve", "-c", "b.json")
    job.expect("old_node")


def every_kind(stage: Stage) -> None:
    stage.expect(seen == set(KINDS.values()), f"no check has raised {set(KINDS.values()) - seen}")


def prepare(_tollgate: Path) -> None:
    run("ip", "link", "set", "lo", "up")


CHECKS = (single_node, ordinary_user, clock, cluster, budget, failing_servers, old_node, every_kind)
runner.main(__doc__, {check.__name__: check for check in CHECKS}, prepare=prepare)
