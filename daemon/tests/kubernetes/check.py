"""The chart's life, as docs/src/kubernetes.md tells it. `run` starts this in namespaces of its own."""

import json
import os
import re
import secrets
import signal
import ssl
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import ask, run
from harness.control_plane import NAMESPACE, ControlPlane, eventually
from kubelet import ASSIGNED_ID, NETWORK, Kubelet, Pod

CONFIG = Path(__file__).resolve().parents[3] / "config"
HOST = f"tollgate.{NAMESPACE}.svc"
MAX = 120
VALUES = {
    "image": {"repository": "tollgate-gateway", "tag": "1"},
    "joinSecret": "tollgate-join",
    "tls": {"secretName": "tollgate-tls"},
    "secrets": ["upstream"],
    # The pods share one network namespace.
    "bindAddress": "${POD_IP}",
    "clients": {"removeAfter": "10s"},
    "drain": {"delaySeconds": 1},
    "monitoring": {"serviceMonitor": True},
    "podLabels": {"team": "agents"},
    "test": {"tokenSecret": "tollgate-test", "caFile": "/etc/tollgate/tls/tls.crt"},
}
BACKUPS = {"backups": {"volume": {"persistentVolumeClaim": {"claimName": "tollgate-backups"}}, "every": "1m", "keep": 1}}
FORWARDED_FOR = "198.51.100.7"


