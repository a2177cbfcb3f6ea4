"""The bill of materials, in CycloneDX, and the licences of what it lists."""

import json
import re
import tomllib
from pathlib import Path
from typing import Any

from .common import DOCUMENTS, NAME, ROOT, Release, Target, run

BILL = f"{DOCUMENTS}/sbom.cdx.json"
TRAINING_CREDITS = ROOT / "proto/src/tool_risk/training/CREDITS.txt"
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|notice", re.IGNORECASE)


def crates(target: Target) -> list[dict[str, Any]]:
    """The libraries in the programs. Cargo's metadata alone would add those of tests and of other features."""
    edges = ("--edges", "normal,no-proc-macro", "--prefix", "none")
    tree = run("cargo", "tree", "--locked", *target.crates, "--target", target.triple, *edges)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = run("cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", target.triple)
    foreign = (crate for crate in json.loads(metadata)["packages"] if crate["source"])
    return [crate for crate in foreign if (crate["name"], f"v{crate['version']}") in linked]


def bill(target: Target, release: Release, libraries: list[dict[str, Any]]) -> dict[str, Any]:
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(crate["name"], crate["version"]): crate.get("checksum") for crate in locked}
    components = []
    for crate in libraries:
        name, version = crate["name"], crate["version"]
        component = {
            "type": "library",
            "name": name,
            "version": version,
            "purl": f"pkg:cargo/{name}@{version.replace('+', '%2B')}",
            "hashes": [{"alg": "SHA-256", "content": checksums[name, version]}],
        }
        if crate["license"]:
            # Old crates write a choice with a slash, which SPDX does not know.
            component["licenses"] = [{"expression": re.sub(r"\s*/\s*", " OR ", crate["license"])}]
        components.append(component)
    facts = {"commit": release.commit, "target": target.triple}
    product = {
        "type": "application",
        "name": NAME,
        "version": release.version,
        "licenses": [{"expression": "Apache-2.0"}],
        "properties": [{"name": f"tollgate:{name}", "value": value} for name, value in facts.items() if value],
    }
    head = {"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1}
    return head | {"metadata": {"component": product}, "components": components}


def licences(libraries: list[dict[str, Any]]) -> str:
    """Each text once, below the crates that have it. Subfolders count: some crates contain a C library."""
    users: dict[str, list[str]] = {}
    for crate in libraries:
        files = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
        files = [path for path in files if LICENCE_FILE.match(path.name) and path.suffix != ".rs" and path.is_file()]
        texts = {path.read_text(errors="replace").strip(): None for path in files}
        for text in texts or [f"Licensed under {crate['license']}."]:
            users.setdefault(text, []).append(f"{crate['name']} {crate['version']}")
    return "".join(f"{'=' * 80}\n{', '.join(names)}\n\n{text}\n\n" for text, names in users.items())


def documents(target: Target, release: Release, folder: Path) -> dict[str, Path]:
    libraries = crates(target)
    texts = {
        BILL: json.dumps(bill(target, release, libraries), indent=2) + "\n",
        f"{DOCUMENTS}/THIRD-PARTY.txt": licences(libraries) + "=" * 80 + "\n" + TRAINING_CREDITS.read_text(encoding="utf-8"),
    }
    files = {path: folder / Path(path).name for path in texts}
    for path, text in texts.items():
        files[path].write_text(text, encoding="utf-8")
    return files
