"""Runs the parts of the full test suite, and keeps their results."""

import argparse
import hashlib
import json
import os
import re
import subprocess
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

RESULTS = Path("target/full/results.json")

# A test in tests/it belongs to the first group whose pattern matches the start of its name.
GROUPS = {
    "iceberg": "iceberg::|mysql_cdc::random_changes::iceberg::",
    "iceberg-seeds": "postgres_cdc::random_changes::iceberg::",
    "migration-seeds": "postgres_cdc::random_changes::permitted::",
    "mariadb": "mysql_cdc::",
    "copy": "postgres_cdc::random_changes::|commands::verify::|commands::replicate::|commands::replicate_age::|commands::copies::",
    "copy-faults": "commands::copy_faults::",
    "databases": "postgres_cdc::|jdbc::",
    "java": "java::|takeover::",
    "mirror": "mirror::|mirror_command::",
    "failover": "failover::|workers::|brokers::",
    "crashes": "kills::|supervision::|callbacks::|exactly_once::",
    "mutations": "guards::",
    "own-worker": "own_worker::",
    "upgrade": "upgrade::",
    "other": ".",
}
# These groups are divided into several parts.
PARTITIONS = {"java": 2, "other": 2}
# These parts repeat tests in another environment, which .ci/run-part sets up.
REPEATS = {
    "oldest-postgres": "postgres_cdc::|commands::(copies|masks|replicate|verify)::",
    "mysql": "mysql_cdc::|commands::copies::",
    "mysql-seeds": "mysql_cdc::random_changes::",
    "copy-blocks": "commands::(copy_constraints|copy_faults|lost_state|masks|promote|replicate|source_failover|verify|whole_copy)"
    "|iceberg::|mysql_cdc::|jdbc::change_events::|postgres_cdc::(followed_schemas|partition_churn|random_changes)::",
    "mirror-records": "mirror::(records_|data_loss::|failover::|failures::|obstacles::)",
}
# These parts run no Rust tests.
SCRIPTS = ("kafka-1", "kafka-2", "kafka-java-1", "kafka-java-2", "iceberg-rest", "ui", "packages")


@dataclass
class Part:
    """The tests in tests/it whose names match `pattern`, but not `excluded`. By default, there are none."""

    pattern: str = "$"
    excluded: str = "$"
    partition: str = "count:1/1"

    def selects(self, name: str) -> bool:
        return bool(re.match(self.pattern, name)) and not re.match(self.excluded, name)


@dataclass
class Result:
    part: str
    commit: str
    inputs: str
    outcome: str = "unfinished"
    seconds: int = 0


def define_parts() -> dict[str, Part]:
    parts = {name: Part() for name in ("build", "lints", "features", "unit")}
    taken = "$"

    for group, pattern in GROUPS.items():
        count = PARTITIONS.get(group, 1)
        for number in range(1, count + 1):
            name = group if count == 1 else f"{group}-{number}"
            parts[name] = Part(pattern, taken, f"count:{number}/{count}")

        taken += f"|{pattern}"

    repeats = {name: Part(pattern) for name, pattern in REPEATS.items()}
    # Blocks have cascade events instead of these checks, and the seeds choose their own format.
    repeats["copy-blocks"].excluded = "mysql_cdc::(verification::cascades|random_changes)::"
    repeats["mysql"].excluded = REPEATS["mysql-seeds"]

    return parts | repeats | {name: Part() for name in SCRIPTS}


PARTS = define_parts()


def nextest_options(name: str) -> list[str]:
    if name == "unit":
        return ["-E", "not binary(it)"]

    part = PARTS[name]
    tests = f"binary(it) & test(/^({part.pattern})/) - test(/^({part.excluded})/)"
    return ["-E", tests, "--partition", part.partition]


