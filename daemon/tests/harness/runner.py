"""The command line of a suite: it runs the checks that are named, each on a stage of its own, and reports them."""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

from .mcp import Json
from .stage import Stage
from .system import TARGET, Failed, run

Checks = Mapping[str, Callable[[Stage], None]]
# With a PID namespace, no program outlives the suite.
UNSHARE = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc"]


def arguments(description: str, checks: Collection[str], **options: Json) -> argparse.Namespace:
    """`options` are the suite's own, each with the keywords of `add_argument`."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("checks", nargs="*", metavar="CHECK", help=f"{', '.join(checks)}; default: all")
    parser.add_argument("--tollgate", type=Path, default=TARGET / "debug/tollgate", metavar="PATH",
                        help="default: the debug build")
    for name, keywords in options.items():
        parser.add_argument(f"--{name.replace('_', '-')}", **keywords)
    args = parser.parse_args()
    for name in set(args.checks) - set(checks):
        parser.error(f"there is no check {name}: choose from {', '.join(checks)}")
    if not args.tollgate.is_file():
        parser.error(f"{args.tollgate} is missing: run `cargo build` first")
    args.tollgate = args.tollgate.resolve()
    args.checks = list(dict.fromkeys(args.checks or checks))
    return args


@contextlib.contextmanager
def suite() -> Iterator[tuple[Path, list[bool]]]:
    """Yields a folder for logs and a list for verdicts. It exits with 1 unless all are true."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="checks-"))
    verdicts = list[bool]()
    try:
        yield folder, verdicts
    except KeyboardInterrupt:
        sys.exit("interrupted; what it started is ended")
    print(f"{sum(verdicts)} passed, {verdicts.count(False)} failed")
    if not all(verdicts):
        sys.exit(f"logs are in {folder}")
    shutil.rmtree(folder)
    if not verdicts:
        sys.exit("no check was chosen: see --help")


def attempt(check: Callable[..., str | None], stage: Stage) -> str | None:
    """Runs a check and ends its stage. An exception becomes one of the stage's problems."""
    try:
        with stage:
            return check(stage)
    except Exception as problem:  # noqa: BLE001
        stage.problems.append(str(problem).strip() if isinstance(problem, Failed) else repr(problem))
    return None


def passes(name: str, check: Callable[[Stage], None], stage: Stage) -> bool:
    print(f"{name}:", flush=True)
    began = time.monotonic()
    attempt(check, stage)
    for wrong in stage.problems:
        stage.report(f"wrong: {wrong}")
    stage.report(f"{'FAILED' if stage.problems else 'ok'} ({time.monotonic() - began:.0f} s)")
    return not stage.problems


def isolate(install: Callable[[], object]) -> None:
    """Installs the programs, and starts this suite again where only loopback can be reached."""
    if "TOLLGATE_TEST_ISOLATED" in os.environ:
        run("ip", "link", "set", "lo", "up")
        return
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        print("FAILED: these checks need a network namespace, and so root", file=sys.stderr)
        sys.exit(os.EX_UNAVAILABLE)
    install()
    seeds = {name: value for name, value in os.environ.items() if name.startswith("TOLLGATE_") and name.endswith("_SEED")}
    variables = {"PATH": os.environ["PATH"], "TOLLGATE_TEST_ISOLATED": "1", **seeds}
    os.execvpe(UNSHARE[0], [*UNSHARE, sys.executable, *sys.argv], variables)


def main(description: str, checks: Checks, isolated_after: Callable[[], object] | None = None,
         prepare: Callable[[Path], None] | None = None) -> None:
    """With `isolated_after`, which installs what they need, the checks run without a network.

    `prepare` gets the path of `tollgate`, and runs in the process of the checks before their folder is made.
    """
    args = arguments(description, checks)
    # Debian keeps nginx and ip there.
    os.environ["PATH"] += ":/usr/sbin"
    if isolated_after:
        isolate(isolated_after)
    if prepare:
        prepare(args.tollgate)
    with suite() as (folder, verdicts):
        verdicts += [passes(name, checks[name], Stage(args.tollgate, folder / name)) for name in args.checks]
