"""Runs every query of the dashboard in a Prometheus that scrapes the demo. `run` starts it in a network namespace."""

import json
import math
import re
import shutil
import urllib.error
import urllib.parse
import urllib.request
from contextlib import suppress
from pathlib import Path
from typing import Any

from harness import Stage, ask, eventually, run, runner

CONFIG = Path(__file__).resolve().parents[3] / "config"
VARIABLES = {"$job": "tollgate", "$instance": ".*", "$__rate_interval": "2m"}
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def call(token: str, tool: str) -> None:
    with suppress(urllib.error.HTTPError):
        ask("http://127.0.0.1:7420/mcp/img2img", token, "tools/call", name=tool, arguments={"prompt": "fog"})


def prometheus(path: str, **query: str) -> Any:
    with opener.open(f"http://127.0.0.1:9090/api/v1/{path}?{urllib.parse.urlencode(query)}", timeout=10) as reply:
        return json.load(reply)["data"]


def has_data(query: str) -> bool:
    for name, value in VARIABLES.items():
        query = query.replace(name, value)
    if variable := re.fullmatch(r"label_values\((.*), (\w+)\)", query):
        return bool(prometheus(f"label/{variable[2]}/values", **{"match[]": variable[1]}))
    return any(math.isfinite(float(series["value"][1])) for series in prometheus("query", query=query)["result"])


def main(stage: Stage) -> None:
    folder = stage.folder
    run("ip", "link", "set", "lo", "up")
    shutil.copy(CONFIG / "alerts.yml", folder)
    (folder / "prometheus.yml").write_text((CONFIG / "prometheus.yml").read_text().replace("15s", "1s"))
    stage.start("demo", stage.tollgate, "demo", "--port", "7420", "--grants-file", folder / "grants")
    stage.start(
        "prometheus", "prometheus",
        f"--config.file={folder}/prometheus.yml",
        f"--storage.tsdb.path={folder}/data",
        "--web.listen-address=127.0.0.1:9090",
    )

    dashboard = json.loads((CONFIG / "dashboard.json").read_text())
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    queries += [variable["query"] for variable in dashboard["templating"]["list"] if variable["type"] == "query"]
    # The alert on a first outage needs these series before the outage.
    empty = [*queries, 'count(tollgate_unreachable_total{reason=~"no_session|no_answer|stopping"} == 0) == 3']

    def all_have_data() -> bool:
        if has_data("up == 1"):
            token = (folder / "grants").read_text().split()[1]
            call(token, "img2img")
            call(token, "delete_account")
            call("wrong", "img2img")
            empty[:] = [query for query in empty if not has_data(query)]
        return not empty

    stage.callback(lambda: stage.expect(not empty, f"no data from {empty}"))
    eventually("every query returns data", all_have_data, despite=(OSError,))
    stage.report(f"all {len(queries)} queries of the dashboard return data")


runner.main(__doc__, {"queries": main})
