"""Lets a check write to the manual's absolute paths without changing the machine."""

import os
import tempfile
from pathlib import Path

from harness import Failed, Stage, run


def mount(stage: Stage, *arguments: str | Path) -> None:
    """The last argument is the mount point. The mount ends with the stage."""
    if "TOLLGATE_TEST_ISOLATED" not in os.environ:
        raise Failed("this check mounts folders, and must run in the suite's own namespaces")
    run("mount", *arguments)
    stage.callback(run, "umount", "--lazy", arguments[-1])


def overlay(stage: Stage, *folders: str) -> None:
    """The folders keep their content, and what is written to them stays in memory."""
    for folder in folders:
        layers = Path(tempfile.mkdtemp(dir=stage.folder))
        # The stage's folder may be on an overlay itself, which cannot hold an upper layer.
        mount(stage, "--types", "tmpfs", "tmpfs", layers)
        for name in ("upper", "work"):
            (layers / name).mkdir()
            (layers / name).chmod(0o755)
        options = f"lowerdir={folder},upperdir={layers}/upper,workdir={layers}/work"
        mount(stage, "--types", "overlay", "--options", options, "overlay", folder)
