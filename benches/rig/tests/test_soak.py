"""`benches/soak`: what counts as a failure."""

import importlib.machinery
import importlib.util
import sys
import unittest
from pathlib import Path

COMMAND = Path(__file__).resolve().parents[2] / "soak"


def module():
    sys.dont_write_bytecode = True
    loader = importlib.machinery.SourceFileLoader("soak", str(COMMAND))
    loaded = importlib.util.module_from_spec(importlib.util.spec_from_loader("soak", loader))
    loader.exec_module(loaded)
    return loaded


def load(p99_us=900, **more):
    return {"classes": {"ok": 1_000}, "unsent": 0, "buckets": [[p99_us * 1_000, 1_000]], **more}


def phases(*disturbed):
    return {"quiet": [load(), load(p99_us=700)], "disturbed": disturbed}


def samples(*sizes):
    return [{"memory_bytes": mebibytes << 20, "descriptors": descriptors} for mebibytes, descriptors in sizes]


class Verdict(unittest.TestCase):
    def test_each_demand_is_named_when_it_is_missed(self):
        flat = samples((50, 90), (51, 95), (50, 91))
        verdict = module().verdict
        self.assertEqual(verdict(phases(load(samples=flat)), 3_000), [])
        for found, recorded, named in (
            (load(samples=flat), 2_999, "1 of 3000 honest calls have no audit record"),
            (load(samples=flat, classes={"ok": 999, "http-502": 1}), 3_000, "disturbed: honest calls failed"),
            (load(samples=flat, unsent=3), 3_000, "3 unsent"),
            (load(samples=flat, p99_us=1_400.0), 3_000, "1.56 times"),
            (load(samples=samples((50, 90), (60, 90), (70, 90))), 3_000, "memory grew from 50 to 70 MiB"),
            (load(samples=samples((50, 90), (50, 200), (50, 300))), 3_000, "descriptors grew from 90 to 300"),
        ):
            [problem] = verdict(phases(found), recorded)
            self.assertIn(named, problem)

    def test_rounds_are_judged_together(self):
        verdict = module().verdict
        # Each round is flat, and the median round is fast.
        rounds = [load(p99_us, samples=samples((size, 90))) for p99_us, size in ((900, 50), (1_800, 55), (900, 60))]
        self.assertEqual(verdict(phases(*rounds), 5_000), [
            "memory grew from 50 to 60 MiB", "the honest grants' p99 was 2.00 times that of the quiet time"])
