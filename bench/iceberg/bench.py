"""Measures the speed and the memory of a copy in Iceberg, and how fast its tables can be scanned."""

import argparse
import time

import memory
import report
import rounds
import scan
import scenario
import speed
from common import ROOT
from sides import Bench

PARTS = {"speed": speed.run, "uuid": memory.run_uuid_keys, "tables": memory.run_small_tables, "scan": scan.run}
TITLES = {
    "iceberg": "Iceberg copy",
    "jdbc": "PostgreSQL copy",
    "aged": "busy table",
    "idle": "idle table",
    "fresh": "fresh table",
}


def main() -> None:
    options = parse_options()
    report.TITLES.update(TITLES)

    for part in options.parts:
        started = time.monotonic()
        table = run_part(part, options)
        print(f"\n{part} (took {time.monotonic() - started:.0f} s)\n\n{table}\n", flush=True)


def run_part(part: str, options: argparse.Namespace) -> str:
    """Each part has its own servers, so that it frees its disk space."""
    sides = [side for side in speed.SIDES if side in options.sides]
    settings = [f"--sink-setting={setting}" for setting in options.sink_setting]

    with rounds.workplace("iceberg") as work, scenario.servers() as (source, target):
        # Random updates would otherwise log the whole table again after each checkpoint.
        source.run("ALTER SYSTEM SET full_page_writes = off")
        source.run("SELECT pg_reload_conf()")

        broker = rounds.broker(work)
        # The broker's own warm-up topic would need a build of bench_floor.
        broker.create_topic = lambda _name: None

        with broker:
            bench = Bench(options.node, options.rows, sides, settings, work, broker, source, target)
            return PARTS[part](bench, options)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/iceberg/run", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the binary to measure")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS), help="the parts to run")
    parser.add_argument("--sink-setting", action="append", default=[], help="NAME=VALUE for the built-in Iceberg sink")
    parser.add_argument("--rows", type=int, default=1_000_000, help="speed and scan: rows of the table")
    parser.add_argument("--sides", nargs="+", choices=speed.SIDES, default=list(speed.SIDES), help="speed: pipelines")
    parser.add_argument("--warm-up-rows", type=int, default=300_000, help="speed: rows of an unmeasured round")
    parser.add_argument("--rounds", type=int, default=1, help="speed: rounds whose medians are reported")
    parser.add_argument("--uuid-rows", type=int, default=10_000_000, help="uuid: rows of the table")
    parser.add_argument("--tables", type=int, default=500, help="tables: their number")
    parser.add_argument("--updates-per-row", type=float, default=0.4, help="uuid and tables: size of the backlog")
    parser.add_argument("--commits", type=int, default=1000, help="scan: commits before the scans")
    options = parser.parse_args()

    if min(options.rows, options.rounds, options.uuid_rows, options.tables) < 1:
        parser.error("--rows, --rounds, --uuid-rows and --tables must be positive")
    if options.rows % scenario.CHANGES or options.warm_up_rows % scenario.CHANGES:
        parser.error(f"--rows and --warm-up-rows must be multiples of {scenario.CHANGES}")
    return options


if __name__ == "__main__":
    main()
