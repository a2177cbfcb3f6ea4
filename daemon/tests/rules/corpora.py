"""What masks find in public data: false alarms in GitHub's example replies and in source code, and recall in Presidio's labelled sentences."""

import json
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from harness import Client, Json, Stage, allowing, peers, structured, text_of, tool

EXAMPLES = 530
# The first has a private key, and the others have a token of GitHub's.
EXAMPLES_WITH_CREDENTIALS = {"integration-from-manifest", "authorization-with-user", "installation-token", "scope-token",
                             "authentication-token", "authentication-token-2"}
SOURCE_SUFFIXES = {".rs", ".md", ".toml", ".c", ".h", ".cc", ".py", ".js", ".sh", ".yml", ".yaml", ".html", ".proto"}
BYTES_FOR_EACH_ALARM = 2_000_000
# Tests and docs have samples of these, which are no false alarms.
SAMPLE_CREDENTIAL = re.compile(r"PRIVATE KEY|eyJ[\w-]+\.")
LABELS = {"card": "CREDIT_CARD", "iban": "IBAN_CODE", "ssn": "US_SSN", "email": "EMAIL_ADDRESS", "ip": "IP_ADDRESS"}
RECALL_MIN = 0.97
PLACEHOLDER = re.compile(r"\[masked \w+ [0-9a-f]{4}\]")


def masking_client(stage: Stage, kinds: list[str], results: list[Json]) -> Client:
    """A client of one tool for each kind. The tool returns the result with a `number`, under a mask for that kind alone."""
    url = stage.upstream([tool(kind) for kind in kinds], lambda params: results[params["arguments"]["number"]])
    policy = allowing(tools={kind: {"mask": [{"find": [kind]}]} for kind in kinds})
    stage.grant("agent", {"data": "masking"})
    port = stage.serve({"servers": {"data": {"url": url}}, "policies": {"masking": {"inline": policy}}})
    return stage.client(port, "agent", "/mcp/data")


def example_replies_stay_untouched(stage: Stage) -> None:
    description = json.loads((peers.npm_package("@octokit/openapi") / "generated/api.github.com.json").read_text())
    examples = {name: example["value"] for name, example in description["components"]["examples"].items()
                if isinstance(example["value"], dict | list)}
    stage.expect(len(examples) == EXAMPLES, f"there are {len(examples)} examples in JSON")
    results = [structured({"reply": value}) for value in examples.values()]
    # The examples contain e-mail and IP addresses, so these two kinds are counted and have no target.
    counted = ["email", "ip"]
    allowed = {"secrets": EXAMPLES_WITH_CREDENTIALS, "card": set(), "iban": set(), "ssn": set(), "phone": set()}
    client = masking_client(stage, [*allowed, *counted], results)
    for kind in [*allowed, *counted]:
        touched = {name for number, name in enumerate(examples) if client.call(kind, number=number) != results[number]}
        names = f" {sorted(touched)}" if 0 < len(touched) < 10 else ""
        stage.report(f"{kind}: {len(touched)} of {len(examples)} replies touched{names}")
        if kind in allowed:
            stage.expect(touched <= allowed[kind], f"{kind} touches {sorted(touched - allowed[kind])}")
        # Without any find, a mask that does nothing would pass.
        stage.expect(touched or kind not in ("secrets", "email"), f"{kind} finds nothing")


def source_of_dependencies_is_seldom_touched(stage: Stage) -> None:
    listed = subprocess.run(["cargo", "metadata", "--locked", "--format-version", "1"], cwd=peers.RULES, capture_output=True, check=True)
    folders = [Path(package["manifest_path"]).parent for package in json.loads(listed.stdout)["packages"] if package["source"]]
    paths = [path for folder in folders for path in folder.rglob("*") if path.suffix in SOURCE_SUFFIXES and path.is_file()]
    results: list[Json] = [{}]
    client = masking_client(stage, ["secrets"], results)
    size = samples = 0
    alarms = list[str]()
    for path in paths:
        text = path.read_text(errors="replace")
        size += len(text.encode())
        results[0] = {"content": [{"type": "text", "text": text}]}
        pieces = PLACEHOLDER.split(text_of(client.call("secrets", number=0)))
        at = len(pieces[0])
        for piece in pieces[1:]:
            end = text.index(piece, at + 1) if piece else len(text)
            if SAMPLE_CREDENTIAL.search(text[at:end]):
                samples += 1
            else:
                alarms.append(f"{path.name}: {text[max(at - 20, 0):end]!r:.70}")
            at = end + len(piece)
    stage.report(f"{size / 1e6:.0f} MB in {len(paths)} files: {samples} sample keys and JWTs, and {len(alarms)} other finds")
    stage.expect(samples, "no sample key is found")
    stage.expect(len(alarms) * BYTES_FOR_EACH_ALARM <= size, f"these are too many: {alarms}")


def masked_spans(original: str, masked: str) -> Iterator[range]:
    """The parts of a text that placeholders have replaced."""
    match = re.fullmatch("(.+?)".join(map(re.escape, PLACEHOLDER.split(masked))), original, re.DOTALL)
    assert match, f"more than the finds has changed: {original!r} became {masked!r}"
    return (range(*match.span(group + 1)) for group in range(len(match.groups())))


def labelled_values_are_masked(stage: Stage) -> None:
    sentences = json.loads(peers.presidio_corpus().read_text())
    # A sentence is sent as plain text, and as JSON in a text, where its line ends and its letters beyond ASCII are escaped.
    results = [{"content": [{"type": "text", "text": text} for text in (sentence["full_text"], json.dumps([sentence["full_text"]]))]}
               for sentence in sentences]
    client = masking_client(stage, list(LABELS), results)
    for kind, label in LABELS.items():
        total = 0
        missed = list[str]()
        false = list[str]()
        for number, sentence in enumerate(sentences):
            text = sentence["full_text"]
            result = client.call(kind, number=number)
            plain, in_json = (block["text"] for block in result["content"][:2])
            stage.expect([plain] == json.loads(in_json), f"{kind} finds other values inside JSON: {text_of(result)!r}")
            found = list(masked_spans(text, plain))
            labelled = [range(span["start_position"], span["end_position"]) for span in sentence["spans"] if span["entity_type"] == label]
            total += len(labelled)
            missed += [text[span.start:span.stop] for span in labelled if not any(set(span) <= set(find) for find in found)]
            false += [text[find.start:find.stop] for find in found if not any(set(span) & set(find) for span in labelled)]
        recall = 1 - len(missed) / total
        stage.report(f"{kind}: {total - len(missed)} of {total} masked whole ({recall:.1%}), {len(false)} false finds")
        stage.expect(recall >= RECALL_MIN, f"{kind} misses {missed}")
        stage.expect(not false, f"{kind} masks {false}")