def is_input(name: str, path: str, content: bytes) -> bool:
    """Returns whether a change of this file outdates a pass of the part."""
    # These parts check the repository itself.
    if name.startswith(("lints", "other")):
        return True

    # Tests run the examples in the manual.
    if path.endswith(".md"):
        return path.startswith("docs/")

    # Any test may use a module that has public items or submodules.
    module = re.fullmatch(r"tests/it/(.*?)(/mod)?\.rs", path)
    if name in ("build", "mutations") or not module or re.search(rb"\bpub\b|\bmod \w+;", content):
        return True

    return PARTS[name].selects(module[1].replace("/", "::") + "::")


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True).strip()


def hash_inputs(test_size: str) -> dict[str, str]:
    digests = {name: hashlib.sha256(test_size.encode()) for name in PARTS}
    paths = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")

    for path in sorted(filter(os.path.isfile, paths)):
        content = Path(path).read_bytes()
        entry = path.encode() + hashlib.sha256(content).digest()

        for name, digest in digests.items():
            if is_input(name, path, content):
                digest.update(entry)

    return {name: digest.hexdigest() for name, digest in digests.items()}


def state(runs: list[Result], inputs: str) -> str:
    if not runs:
        return "not run"

    last = runs[-1]
    return "outdated" if last.outcome == "passed" and last.inputs != inputs else last.outcome


def describe(name: str, runs: list[Result], inputs: str) -> str:
    line = f"{name:16} {state(runs, inputs):11}"
    if runs:
        line += f"{runs[-1].commit:16}{runs[-1].seconds:5} s"

    failures = [run.commit for run in runs[:-1] if run.outcome == "FAILED"]
    if failures:
        line += f"  failed before at {', '.join(failures)}"

    return line.rstrip()


def save(results: list[Result]) -> None:
    RESULTS.parent.mkdir(parents=True, exist_ok=True)

    temporary = RESULTS.with_suffix(".tmp")
    temporary.write_text(json.dumps([asdict(result) for result in results], indent=1))
    temporary.replace(RESULTS)


def run_part(result: Result, results: list[Result]) -> None:
    # If this process is killed, the part stays unfinished.
    results.append(result)
    save(results)

    print(f"\n== {result.part}", flush=True)
    started = time.monotonic()
    status = subprocess.call([".ci/run-part", result.part, *nextest_options(result.part)], stdin=subprocess.DEVNULL)

    result.outcome = "passed" if status == 0 else "FAILED"
    result.seconds = round(time.monotonic() - started)
    save(results)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/full", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", default=list(PARTS), help="the default is every part")
    parser.add_argument("--list", action="store_true", help="show the results, and run nothing")
    parser.add_argument("--resume", action="store_true", help="skip the parts that have passed on this code")
    arguments = parser.parse_args()

    for name in arguments.parts:
        if name not in PARTS:
            parser.error(f"unknown part {name}; choose from {', '.join(PARTS)}")

    return arguments


def main() -> int:
    arguments = parse_arguments()

    if not os.environ.get("CONNECT_NODE_TESTS", "").startswith("full:"):
        os.environ["CONNECT_NODE_TESTS"] = "full"

    inputs = hash_inputs(os.environ["CONNECT_NODE_TESTS"])
    commit = git("describe", "--always", "--dirty", "--exclude=*")
    results = [Result(**fields) for fields in json.loads(RESULTS.read_text())] if RESULTS.exists() else []

    def runs(name: str) -> list[Result]:
        return [result for result in results if result.part == name]

    def has_passed(name: str) -> bool:
        return state(runs(name), inputs[name]) == "passed"

    names = list(dict.fromkeys(["build", *arguments.parts]))
    if not arguments.list:
        # Another build may have replaced the binaries, so Cargo always checks them.
        for name in names:
            if name == "build" or not (arguments.resume and has_passed(name)):
                run_part(Result(name, commit, inputs[name]), results)

            if not has_passed("build"):
                break

    for name in names:
        print(describe(name, runs(name), inputs[name]))

    return 0 if arguments.list or all(map(has_passed, names)) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("Interrupted. To continue, repeat the command with --resume.")
