#!/usr/bin/env python3
"""Joins labels.tsv with the definitions of tools, and prints the trainer's input.

The definitions are read from clones of the collections, at the commits that sources.tsv names.
A label finds its definition by a hash, so a conversion that differs in one byte is noticed.
"""

import argparse
import hashlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
Json = dict[str, Any]


class SourceError(Exception):
    """A collection cannot be read as sources.tsv describes it."""


def definition(tool: Json, schema: Json) -> Json:
    """The keys of a tool that the guess of risk reads, without those that have no value."""
    annotations = {key: value for key, value in (tool.get("annotations") or {}).items() if value is not None}
    keys = {
        "name": tool.get("name"),
        "description": tool.get("description"),
        "inputSchema": schema,
        "annotations": annotations or None,
    }
    return {key: value for key, value in keys.items() if value is not None}


def listed(tools: list[Json] | None) -> Iterator[Json]:
    """Tools as a server lists them, or with only the properties in the place of a schema."""
    for tool in tools or []:
        schema = tool.get("inputSchema") or tool.get("input_schema") or {}
        if "properties" not in schema and schema.get("type") != "object":
            schema = {"properties": schema}
        yield definition(tool, {"type": "object"} | schema)


def toucan(server: Json) -> Iterator[Json]:
    return listed(server["metadata"]["remote_server_response"].get("tools"))


def docker(file: Json | list[Json]) -> Iterator[Json]:
    for tool in file["tools"] if isinstance(file, dict) else file:
        properties = {}
        for argument in tool.get("arguments") or []:
            description = argument.get("desc") or argument.get("description")
            schema = {"type": argument.get("type", "string"), "description": description}
            properties[argument["name"]] = {key: value for key, value in schema.items() if value}
        yield from listed([{"inputSchema": {"properties": properties}} | tool])


def mcpm(server: Json) -> Iterator[Json]:
    return listed(server.get("tools"))


def aci(functions: list[Json]) -> Iterator[Json]:
    for function in functions:
        parameters = function["parameters"].get("properties", {})
        properties: Json = {}
        for place in ("path", "query", "body"):
            properties |= parameters.get(place, {}).get("properties", {})
        if function["protocol"] != "rest":
            properties = parameters
        name = function["name"].partition("__")[2].lower()
        yield definition(function | {"name": name}, {"type": "object", "properties": properties})


def live_bench(entries: list[Json]) -> Iterator[Json]:
    for entry in entries:
        for server in entry["tools"].values():
            yield from listed(server.get("tools"))


def toolhive(registry: Json) -> Iterator[Json]:
    for server in (registry["servers"] | registry.get("remote_servers", {})).values():
        yield from listed(server.get("tool_definitions"))


# For each collection, how the names of its files with definitions end, and how one is read.
READERS: dict[str, tuple[str, Callable[[Any], Iterator[Json]]]] = {
    "TheAgentArk/Toucan": (".json", toucan),
    "docker/mcp-registry": ("/tools.json", docker),
    "pathintegral-institute/mcpm.sh": (".json", mcpm),
    "aipotheosis-labs/aci": ("/functions.json", aci),
    "icip-cas/LiveMCPBench": (".json", live_bench),
    "stacklok/toolhive": (".json", toolhive),
}


def git(clone: Path, *words: str) -> str:
    done = subprocess.run(["git", "-C", clone, *words], capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise SourceError(done.stderr.strip())
    return done.stdout


def read_source(clones: Path, repository: str, commit: str, path: str) -> Iterator[Json]:
    clone = clones / repository
    ending, read = READERS[repository]
    try:
        files = git(clone, "ls-tree", "-r", "-z", "--name-only", commit, path).split("\0")
    except SourceError as error:
        remedy = f"clone {repository} into {clone}, and run `git fetch origin {commit}` there"
        raise SourceError(f"{error}\n{remedy}") from error
    for file in files:
        if file.endswith(ending):
            try:
                yield from read(json.loads(git(clone, "show", f"{commit}:{file}")))
            except (ValueError, LookupError, TypeError, AttributeError):
                # The collections have malformed files. One that had labels shows as missing later.
                continue


def fingerprint(tool: Json) -> str:
    text = json.dumps(tool, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:16]


def rows(name: str) -> list[list[str]]:
    return [line.split("\t") for line in (HERE / name).read_text(encoding="utf-8").splitlines()]


def labelled(definitions: dict[str, Json]) -> list[Json]:
    products: list[Json] = []
    missing = []
    for first, second, third in rows("labels.tsv"):
        if first.startswith("#"):
            server = f"{first[2:]}: {second}"
            products.append({"family": third, "tools": []})
        elif first in definitions:
            label = second.removesuffix("?")
            kind = None if label in ("reads", "edit") else label
            products[-1]["tools"].append(
                {
                    "definition": definitions[first],
                    "label": "dangerous" if kind else label,
                    "kind": kind,
                    "doubtful": second.endswith("?"),
                    "sample": third,
                }
            )
        else:
            missing.append(f"{server}: {first}")
    if missing:
        raise SourceError("\n  ".join([f"{len(missing)} labels have no definition:", *missing]))
    return products


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("clones", type=Path, help="has a clone of each collection, as OWNER/NAME")
    clones = parser.parse_args().clones
    definitions = {}
    for repository, commit, path in rows("sources.tsv"):
        for tool in read_source(clones, repository, commit, path):
            definitions[fingerprint(tool)] = tool
    print(json.dumps(labelled(definitions)))


if __name__ == "__main__":
    try:
        main()
    except SourceError as error:
        sys.exit(f"collect.py: {error}")
