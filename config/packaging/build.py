"""Makes the programs, and what they generate."""

import json
import os
import re
import shutil
import sys
from pathlib import Path

from .common import (
    DOCUMENTS,
    ROOT,
    Content,
    Failure,
    Release,
    Target,
    run,
)

# zig links against an old glibc and for other processors, without a sysroot.
TOOLS = ("ziglang==0.17.1", "cargo-zigbuild==0.24.1")
# The oldest that Rust supports: CentOS 7, Debian 8.
GLIBC = (2, 17)
# cargo-zigbuild gives Cargo these. They enter the hash in the name of every function that depends on a build script or a macro,
# and a profile finds functions by their names, so the build that is profiled needs them too.
AS_ZIGBUILD = {
    "__CARGO_TEST_CHANNEL_OVERRIDE_DO_NOT_USE_THIS": "nightly",
    "CARGO_UNSTABLE_TARGET_APPLIES_TO_HOST": "true",
    "CARGO_TARGET_APPLIES_TO_HOST": "false",
}
# .cargo/config.toml turns AWS-LC's jitter entropy off. A value that is no boolean restores its
# default, which is on wherever it compiles. "0" would break a build for macOS without Apple's SDK.
WITH_JITTER = {"AWS_LC_SYS_NO_JITTER_ENTROPY": "auto"}
# Where the profile shows that a call site is rarely reached, LLVM inlines no more than it does for
# `opt-level = "z"`. Most of the program is such code. benches/pgo passes the same flag.
SMALL_COLD_CODE = "-Cllvm-args=-inline-cold-callsite-threshold=5"
SORTED_COLD_CODE = f"-Clink-arg=-Wl,-T,{ROOT}/config/packaging/cold-code.ld"
MINGW = "x86_64-w64-mingw32-gcc"
COMPLETIONS = {
    "bash": "share/bash-completion/completions/tollgate",
    "fish": "share/fish/vendor_completions.d/tollgate.fish",
    "zsh": "share/zsh/site-functions/_tollgate",
}


def library_folder(*target: str) -> Path:
    return Path(run("rustc", "--print", "target-libdir", *target).strip())


def check_toolchain(target: Target) -> None:
    if not library_folder("--target", target.triple).exists() and "CARGO_UNSTABLE_BUILD_STD" not in os.environ:
        raise Failure(f"Rust's standard library for {target.name} is missing: run `rustup target add {target.triple}`")
    if target.is_windows and not shutil.which(MINGW):
        raise Failure(f"{target.name} needs {MINGW}: install Debian's gcc-mingw-w64-x86-64-win32")


def tools() -> Path:
    folder = ROOT / "target/package/tools"
    installed = folder / "installed"
    if not installed.exists() or installed.read_text() != " ".join(TOOLS):
        run(sys.executable, "-m", "venv", folder)
        run(folder / "bin/pip", "install", "--quiet", "--disable-pip-version-check", *TOOLS)
        installed.write_text(" ".join(TOOLS))
    return folder / "bin"


def trained_profile(release: Release) -> Path:
    """Counts which code calls run through. The profile names functions by hashes that hold for this machine's target only."""
    env = {"TOLLGATE_COMMIT": release.commit, **AS_ZIGBUILD, **WITH_JITTER}
    printed = run(sys.executable, ROOT / "benches/pgo", "--profile-only", env=env)
    return Path(printed.splitlines()[-1])


