"""Turns a suite that root has put into namespaces of its own into a process of the user nobody."""

import os
import pwd
import stat
import subprocess
import sys
from pathlib import Path

import world

REPOSITORY = Path(__file__).resolve().parents[3]


def become_nobody(tollgate: Path) -> None:
    keep_reachable({REPOSITORY, Path(sys.prefix).resolve(), Path(sys.base_prefix).resolve(), tollgate})
    nobody = pwd.getpwnam("nobody")
    os.setgroups([])
    os.setgid(nobody.pw_gid)
    os.setuid(nobody.pw_uid)


def keep_reachable(places: set[Path]) -> None:
    """A place may lie in a folder that others cannot enter, such as root's home.

    As in .ci/unprivileged, an empty folder covers that one in the suite's mount namespace, and only the place is mounted there again.
    """
    hidden = {place: os.open(place, os.O_PATH) for place in sorted(places) if closed_above(place)}
    for place, handle in hidden.items():
        if closed := closed_above(place):
            world.run("mount", "--types", "tmpfs", "--options", "mode=755", "tmpfs", closed)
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
