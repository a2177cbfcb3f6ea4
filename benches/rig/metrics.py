"""What Tollgates say about themselves."""

import re
from collections import defaultdict
from urllib.request import ProxyHandler, build_opener

from .configs import Target


def totals(nodes: list[Target]) -> defaultdict[str, float]:
    """Sums each metric over its labels and over the nodes that are Tollgates."""
    sums = defaultdict[str, float](float)
    for node in (node for node in nodes if node.trail):
        url = f"http://127.0.0.1:{node.plain}/metrics"
        with build_opener(ProxyHandler({})).open(url, timeout=10) as reply:
            text = reply.read().decode()
        for name, value in re.findall(r"^tollgate_(\w+).* (\S+)$", text, re.MULTILINE):
            sums[name] += float(value)
    return sums