def binaries(target: Target, profile: str, release: Release, guide: Path | None = None) -> Path:
    """Builds the programs, guided by a profile of calls if there is one, and returns their folder."""
    triple = f"{target.triple}.{GLIBC[0]}.{GLIBC[1]}" if target.is_linux else target.triple
    env = {"TOLLGATE_COMMIT": release.commit, **WITH_JITTER}
    if target.is_windows:
        command = ("cargo", "build")
        # AWS-LC ships its assembly code for Windows as objects too, so NASM need not be installed.
        env["AWS_LC_SYS_PREBUILT_NASM"] = "1"
    else:
        command = ("cargo-zigbuild", "zigbuild")
        env["PATH"] = f"{tools()}:{os.environ['PATH']}"
    if guide:
        env["RUSTFLAGS"] = f"{os.environ.get('RUSTFLAGS', '')} -Cprofile-use={guide} {SMALL_COLD_CODE} {SORTED_COLD_CODE}".strip()
    run(*command, "--profile", profile, "--locked", *target.crates, "--bins", "--target", triple, env=env)
    output = json.loads(run("cargo", "metadata", "--no-deps", "--format-version", "1"))["target_directory"]
    folder = Path(output) / target.triple / {"dev": "debug"}.get(profile, profile)
    if guide:
        check_guided(folder / "tollgate", guide)
    return folder


def check_guided(program: Path, guide: Path) -> None:
    """The compiler says nothing when a profile knows none of the gateway's functions."""
    built, profiled = (set(re.findall(rb"_ZN11daemon_core7gateway\w+?17h[0-9a-f]{16}E", path.read_bytes())) for path in (program, guide))
    if not built & profiled:
        raise Failure("the profile does not fit this build, which is therefore not profile-guided: --no-pgo makes a plain one")


def objcopy(*words: str | Path) -> None:
    """Rust's own copy of LLVM's reads the programs of every processor."""
    libraries = f"{run('rustc', '--print', 'sysroot').strip()}/lib"
    env = {"LD_LIBRARY_PATH": libraries, "DYLD_LIBRARY_PATH": libraries}
    run(library_folder().parent / "bin/rust-objcopy", *words, env=env)


def strip(target: Target, built: Path, folder: Path) -> Content:
    """Parts the programs from their debug information, which is kept for Linux only."""
    folder.mkdir()
    content = Content(target, folder, {}, {}, GLIBC)
    for name in target.programs:
        program, stripped, debug = built / name, folder / name, folder / f"{name}.debug"
        if not program.is_file():
            raise Failure(f"{program} is missing: the folder needs {' and '.join(target.programs)}")
        offset, magic = target.magic
        with program.open("rb") as file:
            if not file.read(64).startswith(magic, offset):
                raise Failure(f"{program} is no program for {target.name}")
        if target.is_windows:
            objcopy("--strip-all", program, stripped)
            content.files[f"bin/{name}"] = stripped
            continue
        # On macOS the debug information is not in the programs.
        if not target.is_linux:
            content.files[f"bin/{name}"] = program
            continue
        objcopy("--only-keep-debug", program, debug)
        objcopy("--strip-all", f"--add-gnu-debuglink={debug}", program, stripped)
        content.files[f"bin/{name}"] = stripped
        content.debug_files[f"bin/{name}.debug"] = debug
        # Ready binaries may need a newer one than those that are built here.
        needed = re.findall(rb"\0GLIBC_2\.(\d+)", stripped.read_bytes())
        content.glibc = max([content.glibc, *((2, int(minor)) for minor in needed)])
    return content


def manual(program: Path, folder: Path) -> dict[str, Path]:
    """The man pages, the completions and systemd's unit, none of which Windows can use."""
    run(program, "manual", "--out", folder)
    files = {f"share/man/man1/{page.name}": page for page in folder.iterdir()}
    for shell, path in COMPLETIONS.items():
        files[path] = folder / shell
        files[path].write_text(run(program, "completions", shell))
    return files | {f"{DOCUMENTS}/tollgate.service": ROOT / "config/tollgate.service"}


def documents() -> dict[str, Path]:
    """The files that are the same for all targets."""
    paths = ("README.md", "CHANGELOG.md", "LICENSE", "config/full.yaml")
    files = {f"{DOCUMENTS}/{Path(path).name}": ROOT / path for path in paths}
    # The README's links lead there.
    return files | {f"{DOCUMENTS}/docs/src/{page.name}": page for page in (ROOT / "docs/src").iterdir()}
