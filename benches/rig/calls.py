"""The calls that are sent, and the replies that an upstream of fixed bytes gives.

A `call` is for that upstream, of version 2026-07-28 or in a session. A `real_call` is for the load tester's server.
"""

import hashlib
import http.client
import json
import ssl

from .process import Failed

SERVER, TOOL = "images", "img2img"
TOKEN = "tg_" + "b" * 43
# The grants of a fleet, each of which calls.
AGENTS = 1_000


def tokens(count):
    """Names and tokens of grants; the first is the one that calls."""
    for at in range(count):
        yield (f"bench-{at}", "tg_" + hashlib.sha256(f"grant {at}".encode()).hexdigest()[:43]) if at else ("bench", TOKEN)


def grants(count):
    """Names and token digests, as a configuration has them."""
    for name, token in tokens(count):
        yield name, "sha256:" + hashlib.sha256(token.encode()).hexdigest()


VERSION = "2026-07-28"
HEADERS = {
    "Authorization": f"Bearer {TOKEN}",
    "Content-Type": "application/json",
    "Accept": "application/json, text/event-stream",
    "MCP-Protocol-Version": VERSION,
    "Mcp-Method": "tools/call",
    "Mcp-Name": TOOL,
}
SMALL_BYTES, LARGE_BYTES = 500, 65_536
EVENTS = 10
# The id of a call. Under load, calls take turns with so many from there on, since a client never has two of one id in flight.
ID, IDS = 100, 256
ERAS, SESSION_VERSION = ("modern", "session"), "2025-11-25"
# What both sides say in `initialize`.
GREETING = {"protocolVersion": SESSION_VERSION, "capabilities": {}}
DISCOVERY = {"resultType": "complete", "supportedVersions": [VERSION, SESSION_VERSION], "capabilities": {"tools": {}}}
TOOLS = {"resultType": "complete", "tools": [{"name": TOOL, "inputSchema": {"type": "object"}}]}
META = {"io.modelcontextprotocol/protocolVersion": VERSION, "io.modelcontextprotocol/clientCapabilities": {}}
INITIALIZED = '{"jsonrpc":"2.0","method":"notifications/initialized"}'
# Accepts the rig's own certificate.
TRUST = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TRUST.check_hostname, TRUST.verify_mode, TRUST.minimum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_3
# The usual key exchange. A system may prefer P-384, which is far slower in OpenSSL and would flatter Tollgate.
TRUST.set_ecdh_curve("X25519")


def initialize(version=SESSION_VERSION):
    params = {**GREETING, "protocolVersion": version, "clientInfo": {"name": "bench", "version": "1"}}
    return _compact({"jsonrpc": "2.0", "id": 1, "method": "initialize", "params": params})


def dialect(url, era, headers=HEADERS, version=SESSION_VERSION):
    """The headers of calls to this URL. For the era `session`, it is initialized first."""
    if era == "modern":
        return headers
    headers = {name: value for name, value in headers.items() if not name.lower().startswith("mcp-")}
    reply, data = exchange(url, initialize(version), headers)
    if reply.status != 200:
        raise Failed(f"{url} does not initialize: {reply.status} {data[:300]!r}")
    session = reply.headers["Mcp-Session-Id"]
    return {**headers, "MCP-Protocol-Version": version, **({"Mcp-Session-Id": session} if session else {})}


def exchange(url, body, headers):
    """Sends exactly these headers; the reply and its body."""
    scheme, rest = url.split("://")
    authority, path = rest.split("/", 1)
    if scheme == "https":
        connection = http.client.HTTPSConnection(authority, timeout=10, context=TRUST)
    else:
        connection = http.client.HTTPConnection(authority, timeout=10)
    try:
        connection.request("POST", "/" + path, body, headers)
        reply = connection.getresponse()
        return reply, reply.read()
    except (OSError, http.client.HTTPException) as error:
        raise Failed(f"{url}: {error}") from error
    finally:
        connection.close()


def _compact(value):
    return json.dumps(value, separators=(",", ":"))


