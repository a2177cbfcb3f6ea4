"""Turns a suite that root has put into namespaces of its own into a process of the user nobody."""

import os
import pwd
import shutil
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import ROOT, run


def become_nobody(tollgate: Path) -> None:
    keep_reachable({ROOT, Path(sys.prefix).resolve(), Path(sys.base_prefix).resolve(), tollgate})
    nobody = pwd.getpwnam("nobody")
    os.setgroups([])
    os.setgid(nobody.pw_gid)
    os.setuid(nobody.pw_uid)


def lend_to_nobody(*folders: Path) -> None:
    """Gives that user empty folders below /etc, which exist only in the suite's mount namespace."""
    with tempfile.TemporaryDirectory() as layer:
        run("mount", "--types", "tmpfs", "--options", "mode=755", "tmpfs", layer)
        for folder in folders:
            Path(layer, folder.relative_to("/etc")).mkdir()
        # In a container this file is a mount of its own, which the overlay would hide.
        shutil.copy("/etc/hosts", layer)
        run("mount", "--types", "overlay", "--options", f"lowerdir={layer}:/etc", "overlay", "/etc")
        run("umount", "--lazy", layer)
    for folder in folders:
        run("mount", "--types", "tmpfs", "--options", "mode=755", "tmpfs", folder)
        shutil.chown(folder, "nobody")


def keep_reachable(places: set[Path]) -> None:
    """A place may lie in a folder that others cannot enter, such as root's home.

    As in .ci/unprivileged, an empty folder covers that one in the suite's mount namespace, and only the place is mounted there again.
    """
    hidden = {place: os.open(place, os.O_PATH) for place in sorted(places) if closed_above(place)}
    for place, handle in hidden.items():
        if closed := closed_above(place):
            run("mount", "--types", "tmpfs", "--options", "mode=755", "tmpfs", closed)
        if not place.exists():
            place.parent.mkdir(parents=True, exist_ok=True)
            if stat.S_ISDIR(os.fstat(handle).st_mode):
                place.mkdir()
            else:
                place.touch()
            subprocess.run(["mount", "--bind", "--no-canonicalize", f"/proc/self/fd/{handle}", place], pass_fds=[handle], check=True)
        os.close(handle)


def closed_above(place: Path) -> Path | None:
    return next((folder for folder in reversed(place.parents) if folder.exists() and not folder.stat().st_mode & stat.S_IXOTH), None)
