"""Installs the real programs and the public data into target/rules, each when a check first needs it."""

import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import world

HERE = Path(__file__).resolve().parent
TARGET = world.TARGET.parent / "rules"
MODULES: Path = TARGET / "node/node_modules"


def provide(name: str, manifest: Path, make: Callable[[Path, Path], None]) -> Path:
    folder: Path = TARGET / name
    world.provide(folder, manifest, make)
    return folder


def npm_package(name: str) -> Path:
    provide("node", HERE / "package.json", world.packages)
    return MODULES / name


def node() -> str:
    return str(npm_package("node") / "bin/node")


def official_server(name: str, *arguments: str) -> list[str]:
    return [node(), str(npm_package(f"@modelcontextprotocol/server-{name}") / "dist/index.js"), *arguments]


def with_uv(folder: Path, manifest: Path) -> None:
    uv = provide("uv", HERE.parent / "agents/requirements-uv.txt", world.packages) / "bin/uv"
    world.run(sys.executable, "-m", "venv", "--without-pip", folder)
    world.run(uv, "pip", "install", "--quiet", "--no-deps", "--python", folder / "bin/python", "-r", manifest)


def python(name: str) -> str:
    """The interpreter that has the packages of requirements-NAME.txt."""
    return str(provide(name, HERE / f"requirements-{name}.txt", with_uv) / "bin/python")


def presidio_corpus() -> Path:
    """Presidio's labelled sentences, which are in the source package alone."""
    def unpack(folder: Path, manifest: Path) -> None:
        world.run(sys.executable, "-m", "venv", folder)
        world.run(folder / "bin/pip", "download", "--quiet", "--no-deps", "--no-binary", "presidio-evaluator", "--ignore-requires-python",
                  "--dest", folder, "-r", manifest)
        with tarfile.open(next(folder.glob("*.tar.gz"))) as package:
            member = package.extractfile(next(name for name in package.getnames() if name.endswith("/data/synth_dataset_v2.json")))
            assert member
            (folder / "corpus.json").write_bytes(member.read())

    return provide("presidio", HERE / "requirements-presidio.txt", unpack) / "corpus.json"
