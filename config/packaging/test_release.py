"""Runs config/release in a copy of the tree, on packages that hold scripts in the place of programs.

    python3 -m unittest discover -s config
"""

import json
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import unittest
import zipfile
from dataclasses import replace
from pathlib import Path

from . import bill, build, formats
from .common import DOCUMENTS, ROOT, TARGETS, Content, Release, sha256

RELEASE = Release(version="1.2.3", commit="", revision=1, time=0, base_image="")
# The targets of inline links, of links by reference, and of HTML's links and pictures.
LINK_TARGET = re.compile(r"""(?:\]\(|\]: +|(?:href|src)=["'])([^)"'\s]+)""")


class ReleaseTest(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / "config/packaging", self.root / "config/packaging")
        for path in ("config/release", "README.md", "LICENSE"):
            shutil.copy(ROOT / path, self.root / path)
        self.write("Cargo.toml", 'workspace.package.version = "1.2.3"')
        self.packages = self.root / "packages"
        self.packages.mkdir()

    def write(self, name: str, text: str) -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def release(self, *words: str, status: int = 0) -> str:
        done = subprocess.run([sys.executable, "config/release", *words], cwd=self.root, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr if status else done.stdout

    def pack(self, *names: str, version: str = "1.2.3", release: Release = RELEASE) -> None:
        script = self.write("program", f"#!/bin/sh\necho tollgate {version}\n")
        for target in (TARGETS[name] for name in names):
            files = {f"bin/{name}": script for name in target.programs} | {bill.BILL: script, f"{DOCUMENTS}/LICENSE": script}
            files[f"{DOCUMENTS}/tollgate.service"] = ROOT / "config/tollgate.service"
            debug_files = {"bin/tollgate.debug": script} if target.is_linux else {}
            content = Content(target, Path(tempfile.mkdtemp(dir=self.root)), files, debug_files, build.GLIBC)
            wanted = formats.possible(target, [name for name in formats.WRITERS if name != "image"])
            for path in [formats.WRITERS[name](content, release) for name in wanted] + formats.companions(content, release):
                shutil.copy(path, self.packages)
            if target.is_linux:
                # A real image needs buildah and a base image.
                self.write(f"packages/{formats.stem(content, release)}.image.tar.gz", "")

    def pages(self) -> list[str]:
        """What npm and PyPI would show for each package."""
        pages = []
        for path in self.packages.glob("*.tgz"):
            with tarfile.open(path) as archive:
                pages.append(archive.extractfile("package/README.md").read().decode())
        for path in self.packages.glob("*.whl"):
            with zipfile.ZipFile(path) as archive:
                pages.append(archive.read("tollgate_gateway-1.2.3.dist-info/METADATA").decode())
        self.assertTrue(pages)
        return pages

    def test_the_pages_of_a_release_link_to_files_of_the_repository(self) -> None:
        address = "https://files.test/blob/1/"
        self.pack(*TARGETS, release=replace(RELEASE, links_to=address))
        self.release("gather", "packages", "--links-to", address)
        written = LINK_TARGET.findall((ROOT / "README.md").read_text())
        for page in self.pages():
            self.assertIn(f"({address}docs/src/dashboard.png?raw=true)", page)
            for before, after in zip(written, LINK_TARGET.findall(page), strict=True):
                if "://" not in before:
                    self.assertTrue(after.startswith(address), after)
                    path = re.split("[#?]", after.removeprefix(address))[0]
                    self.assertTrue((ROOT / path).is_file(), after)

    def test_without_an_address_the_pages_keep_only_the_labels_of_relative_links(self) -> None:
        self.pack("x86_64-linux")
        for page in self.pages():
            self.assertEqual([target for target in LINK_TARGET.findall(page) if "://" not in target], [])
            self.assertIn("under the Apache License 2.0.", page)

    def test_the_notes_are_the_section_of_the_version_with_absolute_links(self) -> None:
        self.write("CHANGELOG.md", "## 1.2.30\nNo.\n## 1.2.3\n\n[`[a]`](a.md#b), [c](https://c.test)\n### More\n\n## 1.2.2\nNo.\n")
        printed = self.release("notes", "--tag", "v1.2.3", "--links-to", "https://files.test")
        self.assertEqual(printed, "[`[a]`](https://files.test/a.md#b), [c](https://c.test)\n### More\n")

    def test_a_tag_of_another_version_is_rejected(self) -> None:
        self.assertIn("the tag is v1.2.4", self.release("notes", "--tag", "v1.2.4", status=1))

    def test_a_tag_without_its_v_is_told_the_right_one(self) -> None:
        self.assertIn("needs v1.2.3", self.release("notes", "--tag", "1.2.3", status=1))

    def test_missing_or_empty_notes_are_rejected(self) -> None:
        for changelog in ("## Unreleased\nText.\n", "## 1.2.3\n\n## 1.2.2\nText.\n"):
            self.write("CHANGELOG.md", changelog)
            self.assertIn("has no notes", self.release("notes", status=1))

    def test_the_notes_leave_out_no_change_since_the_last_tag(self) -> None:
        self.write("CHANGELOG.md", "## Unreleased\n\n### Added\nText.\n## 1.2.3\nText.\n")
        self.assertIn("under `## Unreleased`", self.release("notes", status=1))
        self.write("CHANGELOG.md", "## Unreleased\n\n## 1.2.3\nNew.\n## 0123abc\nUntagged.\n## 1.2.2\nNo.\n")
        self.assertEqual(self.release("notes"), "New.\n## 0123abc\nUntagged.\n")

    def test_a_whole_release_gets_the_package_for_all_platforms_and_checksums(self) -> None:
        self.pack(*TARGETS)
        self.release("gather", "packages")
        # The files that the first run has added are no stray ones.
        self.release("gather", "packages")
        sums = [f"{sha256(path)}  {path.name}" for path in sorted(self.packages.iterdir()) if path.name != "SHA256SUMS"]
        self.assertEqual((self.packages / "SHA256SUMS").read_text().splitlines(), sums)
        with tarfile.open(self.packages / "tollgate-gateway-1.2.3.registry.tgz") as archive:
            self.assertEqual(len(json.load(archive.extractfile("package/package.json"))["optionalDependencies"]), len(TARGETS))
        with zipfile.ZipFile(self.packages / "tollgate-gateway-1.2.3-x86_64-windows.zip") as archive:
            self.assertLessEqual({"tollgate.exe", "LICENSE"}, set(archive.namelist()))

    def test_missing_and_stray_files_are_named(self) -> None:
        self.pack(*TARGETS)
        (self.packages / "tollgate-gateway-1.2.3-x86_64-windows.zip").rename(self.packages / "old.zip")
        problems = self.release("gather", "packages", status=1).splitlines()[1:]
        self.assertEqual(problems, ["  tollgate-gateway-1.2.3-x86_64-windows.zip is missing", "  old.zip is no part of it"])
        self.assertFalse((self.packages / "SHA256SUMS").exists())

    def test_the_laptops_tests_get_the_unpacked_program_and_decide(self) -> None:
        self.pack("x86_64-linux")
        self.write("daemon/tests/laptop/package.json", "{}")
        self.write("daemon/tests/laptop/package-lock.json", '{"lockfileVersion": 3, "packages": {"": {}}}')
        self.write("daemon/tests/laptop/run.mjs", "console.log(process.argv[2]);")
        self.assertIn("-x86_64-linux/bin/tollgate\n", self.release("test", "x86_64-linux", "packages"))
        self.write("daemon/tests/laptop/run.mjs", "process.exit(3);")
        self.assertIn("exit status 3", self.release("test", "x86_64-linux", "packages", status=1))

    def test_a_program_of_another_version_is_rejected(self) -> None:
        self.pack("x86_64-linux", version="1.2.2")
        self.assertIn("holds `tollgate 1.2.2`", self.release("test", "x86_64-linux", "packages", status=1))
