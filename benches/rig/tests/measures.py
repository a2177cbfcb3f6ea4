"""Runs benches/compare on one setup of each kind, and on a gateway that does not start.

That one must be reported, and the others measured all the same. The argument is the folder of the binaries.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

BROKEN = """
name = "broken"
what = "ends at once"
program = "sh"
start = ["{program}", "-c", "echo these were my last words; exit 3"]
url = "http://127.0.0.1:{port}/mcp"
"""


def compare(report, *options):
    binaries = Path(sys.argv[1])
    command = [Path(__file__).parents[2] / "compare", "--tollgate", binaries / "tollgate",
               "--loadtest", binaries / "tollgate-loadtest", "--busy", "--rounds", "1", "--seconds", "1",
               "--rate", "500", "--windows", "1", "--json", report, *options]
    return subprocess.run(["timeout", "300", *command], check=False).returncode


with tempfile.TemporaryDirectory() as folder:
    report = Path(folder, "compare.json")
    Path(folder, "broken.toml").write_text(BROKEN)
    assert compare(report, "--parts", "speed,limits", "--only", "nginx,audit") == 0
    status = compare(report, "--parts", "gateways", "--only", "nginx,broken", "--adapters", folder, "--append")
    assert status == 1, f"a gateway that does not start ended the comparison with {status}"
    found = json.loads(report.read_text())

results = {(one["part"], one["setup"]): one for one in found["results"]}
assert sorted(results) == [("gateways", "nginx"), ("speed", "audit"), ("speed", "nginx")], results.keys()
assert [results["speed", name]["requests"] for name in ("nginx", "audit")] == [500, 500], results
for one in results.values():
    assert one["cpu_us_request"]["median"] > 1 and one["p50_us"]["median"] > 1, one
    assert one["memory_bytes"]["median"] > 2**20, one
verdicts = {one["setup"]: one["verdict"] for one in found["limits"]}
assert verdicts["audit"] == "exact", found["limits"]
[failed] = found["failed"]
assert failed["setup"] == "broken" and "these were my last words" in failed["why"], failed
assert not found["interrupted"]
