"""What the checks in Python share. Each suite's folder has a link to this package.

`runner` gives every check a `Stage`, which starts gateways and clients with a home of their own.
`peers` installs other people's programs.
"""

from .mcp import (
    MODERN,
    REPLY_SECONDS_MAX,
    Client,
    HttpClient,
    Json,
    StdioClient,
    ask,
    sessionless,
    structured,
    text_of,
    tool,
)
from .stage import QuietHandler, Stage, allowing, command_server
from .system import (
    PATIENCE_SECONDS,
    ROOT,
    TARGET,
    TESTS,
    Failed,
    eventually,
    free_port,
    happens,
    listens,
    require,
    run,
)

__all__ = [
    "MODERN", "PATIENCE_SECONDS", "REPLY_SECONDS_MAX", "ROOT", "TARGET", "TESTS", "Client",
    "Failed", "HttpClient", "Json", "QuietHandler", "Stage", "StdioClient", "allowing", "ask",
    "command_server", "eventually", "free_port", "happens", "listens", "require", "run",
    "sessionless", "structured", "text_of", "tool",
]