class Check:
    def __init__(self, binary: str, folder: Path) -> None:
        self.binary, self.folder = binary, folder
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", f"{NETWORK}.1/24", "dev", "lo")
        self.api = ControlPlane(folder)
        self.api.start(binary, "demo", "server", "--listen", "127.0.0.1:7430")
        self.kubelet = Kubelet(self.api, binary)
        self.values = folder / "values.json"
        self.values.write_text(json.dumps(VALUES))
        self.chart = ("tollgate", CONFIG / "helm", "--values", self.values)
        self.tokens: dict[str, str] = {}
        self.cluster = ""

    def helm(self, verb: str, *flags: str) -> str:
        return run("helm", verb, *self.chart, f"--set-file=monitoring.rules={CONFIG}/alerts.yml", *flags)

    def failure(self, *command: object) -> str:
        """Returns the errors of a command that must fail."""
        done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False)
        assert done.returncode, (command, done.stdout)
        return done.stderr

    def rendered(self, values: Any) -> dict[str, Any]:
        """What the API server makes of another release with these values, by `KIND/NAME`."""
        flags = [f"--set-json={key}={json.dumps(value)}" for key, value in values.items()]
        text = run("helm", "template", "other", *self.chart[1:], "--is-upgrade", *flags)
        # The API server admits a pod only if its account exists, and this release is not installed.
        text = re.sub(r"(?m)^  serviceAccountName: .*$", "", text)
        rest, objects = run("kubectl", "create", "--dry-run=server", "--output=json", "--filename=-", stdin=text), {}
        while rest := rest.lstrip():
            found, end = json.JSONDecoder().raw_decode(rest)
            objects[f"{found['kind']}/{found['metadata']['name']}"] = found
            rest = rest[end:]
        return objects

    def latest_output(self, component: str) -> str:
        pods = [pod for pod in list(self.kubelet.running.values()) if pod.labels.get("app.kubernetes.io/component") == component]
        return (pods[-1].folder / "audit").read_text() + (pods[-1].folder / "log").read_text()

    def voter(self, number: int) -> Pod:
        return eventually("the voter runs", lambda: next((p for p in self.kubelet.pods("voters") if p.name.endswith(f"-{number}")), None))

    def gateways(self) -> list[Pod]:
        return self.kubelet.pods("voters") + self.kubelet.pods("clients")

    def exec(self, number: int, *arguments: str, stdin: str = "") -> str:
        return run(*self.voter(number).command(*arguments), stdin=stdin)

    def status(self) -> Any:
        return json.loads(self.exec(1, "cluster", "status", "--json"))

    def settled(self, voters: int, clients: int) -> Any:
        """Waits until the members are exactly the pods, all of them ready, and no voter is a learner."""

        def check() -> Any:
            pods, status = self.gateways(), self.status()
            members = status["led"]["members"]
            return (
                [member["role"] for member in members] == ["voter"] * voters + ["client"] * clients
                and sorted(member["name"] for member in members) == sorted(pod.name for pod in pods)
                and all(member["reachable"] and not member["learner"] for member in members)
                and all(pod.reported == ("Running", True) and not pod.stop_by for pod in pods)
                and status
            )

        return eventually(f"{voters} voters and {clients} lease clients", check)

    def call(self, pod: Pod, grant: str) -> bool:
        """Whether a call is admitted. It goes to a pod under the Service's name."""
        text = ask(f"https://{pod.ip}:{pod.port('mcp')}/mcp/demo", self.tokens[grant], "tools/call",
                   {"Host": HOST, "X-Forwarded-For": FORWARDED_FOR}, self.tls, name="echo", arguments={})
        assert '"result"' in text, text
        return '"isError":true' not in text

    def admit(self, grant: str, each: int) -> int:
        """Has every pod admit so many calls. Returns their number."""
        pods = self.gateways()
        for pod in pods * each:
            eventually(f"{pod.name} admits a call", lambda pod=pod: self.call(pod, grant))
        return len(pods) * each

    def exhaust(self, grant: str) -> int:
        """Calls all pods at once until none has admitted anything for six seconds, by when idle leases are returned."""
        admitted, last = 0, time.monotonic()
        with ThreadPoolExecutor(10) as pool:
            while time.monotonic() - last < 6 and admitted <= MAX:
                more = sum(pool.map(lambda pod: self.call(pod, grant), self.gateways() * 4))
                admitted, last = admitted + more, time.monotonic() if more else last
                time.sleep(0 if more else 0.5)
        return admitted

    def lose_volume(self, number: int) -> None:
        pod = self.voter(number)
        self.api.core(f"persistentvolumeclaims/data-{pod.name}", "DELETE")
        self.crash(pod)

    def crash(self, pod: Pod) -> None:
        # Stopped, it cannot react to the SIGTERM of its deletion.
        pod.send(signal.SIGSTOP)
        self.api.core(f"pods/{pod.name}", "DELETE")
        eventually("the pod is deleted", lambda: pod.stop_by)
        pod.send(signal.SIGKILL)
        eventually("the pod is gone", lambda: pod in self.kubelet.ended)

    def claim_volume_for_backups(self) -> None:
        spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        self.api.core("persistentvolumeclaims", "POST", {"metadata": {"name": "tollgate-backups"}, "spec": spec})

    def backups(self, number: int) -> list[Path]:
        return sorted(self.voter(number).volumes["backups"].glob(f"tollgate-{number}-*.snapshot"))

    def wrong_values_are_rejected_with_advice(self) -> None:
        claim = "backups.volume.persistentVolumeClaim.claimName"
        run("helm", "lint", "--strict", *self.chart[1:])
        for value, advice in {
            "tls.secretName=": "tls.insecure",
            "joinSecret=": "set joinSecret",
            "voters.replicas=1": "replicas",
            "client.replicas=3": "client",
            "config.bounds.drain_delay=1s": "drain.delaySeconds",
            "config.cluster.role=client": "set by the chart",
            "config.cluster.backups.dir=/tmp": "use backups.volume",
            "backups.every=6h": "need backups.volume",
            "backups.keep=3": "need backups.volume",
            "backups.volume.claimName=a": "exactly one volume source",
            f"{claim}=a,backups.volume.name=a": "exactly one volume source",
            "backups.volume.emptyDir.medium=Memory": "does not outlive its pod",
            "backups.volume.persistentVolumeClaim.name=a": f"set {claim}",
            f"{claim}=data-tollgate-0": "a claim of its own",
            f"{claim}=a,backups.volume.persistentVolumeClaim.readOnly=true": "remove backups.volume.persistentVolumeClaim.readOnly",
            f"{claim}=a,backups.every=30s": "minutes, hours or days",
            f"{claim}=a,backups.every=24": "minutes, hours or days",
            f"{claim}=a,backups.keep=0": "keep",
            "restoreFrom=a.snapshot": "set backups.volume",
            f"{claim}=a,restoreFrom=/a.snapshot": "leave out its directory",
            f"{claim}=a,restoreFrom=a.snapshot,recoverFrom=0": "only one of them",
            "trustedProxies={ingress.example.com}": "trustedProxies",
            "serviceAccount.nam=a": "'nam' not allowed",
            "serviceAccount.existing=a,serviceAccount.annotations.a=b": "annotate a yourself",
            "networkPolicy.enable=true": "'enable' not allowed",
            "networkPolicy.mcpFrom[0].podSelecter.matchLabels.a=b": "'podSelecter' not allowed",
            "networkPolicy.metricsFrom[0].podSelector.a=b": "'a' not allowed",
            "ingress.host=https://a.example": "/ingress/host",
            "ingress.className=nginx": "set ingress.host",
            "podLabels.a=1": "/podLabels/a",
            "podLabels.tollgate/serves=no": "set by the chart",
            "probes.ready.periodSeconds=1": "'ready' not allowed",
            "probes.readiness.period=1": "'period' not allowed",
            "extraVolumes[0].configMap.name=a": "missing property 'name'",
            "extraVolumeMounts[0].name=a": "missing property 'mountPath'",
            "test.tokenSecret=": "set test.tokenSecret",
            "config.serverz.a.url=x": "config.serverz is unknown",
            "config.log.formt=json": "config.log.formt is unknown: the keys here are format, level",
            "config.servers.a.urll=x": "config.servers.a.urll is unknown",
            "config.servers.a.headers.X-Key.fille=x": "config.servers.a.headers.X-Key.fille is unknown",
            "config.grants[0].labl=x": "config.grants[0].labl is unknown",
            "config.auth.isuer=x": "config.auth.isuer is unknown",
            "config.auth[0].isuer=x": "config.auth[0].isuer is unknown",
            "config.audit.sink.file.pat=x": "config.audit.sink.file.pat is unknown",
        }.items():
            done = subprocess.run(["helm", "template", *self.chart, "--set", value], capture_output=True, text=True, check=False)
            assert done.returncode and advice in done.stderr, (value, done.stderr)

    def keys_that_the_gateway_knows_are_passed_on(self) -> None:
        config = {
            "servers": {"any-name": {"url": "https://a.example", "headers": {"A": {"env": "A"}, "B": {"claim": "sub"}}}},
            "policies": {"any-name": {"inline": {"version": "1", "tools": {"any-tool": {}}}}},
            "grants": [{"id": "staff", "who": {"any-claim": "a"}, "servers": {"any-name": "any-name"}}],
            "auth": [{"issuer": "https://id.example", "lend": {"client_id": "a"}, "vault_key": [{"env": "KEY"}]}],
            "audit": {"sink": {"syslog": {"udp": "127.0.0.1:514"}}},
            "cluster": {"commands_from_cluster": True},
        }
        flags = ("--set-json", f"config={json.dumps(config)}", "--show-only=templates/config.yaml")
        rendered = run("helm", "template", *self.chart, *flags)
        for key in ("claim", "any-tool", "any-claim", "vault_key", "udp", "commands_from_cluster"):
            assert f" {key}:" in rendered, (key, rendered)

    def a_value_for_bootstrap_holds_without_a_deadline(self) -> None:
        for value in ("true", "false"):
            rendered = run("helm", "template", *self.chart, f"--set=voters.bootstrap={value}")
            assert f"bootstrap: {value}" in rendered and "deadline" not in rendered, rendered

    def the_namespace_enforces_the_restricted_level(self) -> None:
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.send("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        eventually("the namespace has its account", lambda: self.api.core("serviceaccounts/default"))
        plain = subprocess.run(["kubectl", "run", "plain", "--image=none"], capture_output=True, text=True, check=False)
        assert "violates PodSecurity" in plain.stderr, plain.stderr

    def the_chart_installs_and_forms_three_voters_and_two_lease_clients(self) -> None:
        # Without the Prometheus Operator's schemas, the API server takes these two kinds unchecked.
        for kind in ("ServiceMonitor", "PrometheusRule"):
            schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
            spec = {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": f"{kind.lower()}s"}}
            spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
            definition = {"metadata": {"name": f"{kind.lower()}s.monitoring.coreos.com"}, "spec": spec}
            self.api.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        key, certificate = self.folder / "tls.key", self.folder / "tls.crt"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={HOST}", "-keyout", key, "-out", certificate,
            "-addext", f"subjectAltName=DNS:{HOST}", "-addext", "basicConstraints=CA:FALSE")
        self.tls = ssl.create_default_context(cafile=certificate)
        self.tls.check_hostname = False
        run("kubectl", "create", "secret", "tls", "tollgate-tls", "--key", key, "--cert", certificate)
        for name, keys in {"tollgate-join": ("voters", "clients"), "upstream": ("key",)}.items():
            self.api.core("secrets", "POST", {"metadata": {"name": name}, "stringData": {key: secrets.token_hex(32) for key in keys}})

        self.helm("install", "--wait", "--timeout=4m")
        self.cluster = self.settled(3, 2)["cluster"]
        assert not any(pod.exits for pod in self.gateways()), "a pod was restarted"
        selector = self.api.core("services/tollgate")["spec"]["selector"]
        assert [pod for pod in self.gateways() if selector.items() <= pod.labels.items()] == self.kubelet.pods("clients")
        for pod in self.kubelet.pods("clients"):
            assert [file.name for file in pod.volumes["join"].iterdir()] == ["clients"]

    def the_service_monitor_finds_the_metrics_of_every_pod(self) -> None:
        monitor = json.loads(run("kubectl", "get", "servicemonitor", "tollgate", "--output=json"))["spec"]
        services = self.api.core("services")["items"]
        (service,) = (s["spec"] for s in services if monitor["selector"]["matchLabels"].items() <= s["metadata"]["labels"].items())
        (port,) = (port["targetPort"] for port in service["ports"] if port["name"] == monitor["endpoints"][0]["port"])
        for pod in self.gateways():
            assert service["selector"].items() <= pod.labels.items()
            with urllib.request.urlopen(f"http://{pod.ip}:{pod.port(port)}/metrics", timeout=10) as reply:
                assert b"tollgate_build_info" in reply.read()
        assert "TollgateNodeDown" in run("kubectl", "get", "prometheusrule", "tollgate", "--output=json")

    def the_budget_lets_one_voter_go_at_a_time(self) -> None:
        def budget() -> tuple[int, int]:
            status = json.loads(run("kubectl", "get", "pdb", "tollgate-voters", "--output=json"))["status"]
            return status["currentHealthy"], status["disruptionsAllowed"]

        eventually("one of three may be disrupted", lambda: budget() == (3, 1))

    def a_folder_is_applied_through_a_pod(self) -> None:
        limit = {"counter": "calls", "window": "month", "max": MAX, "scope": "grant"}
        key = {"file": "/etc/tollgate/secrets/upstream/key"}
        grants = ("steady", "upgrade", "loss", "unused")
        for name, document in {
            "servers/demo": {"url": "http://127.0.0.1:7430/mcp", "headers": {"X-Api-Key": key}},
            "policies/limited": {"version": "1", "default": "deny", "tools": {"echo": {"limits": [limit]}}},
            **{f"grants/{grant}": {"servers": {"demo": "limited"}} for grant in grants},
        }.items():
            file = self.folder / f"gateway/{name}.json"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(json.dumps(document))
        self.exec(0, "apply", "-", "--prune", stdin=run(self.binary, "apply", self.folder / "gateway", "--pack"))
        self.tokens = {grant: self.exec(0, "grant", "rotate", grant).strip() for grant in grants}

    def helm_test_lists_tools_through_the_service(self) -> None:
        self.api.core("secrets", "POST", {"metadata": {"name": "tollgate-test"}, "stringData": {"token": self.tokens["steady"]}})
        run("helm", "test", "tollgate")
        assert "echo" in self.latest_output("test"), self.latest_output("test")
        self.api.core("secrets/tollgate-test", "PATCH", {"stringData": {"token": "tg_" + "A" * 43}})
        assert "tollgate-test-tools" in self.failure("helm", "test", "tollgate")
        assert "401" in self.latest_output("test"), self.latest_output("test")

    def an_upgrade_that_the_gateway_would_reject_changes_nothing(self) -> None:
        def installed() -> Any:
            kinds = "configmap/tollgate-voters", "configmap/tollgate-clients", "statefulset/tollgate", "deployment/tollgate-clients"
            return [found.get("data") or found["spec"] for found in json.loads(run("kubectl", "get", *kinds, "--output=json"))["items"]]

        before, pods = installed(), self.gateways()
        limit = {"counter": "calls", "window": "year", "max": 1}
        policy = {"inline": {"version": "1", "default": "allow", "tools": {"echo": {"limits": [limit]}}}}
        server = {"url": "http://127.0.0.1:7430/mcp", "headers": {"X-Api-Key": {"file": "/etc/tollgate/secrets/upstream/absent"}}}
        for flag, (mistake, reason) in {
            f"--set-json=config.policies.yearly={json.dumps(policy)}": ("window: year", "/etc/tollgate/clients/tollgate.yaml:"),
            f"--set-json=config.servers.keyless={json.dumps(server)}": ("upstream/absent", "upstream/absent"),
            # Only the voters' configuration has this value.
            "--set=clients.removeAfter=soon": ("soon", "/etc/tollgate/clients/tollgate.yaml: fine"),
        }.items():
            assert "tollgate-check" in self.failure("helm", "upgrade", *self.chart, flag)
            assert json.loads(run("kubectl", "get", "job/tollgate-check", "--output=json"))["status"]["failed"] == 1
            output = self.latest_output("check")
            assert reason in output, output
            (line,) = re.findall(r"/etc/tollgate/config/tollgate.yaml:(\d+):\d+: error", output)
            checked = self.api.core("configmaps/tollgate-check-voters")["data"]["tollgate.yaml"]
            assert mistake in checked.splitlines()[int(line) - 1], (output, checked)
            assert (installed(), self.gateways()) == (before, pods)

        self.failure("helm", "upgrade", *self.chart, "--set=secrets={upstream,absent}", "--timeout=3s")
        assert (installed(), self.gateways()) == (before, pods)
        # This control plane has no garbage collector.
        run("kubectl", "delete", "job/tollgate-check")
        run("kubectl", "delete", "pods", "--selector=job-name")

        limit["window"] = "month"
        self.helm("upgrade", f"--set-json=config.policies.monthly={json.dumps(policy)}")
        assert "monthly" in installed()[0]["tollgate.yaml"]
        assert "tollgate-check" not in run("kubectl", "get", "jobs", "--output=name")
        assert {pod.spec["serviceAccountName"] for pod in self.kubelet.pods("check")} == {"tollgate"}

    def pods_that_all_restart_stay_alive_without_a_leader_and_recover(self) -> None:
        old = self.gateways()
        self.kubelet.held = {"tollgate-0", "tollgate-2"}
        run("kubectl", "delete", "pods", "--selector=app.kubernetes.io/name=tollgate")
        eventually("every old pod has ended", lambda: all(pod in self.kubelet.ended for pod in old))
        alone = self.voter(1)
        eventually("it is alive", lambda: alone.passes("startupProbe") and alone.passes("livenessProbe"))
        assert not alone.passes("readinessProbe")
        eventually("it has its name", lambda: f"{alone.ip} tollgate-1." in self.kubelet.hosts.read_text())
        self.kubelet.held = set()
        assert self.settled(3, 2)["cluster"] == self.cluster
        assert not alone.exits, alone.exits

    def five_pods_hold_one_limit_exactly(self) -> None:
        admitted = self.admit("steady", 2) + self.exhaust("steady")
        assert admitted == MAX, admitted

    def an_upgrade_replaces_every_pod_and_loses_no_unit_of_a_limit(self) -> None:
        old, admitted = self.gateways(), self.admit("upgrade", 8)
        self.claim_volume_for_backups()
        self.values.write_text(json.dumps(VALUES | BACKUPS | {"trustedProxies": [f"{NETWORK}.0/24"]}))
        self.helm("upgrade", "--set-string=image.tag=2", "--wait", "--timeout=6m")
        eventually("every old pod has ended", lambda: all(pod in self.kubelet.ended for pod in old))
        assert [pod.exits for pod in old] == [[0]] * 5, [pod.exits for pod in old]
        assert self.settled(3, 2)["cluster"] == self.cluster
        admitted += self.admit("upgrade", 1) + self.exhaust("upgrade")
        assert admitted == MAX, admitted

    def only_a_trusted_proxy_names_the_client(self) -> None:
        for pod in self.gateways():
            eventually("the client is recorded", lambda pod=pod: f'"source":"{FORWARDED_FOR}"' in (pod.folder / "audit").read_text())
        # These pods ran before the upgrade, which set `trustedProxies`.
        assert not any(FORWARDED_FOR in (pod.folder / "audit").read_text() for pod in self.kubelet.ended)

    def a_snapshot_is_taken_out_of_a_pod(self) -> None:
        file, config = self.folder / "taken.snapshot", self.folder / "alone.json"
        taken = subprocess.run(self.voter(0).command("cluster", "snapshot", "-"), input=b"", capture_output=True, check=False)
        assert taken.returncode == 0, taken.stderr
        file.write_bytes(taken.stdout)
        config.write_text(json.dumps({"cluster": {"data_dir": str(self.folder / "alone")}}))
        done = subprocess.run([self.binary, "cluster", "restore", file, "--config", config], capture_output=True, text=True, check=False)
        assert done.returncode == 0 and "steady" in done.stderr, done.stderr

    def every_voter_makes_backups_and_deletes_its_oldest(self) -> None:
        first = {number: eventually("there is a backup", lambda number=number: self.backups(number))[-1] for number in range(3)}
        eventually("they are deleted", lambda: not any(file.exists() for file in first.values()))
        assert all(self.backups(number) for number in range(3))
        assert not any("backups" in pod.volumes for pod in self.kubelet.pods("clients"))

    def an_empty_first_voter_waits_while_the_others_are_away_and_is_then_replaced(self) -> None:
        before, admitted = self.status(), self.admit("loss", 4)
        self.kubelet.held = {"tollgate-1", "tollgate-2"}
        self.crash(self.voter(1))
        self.crash(self.voter(2))
        self.lose_volume(0)
        eventually("it has tried to join", lambda: "cannot join yet" in (self.voter(0).folder / "log").read_text())
        time.sleep(10)
        waiting = self.voter(0)
        assert not (waiting.volumes["data"] / "data/identity").exists(), "it began a second cluster"
        self.api.core("pods/tollgate-0", "DELETE")
        eventually("a pod that waits stops", lambda: waiting in self.kubelet.ended)
        assert waiting.exits[-1] != 128 + signal.SIGKILL, "it had to be killed"
        self.kubelet.held = set()
        self.replaced(0, before)
        admitted += self.admit("loss", 1)
        before = self.status()
        self.lose_volume(2)
        self.replaced(2, before)
        admitted += self.admit("loss", 1) + self.exhaust("loss")
        # What the killed voters had leased stays used.
        assert MAX / 2 < admitted <= MAX, admitted
        assert self.exhaust("steady") == 0

    def replaced(self, number: int, before: Any) -> None:
        """Asserts that this voter, and no other, is a new node of the same cluster."""
        after = self.settled(3, 2)
        old, new = ([member["node"] for member in status["led"]["members"][:3]] for status in (before, after))
        assert after["cluster"] == self.cluster
        assert [at for at in range(3) if old[at] != new[at]] == [number], (old, new)

    def lease_clients_that_are_gone_are_removed_and_one_that_returns_joins_anew(self) -> None:
        run("kubectl", "scale", "deployment/tollgate-clients", "--replicas=4")
        self.settled(3, 4)
        run("kubectl", "scale", "deployment/tollgate-clients", "--replicas=2")
        self.settled(3, 2)
        killed, frozen = self.kubelet.pods("clients")
        frozen.send(signal.SIGSTOP)
        self.crash(killed)
        eventually("both are removed", lambda: not {killed.name, frozen.name} & {m["name"] for m in self.status()["led"]["members"]})
        frozen.send(signal.SIGCONT)
        self.settled(3, 2)
        assert frozen.exits == [77], frozen.exits

    def the_recovery_job_begins_a_cluster_from_the_last_voter(self) -> None:
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=0")
        eventually("the voters have stopped", lambda: not self.kubelet.pods("voters"))
        self.values.write_text(run("helm", "get", "values", "tollgate", "--output=yaml"))
        job = run("helm", "template", *self.chart, "--set=recoverFrom=2", "--show-only=templates/recover.yaml")
        run("kubectl", "create", "--filename=-", stdin=job)
        run("kubectl", "wait", "job/tollgate-recover", "--for=condition=complete", "--timeout=2m")
        run("kubectl", "delete", "pvc", "data-tollgate-0", "data-tollgate-1")
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=3")
        run("kubectl", "rollout", "restart", "deployment/tollgate-clients")
        assert self.settled(3, 2)["cluster"] != self.cluster
        assert "steady" in self.exec(0, "grant", "list")
        eventually("the former lease clients are forgotten", lambda: not self.status()["led"].get("strays"))
        self.exec(0, "resume", "all")
        assert self.exhaust("steady") == 0

    def the_restore_job_begins_a_stopped_cluster_from_a_backup(self) -> None:
        cluster, volume = self.status()["cluster"], self.voter(0).volumes["backups"]
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=0")
        eventually("the voters have stopped", lambda: not self.kubelet.pods("voters"))
        # This control plane has no garbage collector, so the pods of Jobs are deleted by hand.
        run("kubectl", "delete", "pods", "--selector=job-name")
        run("kubectl", "delete", "pvc", "--selector=app.kubernetes.io/instance=tollgate,app.kubernetes.io/component=voters")
        backup = max(volume.glob("tollgate-1-*.snapshot")).name
        job = run("helm", "template", *self.chart, f"--set=restoreFrom={backup}", "--show-only=templates/restore.yaml")
        run("kubectl", "create", "--filename=-", stdin=job)
        run("kubectl", "wait", "job/tollgate-restore", "--for=condition=complete", "--timeout=2m")
        run("kubectl", "delete", "job/tollgate-restore")
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=3")
        run("kubectl", "rollout", "restart", "deployment/tollgate-clients")
        assert self.settled(3, 2)["cluster"] != cluster
        self.exec(0, "limits", "reset", "--all")
        assert self.exhaust("unused") == 0, "the cluster is stopped"
        eventually("the former lease clients are forgotten", lambda: not self.status()["led"].get("strays"))
        self.exec(0, "resume", "all")
        self.admit("unused", 1)
        assert self.exhaust("steady") == 0, "the backup's count stays"

    def the_voters_grow_to_five_and_shrink_to_three(self) -> None:
        cluster = self.status()["cluster"]
        self.helm("upgrade", "--set=voters.replicas=5", "--force-conflicts", "--wait", "--timeout=6m")
        self.settled(5, 2)
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=3")
        eventually("two voters have stopped", lambda: len(self.kubelet.pods("voters")) == 3)
        eventually("they are removed", lambda: self.exec(0, "cluster", "remove", "tollgate-3", "tollgate-4"))
        assert self.settled(3, 2)["cluster"] == cluster

    def the_other_values_make_objects_that_the_api_server_accepts(self) -> None:
        flags = "clients.autoscaling.enabled=true,voters.replicas=5,tls.secretName=,tls.insecure=true,bindAddress=0.0.0.0"
        flags += ",voters.storage.className=fast,image.pullSecrets={registry},voters.nodeSelector.disk=ssd,service.type=LoadBalancer"
        rendered = run("helm", "template", "other", *self.chart[1:], "--skip-tests", "--set", flags)
        created = run("kubectl", "create", "--dry-run=server", "--filename=-", stdin=rendered)
        assert "horizontalpodautoscaler" in created, created

    def values_for_pods_reach_the_gateways_and_the_check(self) -> None:
        volume, mount = {"name": "ca", "configMap": {"name": "ca", "defaultMode": 288}}, {"name": "ca", "mountPath": "/ca"}
        probes = {"readiness": {"periodSeconds": 7}, "liveness": {"tcpSocket": {"port": "mcp"}}}
        objects = self.rendered({"extraVolumes": [volume], "extraVolumeMounts": [mount], "probes": probes, "serviceAccount.annotations": {"a": "b"}})
        voters, clients, check = (objects[name]["spec"]["template"] for name in (
            "StatefulSet/other-tollgate", "Deployment/other-tollgate-clients", "Job/other-tollgate-check"))
        for pod in (voters, clients, check):
            assert pod["metadata"]["labels"]["team"] == "agents" and pod["spec"]["automountServiceAccountToken"] is False
            assert volume in pod["spec"]["volumes"] and mount in pod["spec"]["containers"][0]["volumeMounts"]
        for pod, keys in ((voters, ["hostname", "zone"]), (clients, ["hostname"])):
            (container,) = pod["spec"]["containers"]
            assert (container["readinessProbe"]["periodSeconds"], container["readinessProbe"]["httpGet"]["path"]) == (7, "/readyz")
            assert "httpGet" not in container["livenessProbe"] and pod["spec"]["serviceAccountName"] == "other-tollgate"
            terms = pod["spec"]["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
            assert [term["podAffinityTerm"]["topologyKey"].split("/")[1] for term in terms] == keys
        assert objects["ServiceAccount/other-tollgate"]["metadata"]["annotations"] == {"a": "b"}
        assert "serviceAccountName" not in check["spec"], "the check would wait for an account that the upgrade creates"

        objects = self.rendered({"serviceAccount.existing": "default"})
        assert not [name for name in objects if name.startswith(("ServiceAccount/", "Ingress/", "NetworkPolicy/"))]
        for name in ("StatefulSet/other-tollgate", "Job/other-tollgate-check"):
            assert objects[name]["spec"]["template"]["spec"]["serviceAccountName"] == "default"

    def the_ingress_and_the_network_policy_open_only_what_is_named(self) -> None:
        proxy = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "ingress"}}}
        policy = {"enabled": True, "mcpFrom": [proxy], "metricsFrom": []}
        objects = self.rendered({"networkPolicy": policy, "ingress": {"host": "mcp.example.com", "tlsSecretName": "public"}})
        ingress = objects["Ingress/other-tollgate"]["spec"]
        assert ingress["tls"] == [{"hosts": ["mcp.example.com"], "secretName": "public"}]
        assert ingress["rules"][0]["http"]["paths"][0]["backend"]["service"] == {"name": "other-tollgate", "port": {"name": "mcp"}}
        assert "- mcp.example.com" in objects["ConfigMap/other-tollgate-clients"]["data"]["tollgate.yaml"]

        spec = objects["NetworkPolicy/other-tollgate"]["spec"]
        cluster, mcp = spec["ingress"]
        assert spec["podSelector"]["matchLabels"] == objects["Service/other-tollgate-metrics"]["spec"]["selector"]
        assert cluster == {"from": [{"podSelector": spec["podSelector"]}], "ports": [{"port": 7421, "protocol": "UDP"}]}
        test, named = mcp["from"]
        assert named == proxy and mcp["ports"] == [{"port": 7420, "protocol": "TCP"}]
        assert test["podSelector"]["matchLabels"].items() <= objects["Pod/other-tollgate-test-tools"]["metadata"]["labels"].items()

    def the_ingress_lets_through_what_the_gateways_accept(self) -> None:
        def annotations(values: dict[str, Any]) -> dict[str, str]:
            found = self.rendered({"ingress.host": "mcp.example.com"} | values)["Ingress/other-tollgate"]["metadata"]["annotations"]
            return {key.removeprefix("nginx.ingress.kubernetes.io/"): value for key, value in found.items()}

        usual = {"backend-protocol": "HTTPS", "proxy-body-size": "4m", "proxy-buffering": "off",
                 "proxy-next-upstream": "error timeout", "proxy-read-timeout": "360"}
        assert annotations({}) == usual
        assert annotations({"tls": {"secretName": "", "insecure": True}}) == usual | {"backend-protocol": "HTTP"}
        raised = annotations({"config.bounds": {"body_bytes": "16 MiB", "upstream_timeout": "1h30m"}})
        assert raised == usual | {"proxy-body-size": "16m", "proxy-read-timeout": "5460"}
        slow = {"url": "http://127.0.0.1:7430/mcp", "timeout": "20m"}
        raised = annotations({"config.bounds": {"body_bytes": 8_000_000}, "config.servers": {"slow": slow}})
        assert raised == usual | {"proxy-body-size": "8000000", "proxy-read-timeout": "1260"}
        own = annotations({"ingress.annotations": {"nginx.ingress.kubernetes.io/proxy-read-timeout": "900", "a": "b"}})
        assert own == usual | {"proxy-read-timeout": "900", "a": "b"}

    def values_of_an_earlier_chart_suffice(self) -> None:
        """`helm upgrade --reuse-values` leaves out the defaults of values that are new."""
        new = ("serviceAccount", "networkPolicy", "ingress", "probes", "podLabels", "extraVolumes", "extraVolumeMounts", "test")
        assert "ServiceAccount/other-tollgate" in self.rendered(dict.fromkeys(new))

    def the_chart_runs_with_ids_that_the_platform_assigns(self) -> None:
        assert {pod.uid() for pod in self.gateways()} == {10001}
        run("helm", "uninstall", "tollgate")
        run("kubectl", "delete", "job", "tollgate-recover")
        # This control plane has no garbage collector.
        run("kubectl", "delete", "replicasets,controllerrevisions,pods,pvc", "--all")
        self.claim_volume_for_backups()
        self.values.write_text(json.dumps(VALUES | BACKUPS | {"assignedIds": True}))
        self.helm("install", "--wait", "--timeout=4m")
        self.cluster = self.settled(3, 2)["cluster"]
        assert {pod.uid() for pod in self.gateways()} == {ASSIGNED_ID}
        eventually("there is a backup", lambda: self.backups(0))
        self.a_folder_is_applied_through_a_pod()
        self.five_pods_hold_one_limit_exactly()
        self.the_recovery_job_begins_a_cluster_from_the_last_voter()
        for pod in self.api.core("pods")["items"]:
            assert not {"runAsUser", "runAsGroup", "fsGroup"} & pod["spec"]["securityContext"].keys(), pod["metadata"]["name"]

    def a_voter_starts_after_its_files_were_opened_to_the_group(self) -> None:
        before, old = self.status(), self.voter(0)
        self.kubelet.ignores_change_policy = True
        self.api.core("pods/tollgate-0", "DELETE")
        eventually("the pod has ended", lambda: old in self.kubelet.ended)
        new = self.voter(0)
        eventually("the new pod is ready or has exited", lambda: new.exits or new.reported == ("Running", True))
        assert not new.exits, (new.folder / "log").read_text()
        after = self.settled(3, 2)
        assert after["led"]["members"][0]["node"] == before["led"]["members"][0]["node"]
        data = old.volumes["data"] / "data"
        assert not [file for file in (data, data / "identity", data / "ca.key") if file.stat().st_mode & 0o077]

    def voters_that_all_lose_their_volumes_begin_a_cluster_only_when_told_to(self) -> None:
        cluster, past = self.status()["cluster"], {"deadline": "2020-01-01T00:00:00Z"}
        self.api.core("configmaps/tollgate-bootstrap", "PATCH", {"data": past})
        self.helm("upgrade", "--force-conflicts")
        assert self.api.core("configmaps/tollgate-bootstrap")["data"] == past, "an upgrade renews the deadline"
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=0")
        eventually("the voters have stopped", lambda: not self.kubelet.pods("voters"))
        run("kubectl", "delete", "pods", "--selector=job-name")
        run("kubectl", "delete", "pvc", "--selector=app.kubernetes.io/component=voters")
        run("kubectl", "scale", "statefulset/tollgate", "--replicas=3")
        voters = [self.voter(number) for number in range(3)]
        for words in ("restore a backup", "cannot join yet"):
            eventually(f"all say: {words}", lambda words=words: all(words in (pod.folder / "log").read_text() for pod in voters))
        time.sleep(10)
        assert not any((pod.volumes["data"] / "data/identity").exists() for pod in voters), "they began an empty cluster"
        assert "WARNING" in self.helm("upgrade", "--set=voters.bootstrap=true", "--force-conflicts")
        run("kubectl", "delete", "pods", "--all")
        assert self.settled(3, 2)["cluster"] != cluster


