"""What is packed, and for which systems."""

import hashlib
import os
import platform
import shlex
import shutil
import subprocess
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# `tollgate` on PyPI is another project.
NAME = "tollgate-gateway"
SUMMARY = "A gateway that checks the tool calls of AI agents before MCP servers receive them"
PROGRAMS = ("tollgate", "tollgate-loadtest")
DOCUMENTS = f"share/doc/{NAME}"


class Failure(Exception):
    """What is wrong and what to do, for the person who runs the command."""


@dataclass(frozen=True)
class Target:
    name: str
    triple: str
    # The processor, as Debian and container registries name it, and as npm does.
    debian: str
    npm: str
    # Bytes that its executables have at an offset.
    magic: tuple[int, bytes]

    @property
    def is_linux(self) -> bool:
        return self.name.endswith("-linux")

    @property
    def is_windows(self) -> bool:
        return self.name.endswith("-windows")

    @property
    def programs(self) -> tuple[str, ...]:
        """The names of its executable files. Windows has no load tester."""
        return ("tollgate.exe",) if self.is_windows else PROGRAMS

    @property
    def crates(self) -> tuple[str, ...]:
        """The arguments with which Cargo selects its programs."""
        return ("-p", "tollgate-daemon") if self.is_windows else ("-p", "tollgate-daemon", "-p", "tollgate-loadtest")

    @property
    def npm_os(self) -> str:
        return {"linux": "linux", "macos": "darwin", "windows": "win32"}[self.name.partition("-")[2]]

    @property
    def npm_platform(self) -> str:
        """Node's `process.platform` and `process.arch`."""
        return f"{self.npm_os}-{self.npm}"


TARGETS = {
    target.name: target
    for target in (
        Target("x86_64-linux", "x86_64-unknown-linux-gnu", "amd64", "x64", (18, b"\x3e\x00")),
        Target("aarch64-linux", "aarch64-unknown-linux-gnu", "arm64", "arm64", (18, b"\xb7\x00")),
        Target("aarch64-macos", "aarch64-apple-darwin", "arm64", "arm64", (0, b"\xcf\xfa\xed\xfe\x0c\x00\x00\x01")),
        Target("x86_64-windows", "x86_64-pc-windows-gnu", "amd64", "x64", (0, b"MZ")),
    )
}


def host() -> Target | None:
    system = {"Darwin": "macos"}.get(platform.system(), platform.system().lower())
    return TARGETS.get(f"{platform.machine().replace('arm64', 'aarch64')}-{system}")


@dataclass
class Content:
    """What the packages of one target hold."""

    target: Target
    # A folder for what is made on the way.
    folder: Path
    # Each file by its path below a prefix such as /usr.
    files: dict[str, Path]
    debug_files: dict[str, Path]
    # The oldest glibc that runs the programs.
    glibc: tuple[int, int]


@dataclass(frozen=True)
class Release:
    version: str
    # Empty in a source tree without git.
    commit: str
    revision: int
    # Seconds since 1970. Every packed file has this time, so the same binaries give the same archives.
    time: int
    base_image: str
    # The URL below which the files of this commit are shown, if they are published.
    links_to: str | None = None

    @staticmethod
    def of_tree(revision: int | None, base_image: str, links_to: str | None = None) -> "Release":
        def git(*words: str) -> str:
            return run("git", *words).strip() if (ROOT / ".git").exists() else ""

        manifest = tomllib.loads((ROOT / "Cargo.toml").read_text(encoding="utf-8"))
        changed = "-changed" if git("status", "--porcelain", "--untracked-files=no") else ""
        return Release(
            version=manifest["workspace"]["package"]["version"],
            commit=os.environ.get("TOLLGATE_COMMIT") or git("rev-parse", "--short=10", "HEAD") + changed,
            revision=revision or int(git("rev-list", "--count", "HEAD") or 1),
            time=int(os.environ.get("SOURCE_DATE_EPOCH") or git("log", "-1", "--format=%ct") or time.time()),
            base_image=base_image,
            links_to=links_to,
        )


def run(*words: str | Path, env: dict[str, str] | None = None) -> str:
    """Runs a command at the top of the repository and returns its output. Its messages go to the terminal."""
    if not shutil.which(str(words[0]), path=(env or {}).get("PATH")):
        raise Failure(f"this needs `{words[0]}`, which is not installed or not in PATH")
    done = subprocess.run(words, cwd=ROOT, env=os.environ | (env or {}), stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise Failure(f"this ended with {done.returncode}: {shlex.join(map(str, words))}\n{done.stdout}".strip())
    return done.stdout


def sha256(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def write_checksums(out: Path) -> None:
    """Covers the packages of earlier runs too, so that several runs can fill one folder."""
    files = sorted(path for path in out.glob("tollgate*") if path.is_file())
    (out / "SHA256SUMS").write_text("".join(f"{sha256(path)}  {path.name}\n" for path in files))
