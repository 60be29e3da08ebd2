"""Tests how the full suite selects, records and resumes its parts."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import full_suite

# Runs the commands that a test has stored for the part.
RUN_PART = """#!/bin/sh
echo "$1" >>target/started
if [ -e "target/$1.sh" ]; then . "./target/$1.sh"; fi
"""


class ResumeTest(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write(".gitignore", "target")
        self.write(".ci/run-part", RUN_PART).chmod(0o755)

        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        for command in (["init"], ["commit", "--allow-empty", "--no-gpg-sign", "-m", "Start"]):
            subprocess.run(["git", *identity, *command], cwd=self.root, check=True, capture_output=True)

    def write(self, path, text):
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def run_suite(self, *options):
        started = self.write("target/started", "")
        command = [sys.executable, full_suite.__file__, *options, "unit", "copy", "mirror"]

        self.process = subprocess.run(command, cwd=self.root, capture_output=True, text=True, check=False)
        return started.read_text().split()

    def test_killed_run_resumes_at_the_unfinished_part(self):
        kill = self.write("target/copy.sh", "kill -KILL $PPID")
        self.assertEqual(self.run_suite(), ["build", "unit", "copy"])

        self.assertEqual(self.run_suite("--list"), [])
        self.assertRegex(self.process.stdout, r"unit +passed.*\ncopy +unfinished.*\nmirror +not run")

        kill.unlink()
        self.assertEqual(self.run_suite("--resume"), ["build", "copy", "mirror"])
        self.assertEqual(self.process.returncode, 0)

    def test_failure_stays_visible_after_a_pass(self):
        failure = self.write("target/copy.sh", "exit 1")
        self.assertEqual(self.run_suite(), ["build", "unit", "copy", "mirror"])
        self.assertEqual(self.process.returncode, 1)

        failure.unlink()
        self.assertEqual(self.run_suite("--resume"), ["build", "copy"])
        self.assertRegex(self.process.stdout, r"copy +passed.* failed before at \w+")

    def test_nothing_runs_after_a_failed_build(self):
        self.write("target/build.sh", "exit 1")

        self.assertEqual(self.run_suite(), ["build"])
        self.assertEqual(self.process.returncode, 1)

    def test_change_outdates_the_parts_that_depend_on_it(self):
        self.run_suite()

        for path, text, outdated in [
            ("CHANGELOG.md", "Text", []),
            ("tests/it/mirror/new.rs", "fn test() {}", ["mirror"]),
            ("tests/it/mirror/new.rs", "pub fn helper() {}", ["unit", "copy", "mirror"]),
            ("src/lib.rs", "", ["unit", "copy", "mirror"]),
        ]:
            self.write(path, text)
            self.assertEqual(self.run_suite("--resume"), ["build", *outdated], path)


class SelectionTest(unittest.TestCase):
    def setUp(self):
        tests = Path(__file__).resolve().parent.parent / "tests/it"
        self.modules = ["::".join(path.relative_to(tests).with_suffix("").parts) + "::" for path in tests.rglob("*.rs")]

    def test_every_module_is_covered_exactly_once(self):
        parts = [part for name, part in full_suite.PARTS.items() if name not in full_suite.REPEATS]

        for module in self.modules:
            partitions = [part.partition for part in parts if part.selects(module)]
            count = max(len(partitions), 1)

            self.assertEqual(partitions, [f"count:{number + 1}/{count}" for number in range(count)], module)

    def test_groups_name_existing_modules(self):
        for pattern in "|".join(full_suite.GROUPS.values()).split("|"):
            self.assertTrue(any(map(full_suite.Part(pattern).selects, self.modules)), pattern)
