"""Compares the object store sink with Aiven's S3 sink on the Java worker, and measures its memory."""

import argparse
import contextlib
import functools
from pathlib import Path

import rounds
from common import ROOT
from context import Bench, create_topic
from memory import Memory
from seaweedfs import start_seaweedfs
from speed import FILE_RECORDS, Speed

SCENARIOS = {
    "json": Speed("jsonl", "none"),
    "gzip": Speed("jsonl", "gzip"),
    "parquet": Speed("parquet", "snappy"),
    "partitions-json": Memory("jsonl", by_field=False),
    "partitions-parquet": Memory("parquet", by_field=False),
    "directories-json": Memory("jsonl", by_field=True),
    "directories-parquet": Memory("parquet", by_field=True),
}
DEFAULT_SCENARIOS = "json,gzip,parquet,partitions-json,partitions-parquet"
# The measured half of a run must span several files.
RECORDS_MIN = 12 * FILE_RECORDS
# With fewer records, some of the 1,000 partitions may stay empty.
MEMORY_RECORDS_MIN = 20_000


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/object-store/run", description=__doc__)
    add = parser.add_argument
    add("--plugin", type=Path, metavar="DIR", help="the JARs of Aiven's S3 sink; without them, connect-node runs alone")
    add("--scenarios", default=DEFAULT_SCENARIOS, help=f"any of {', '.join(SCENARIOS)} (default: %(default)s)")
    add("--rounds", type=int, default=1, help="runs of each scenario (default: %(default)s)")
    add("--records", type=int, default=2_000_000, help="records in the comparison with Java (default: %(default)s)")
    add("--memory-records", type=int, default=250_000, help="records in the smaller memory run (default: %(default)s)")
    add("--budget", type=int, metavar="MIB", help="object.store.memory.bytes in MiB (default: the worker's default)")
    add("--node", default=str(ROOT / "target/release/connect-node"), help="the binary to measure")
    add("--json", default=str(ROOT / "target/object-store.json"), help="the output file for all samples")
    options = parser.parse_args()
    options.scenarios = options.scenarios.split(",")
    if set(options.scenarios) - set(SCENARIOS):
        parser.error(f"--scenarios takes {', '.join(SCENARIOS)}")
    if options.rounds < 1 or options.records < RECORDS_MIN or options.memory_records < MEMORY_RECORDS_MIN:
        parser.error(f"the minimums are --rounds 1, --records {RECORDS_MIN} and --memory-records {MEMORY_RECORDS_MIN}")
    if options.plugin and not any(options.plugin.glob("*.jar")):
        parser.error(f"--plugin: {options.plugin} has no JAR files")
    return options


def main() -> None:
    options = parse_options()
    with contextlib.ExitStack() as servers:
        work = servers.enter_context(rounds.workplace("object-store"))
        (work / "plugins").mkdir()
        if options.plugin:
            (work / "plugins/s3").symlink_to(options.plugin.resolve())
        store = servers.enter_context(start_seaweedfs(work / "seaweedfs"))
        broker = rounds.broker(work)
        # The default needs the bench_floor example, which this benchmark does not build.
        broker.create_topic = functools.partial(create_topic, options.node, broker.address)
        servers.enter_context(broker)
        sides = ["node", "java"] if options.plugin else ["node"]
        bench = Bench(options.node, work, broker, store, sides, options.records, options.memory_records, options.budget)
        facts = {"records": options.records, "memory_records": options.memory_records, "budget_mib": options.budget}
        rounds.measure(options, bench, SCENARIOS, facts)


if __name__ == "__main__":
    main()