def call(size, width=768, era="modern", tool=TOOL):
    """A call of exactly `size` bytes: what is left over goes into the argument `image`, as base64 would."""
    def body(image):
        return _compact({
            "jsonrpc": "2.0", "id": ID, "method": "tools/call",
            "params": {
                "name": tool,
                "arguments": {"prompt": "a lighthouse in fog", "width": width, "height": 512, "image": image},
                "_meta": {**(META if era == "modern" else {}), "progressToken": 1},
            },
        })
    left = size - len(body(""))
    if left < 0:
        raise ValueError(f"a call has at least {size - left} bytes")
    return body(("iVBORw0KGgoAAAANSUhEUgAA" * (left // 24 + 1))[:left])


def reply():
    """The two ends of a result; the upstream puts a text of any length between them."""
    whole = _compact({
        "jsonrpc": "2.0", "id": ID,
        "result": {"resultType": "complete", "content": [{"type": "text", "text": "@"}], "isError": False},
    })
    return tuple(whole.split("@"))


def reply_of(size):
    """A result of exactly `size` bytes."""
    head, tail = reply()
    return head + "A" * (size - len(head) - len(tail)) + tail


def events():
    """A streamed reply: nine events of progress, each sent by itself, and the result."""
    for done in range(1, EVENTS):
        yield _compact({
            "jsonrpc": "2.0", "method": "notifications/progress",
            "params": {"progressToken": 1, "progress": done, "total": EVENTS, "message": "denoising"},
        })
    yield reply_of(SMALL_BYTES)


# Native policy of the calls above: five tools, conditions on three arguments, two limits that are never reached.
LIMIT_MAX = 10**12
SIDE_MAX, TOO_LARGE = 2048, "At most 2048 by 2048"
POLICY = {
    "version": "1",
    "default": "deny",
    "hide": ["delete_image"],
    "all_tools": {"limits": [{"counter": "calls", "window": "hour", "max": LIMIT_MAX, "scope": "server"}]},
    "tools": {
        TOOL: {
            "deny_if": [{"conditions": [{"path": "args.prompt", "op": "regex", "value": "(?i)password|api[_-]?key"}],
                         "on_deny": "Prompts hold no credentials"}],
            "require": [{"conditions": [{"path": "args.prompt", "op": "exists", "value": True},
                                        {"path": "args.width", "op": "lte", "value": SIDE_MAX},
                                        {"path": "args.height", "op": "lte", "value": SIDE_MAX}],
                         "on_deny": TOO_LARGE}],
            "limits": [{"counter": "images", "window": "minute", "max": LIMIT_MAX, "scope": "grant"}],
        },
        "generate_image": {}, "inpaint": {}, "list_images": {},
    },
}
# The same without its limits.
CONDITIONS = {**POLICY, "all_tools": {}, "tools": {**POLICY["tools"], TOOL: {**POLICY["tools"][TOOL], "limits": []}}}

# The exactness test: a limit that a second of calls reaches, in windows that a person waits for.
EXACT_MAX, EXACT_SECONDS = 200, 4
EXACT_WINDOW = f"{EXACT_SECONDS}s"
EXACT = {
    "version": "1", "default": "deny",
    "tools": {TOOL: {"limits": [{"counter": "exact", "window": EXACT_WINDOW, "max": EXACT_MAX, "scope": "grant"}]}},
}
ARGUMENTS = {"prompt": "a lighthouse in fog", "image_url": "https://images.example/a.png", "width": 768, "height": 512}
# What the load tester's server makes of them.
REAL_TEXT = "img2img: https://images.example/64d6d6db59f9efeb.png"


def real_call(number, tool=TOOL):
    return _compact({"jsonrpc": "2.0", "id": number, "method": "tools/call", "params": {"name": tool, "arguments": ARGUMENTS}})


def is_real_reply(data, number):
    try:
        message = json.loads(data)
        return (message["id"], message["result"]["content"][0]["text"]) == (number, REAL_TEXT)
    except (ValueError, LookupError, TypeError):
        return False
# `POLICY` with secrets and all personal data masked.
MASKS = {**POLICY, "all_tools": {**POLICY["all_tools"], "mask": [{"find": ["secrets", "card", "iban", "ssn", "email"]}]}}
