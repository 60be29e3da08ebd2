"""Compares `connect-node replicate` with PostgreSQL's subscription, and with Debezium on Kafka's Java worker."""

import argparse
import dataclasses

import rounds
import scenario
from common import ROOT
from sides import SIDES, Bench


def main() -> None:
    options = parse_options()
    settings = [f"--source-setting={setting}" for setting in options.source_setting]
    settings += [f"--sink-setting={setting}" for setting in options.sink_setting]

    with rounds.workplace("replication") as work, scenario.servers() as (source, target):
        broker = rounds.broker(work)
        # The connectors create their topics, so the program that would do that is not built.
        broker.create_topic = lambda _name: None

        with broker:
            bench = Bench(options.node, options.rows, options.sides, settings, work, broker, source, target)
            if options.warm_up_rows > 0:
                scenario.run_side(dataclasses.replace(bench, rows=options.warm_up_rows), "node", "warm_up")

            rounds.measure(options, bench, {"replication": scenario}, {"rows": options.rows})


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/replication/run", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the binary to measure")
    parser.add_argument("--rows", type=int, default=1_000_000, help="rows of the table, and changes in the backlog")
    parser.add_argument("--rounds", type=int, default=1, help="runs of each side")
    parser.add_argument("--sides", default=",".join(SIDES), help="the pipelines to measure")
    parser.add_argument("--warm-up-rows", type=int, default=500_000, help="rows of a run that warms up the broker")
    parser.add_argument("--json", default=str(ROOT / "target/replication.json"), help="the file for all samples")
    for option in ("--source-setting", "--sink-setting"):
        parser.add_argument(option, action="append", default=[], metavar="NAME=VALUE", help="passed to replicate")
    parser.set_defaults(scenarios=["replication"])
    options = parser.parse_args()

    sides = options.sides.split(",")
    if set(sides) - set(SIDES):
        parser.error(f"--sides takes {', '.join(SIDES)}")
    if options.rounds < 1 or options.rows < 1:
        parser.error("--rounds and --rows must be positive")
    if options.rows % scenario.CHANGES or options.warm_up_rows % scenario.CHANGES:
        parser.error(f"--rows and --warm-up-rows must be multiples of {scenario.CHANGES}")

    options.sides = [side for side in SIDES if side in sides]
    return options


if __name__ == "__main__":
    main()