def main() -> None:
    # A pod's user must be able to read what is mounted for it.
    os.umask(0o022)
    os.environ["no_proxy"] = os.environ["NO_PROXY"] = "*"
    check, began = Check(sys.argv[1], Path(sys.argv[2])), time.monotonic()
    for step in (
        check.wrong_values_are_rejected_with_advice,
        check.keys_that_the_gateway_knows_are_passed_on,
        check.a_value_for_bootstrap_holds_without_a_deadline,
        check.the_namespace_enforces_the_restricted_level,
        check.the_chart_installs_and_forms_three_voters_and_two_lease_clients,
        check.the_other_values_make_objects_that_the_api_server_accepts,
        check.values_for_pods_reach_the_gateways_and_the_check,
        check.the_ingress_and_the_network_policy_open_only_what_is_named,
        check.the_ingress_lets_through_what_the_gateways_accept,
        check.values_of_an_earlier_chart_suffice,
        check.the_service_monitor_finds_the_metrics_of_every_pod,
        check.the_budget_lets_one_voter_go_at_a_time,
        check.a_folder_is_applied_through_a_pod,
        check.helm_test_lists_tools_through_the_service,
        check.an_upgrade_that_the_gateway_would_reject_changes_nothing,
        check.pods_that_all_restart_stay_alive_without_a_leader_and_recover,
        check.five_pods_hold_one_limit_exactly,
        check.an_upgrade_replaces_every_pod_and_loses_no_unit_of_a_limit,
        check.only_a_trusted_proxy_names_the_client,
        check.a_snapshot_is_taken_out_of_a_pod,
        check.an_empty_first_voter_waits_while_the_others_are_away_and_is_then_replaced,
        check.lease_clients_that_are_gone_are_removed_and_one_that_returns_joins_anew,
        check.every_voter_makes_backups_and_deletes_its_oldest,
        check.the_recovery_job_begins_a_cluster_from_the_last_voter,
        check.the_restore_job_begins_a_stopped_cluster_from_a_backup,
        check.the_voters_grow_to_five_and_shrink_to_three,
        check.the_chart_runs_with_ids_that_the_platform_assigns,
        check.a_voter_starts_after_its_files_were_opened_to_the_group,
        check.voters_that_all_lose_their_volumes_begin_a_cluster_only_when_told_to,
    ):
        step()
        print(f"ok after {time.monotonic() - began:3.0f} s: {step.__name__.replace('_', ' ')}")


main()
