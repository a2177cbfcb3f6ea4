"""Proofs that a Tollgate does the work that it is measured with. Each raises `Failed` otherwise."""

import json
import os
import secrets
import time
from dataclasses import replace
from pathlib import Path

from . import calls
from .kinds import Request
from .process import Failed

STRANGER = "tg_" + "x" * 43
# Of `calls.POLICY`.
LIMITS = 2
AUDIT_SECONDS_MAX, AUDIT_TAIL_BYTES = 10, 16_384


def forbidden(body: str) -> str:
    """The same call with an argument that the policy denies."""
    return body.replace('"height":512', f'"height":{calls.SIDE_MAX + 1}')


def enforces(request: Request, trail: Path, limits: int = LIMITS) -> None:
    """Rejects this request from a stranger, denies it with a forbidden argument, and else charges and records it."""
    status, data = request.with_token(STRANGER).send()
    if status != 401:
        raise Failed(f"{request.url} took an unknown token: {status} {data[:200]!r}")
    status, data = replace(request, body=forbidden(request.body)).send()
    if calls.TOO_LARGE.encode() not in data:
        raise Failed(f"{request.url} did not deny what its policy forbids: {status} {data[:200]!r}")
    body, mark = marked(request.body)
    replace(request, body=body).send()
    recorded(trail, mark, limits)


def marked(body: str) -> tuple[str, str]:
    """The same call with one more argument, and that argument's name, by which its audit record is found."""
    mark = f"mark_{secrets.token_hex(4)}"
    return body.replace('"height":', f'"{mark}":1,"height":'), mark


def recorded(trail: Path, mark: str, limits: int) -> None:
    """Waits until the trail ends with the marked call, allowed and charged to so many limits."""
    until = time.monotonic() + AUDIT_SECONDS_MAX
    while True:
        last = _last_record(trail)
        charged = [limit for limit in last.get("limits", []) if limit["settled"] == "charged"]
        if mark in last.get("argument_keys", []) and last["decision"] == "allow" and len(charged) == limits:
            return
        if time.monotonic() > until:
            raise Failed(f"{trail} does not end with an allowed call with {mark} and {limits} limits charged, but with {last}")
        time.sleep(0.02)


def _last_record(trail: Path) -> dict:
    try:
        with trail.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - AUDIT_TAIL_BYTES))
            return json.loads(file.read().splitlines()[-1])
    except (OSError, IndexError, ValueError):
        # The file is being written or rotated.
        return {}
