"""The tarball, the npm packages, the wheel, and `cargo install`."""

import json
import os
import re
import shlex
import shutil
import sys
import time
from pathlib import Path

import registry
from trial import KEPT, ROOT, book, need, one, run

UV = "uv==0.13.15"


def uv_folder():
    if not (KEPT / "uv/bin/uvx").exists():
        run(sys.executable, "-m", "venv", KEPT / "uv")
        run(KEPT / "uv/bin/pip", "install", "--quiet", "--disable-pip-version-check", UV)
    return KEPT / "uv/bin"


def packages(trial):
    """Runs the lines of the book, so the names of the files, with the version of glibc in one, are the book's."""
    need(man="man-db", addr2line="binutils")
    files = trial.package("--formats", "tar,npm,registry,wheel")
    os.environ["PATH"] += f":{uv_folder()}"
    *unpack, tarball = book("Tarball")[0].splitlines()
    npx, uvx = book("npm and PyPI")[0].splitlines()
    if trial.binaries:
        # They may need a newer glibc, which the wheel's name says.
        uvx = re.sub(r"\S+\.whl", f"./{one(files, '*.whl').name}", uvx)
    for name, install, line in (("tarball", unpack, tarball), ("npm", [], npx), ("wheel", [], uvx)):
        user, began = trial.within(name), time.monotonic()
        for file in files.iterdir():
            os.link(file, user.folder / file.name)
        run("sh", "-ec", "\n".join(install), cwd=user.folder, env={"HOME": str(user.folder)})
        *tollgate, _demo = shlex.split(line.replace("~", str(user.folder)))
        took = user.use(tollgate) - began
        print(f"{name}: the first call was denied after {took:.1f} s", flush=True)

    prefix = trial.folder / "tarball/.local"
    trial.within("from-tarball").protect_holds_a_call(prefix / "bin/tollgate")
    # npx and uvx run the program from a cache, so the book installs it permanently for `protect`.
    user = trial.within("from-npm")
    run("npm", "install", "--global", "--no-audit", "--prefix", user.folder, one(files, "*.npm.tgz"), env=user.env)
    user.protect_holds_a_call(user.folder / "bin/tollgate")
    user = trial.within("from-wheel")
    places = {"UV_TOOL_DIR": str(user.folder / "tools"), "UV_TOOL_BIN_DIR": str(user.folder / "bin")}
    run("uv", "tool", "install", "--quiet", one(files, "*.whl"), env=user.env | places)
    user.protect_holds_a_call(user.folder / "bin/tollgate")

    registry.installs_by_one_name(trial.within("registry"), files)

    assert (prefix / "share/doc/tollgate-gateway/docs/src/start.md").is_file()
    assert "--policy" in run("man", "--manpath", prefix / "share/man", "tollgate-wrap", env={"MANPAGER": "cat"})
    assert "tollgate-loadtest" in run(prefix / "bin/tollgate-loadtest", "--version")
    run("tar", "-xzf", one(files, "*.debug.tar.gz"), "--strip-components=1", "-C", prefix)
    symbols = (line.split() for line in run("nm", prefix / "bin/tollgate.debug").splitlines())
    address = next(symbol[0] for symbol in symbols if "6daemon3cli6run_as" in symbol[-1])
    # addr2line follows a program's link only to a file with line numbers. The release build's has symbols alone.
    file = "tollgate" if trial.has_shipped_build else "tollgate.debug"
    found = run("addr2line", "--functions", "--inlines", "--exe", prefix / "bin" / file, address)
    assert ("daemon/src/cli/mod.rs" if trial.has_shipped_build else "run_as") in found, found
    listed = {component["name"] for component in json.loads(one(files, "*.cdx.json").read_text())["components"]}
    assert {"rustls", "raft", "hdrhistogram"} <= listed and not {"proptest", "criterion"} & listed, listed


def source(trial):
    """Installs the build for laptops. The gate's part `packages` tries the release build."""
    line, _release = book("From source")
    built = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target/from-git"))
    # Only the libraries are kept between runs: Cargo would take the crates of an earlier commit for fresh.
    for fingerprint in built.glob("*/.fingerprint/tollgate-*"):
        shutil.rmtree(fingerprint)
    env = {"CARGO_INSTALL_ROOT": str(trial.folder), "CARGO_TARGET_DIR": str(built)}
    if trial.debug:
        # A debug build does not ask git for its commit.
        env["TOLLGATE_COMMIT"] = run("git", "rev-parse", "--short=10", "HEAD").strip()
    command = line.strip().replace("$PWD", str(ROOT))
    if trial.debug:
        command = command.replace("--profile laptop", "--debug")
    run("sh", "-ec", command, env=env, cwd=trial.folder)
    trial.use([trial.folder / "bin/tollgate"])
    trial.protect_holds_a_call(trial.folder / "bin/tollgate")
