"""The Debian package in a fresh root under systemd. Its steps are the blocks of the book."""

import contextlib
import os
import plistlib
import shutil
import subprocess
from pathlib import Path

from harness import eventually
from trial import KEPT, book, need, run

HERE = Path(__file__).parent
PACKAGES = ("systemd", "libpam-systemd", "dbus", "ca-certificates", "curl", "jq", "procps")
UNIT = """[Unit]
After=multi-user.target
SuccessAction=poweroff
FailureAction=poweroff
[Service]
Type=oneshot
WorkingDirectory=/trial
ExecStart=/bin/bash /trial/steps.sh
StandardOutput=file:/trial/log
StandardError=inherit
"""


def fresh_root():
    """A minimal Debian 12. It is kept, so it must only be copied."""
    root, unfinished = KEPT / "_".join(("debian", *PACKAGES)), KEPT / "debian.unfinished"
    if not root.exists():
        need(debootstrap="debootstrap")
        shutil.rmtree(unfinished, ignore_errors=True)
        unfinished.mkdir(parents=True)
        run("debootstrap", "--variant=minbase", f"--include={','.join(PACKAGES)}", "bookworm", unfinished)
        unfinished.rename(root)
    return root


@contextlib.contextmanager
def own_cgroups():
    """Groups below those of this process for the container's systemd, which takes over the ones that it starts in."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    own = {controllers: path.lstrip("/") for _, controllers, path in lines}
    mounts = {"name=systemd": "systemd", "": "unified"} if "name=systemd" in own else {"": ""}
    parents = [Path("/sys/fs/cgroup", mount, own.get(controllers, "")) for controllers, mount in mounts.items()]
    groups = [parent / f"tollgate-install-{os.getpid()}" for parent in parents if parent.exists()]
    for group in groups:
        group.mkdir()
    try:
        yield groups
    finally:
        for group in groups:
            eventually("the container has ended", lambda: not any(map(Path.read_text, group.rglob("cgroup.procs"))))  # noqa: B023
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)


def check_property_list(path):
    """launchd runs only on a Mac, so the definition that service.sh has printed for it is only parsed."""
    home = "/home/me"
    folder, log = f"{home}/a 5%h $HOME", f"{home}/Library/Logs/tollgate.log"
    job = plistlib.loads(path.read_bytes())
    assert job.pop("ExitTimeOut") > 20
    variables = job.pop("EnvironmentVariables")
    assert {"DEMO_KEY", "PATH"} <= set(variables) and set(variables.values()) == {"…"}, variables
    assert job == {
        "Label": "tollgate.gateway",
        "ProgramArguments": [f"{folder}/tollgate", "serve", "--config", f"{folder}/tollgate.yaml"],
        "WorkingDirectory": home,
        "ProcessType": "Interactive",
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "StandardOutPath": log,
        "StandardErrorPath": log,
    }, job


def under_systemd(trial):
    need(systemd_nspawn="systemd-container")
    root = trial.folder / "system"
    run("cp", "--archive", fresh_root(), root)
    trial.package("--formats", "deb", "--revision", "1", out="system/trial")
    trial.package("--formats", "deb", "--revision", "2", out="system/trial/newer")
    for name, block in zip(("install", "examples", "start", "call", "upgrade"), book("Debian"), strict=True):
        (root / f"trial/book-{name}").write_text(block)
    for script in ("steps.sh", "service.sh"):
        shutil.copy(HERE / script, root / "trial")
    (root / "etc/systemd/system/trial.service").write_text(UNIT)
    # The journal's limit is low, so that a few calls exceed it.
    (root / "etc/systemd/journald.conf").write_text("[Journal]\nRateLimitBurst=100\n")
    boot = ["systemd-nspawn", "--directory", root, "--boot", "--register=no", "--keep-unit", "--private-network"]
    boot += ["--link-journal=no", "--resolv-conf=off", "--console=pipe", "--quiet", "systemd.wants=trial.service"]
    with own_cgroups() as groups:
        enter = "".join(f"echo $$ > '{group}/cgroup.procs'; " for group in groups)
        command = ["timeout", "--kill-after=30", "600", "sh", "-ec", enter + 'exec "$@"', "sh", *boot]
        subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=False)
    print((root / "trial/log").read_text())
    assert (root / "trial/passed").exists()
    check_property_list(root / "trial/launchd.plist")
