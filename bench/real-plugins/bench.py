"""Compares real Java plugins on connect-node and on the Java worker. Start it with bench/real-plugins/run."""

import argparse

import jdbc_sink
import mariadb_cdc
import mirror
import mirror_latency
import rounds
from common import ROOT, raise_open_files
from harness import Bench
from relay import Relay, Rule

MIRROR_SCENARIOS = {**mirror.SCENARIOS, "mirror-latency": mirror_latency}
SCENARIOS = {**MIRROR_SCENARIOS, "mariadb-cdc": mariadb_cdc, "jdbc-sink": jdbc_sink}
SIDES = ["node", "java", "native", "records", "unchecked", "client"]
ROUND_TRIP_SECONDS = 0.08


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/real-plugins/run", description=__doc__)
    add = parser.add_argument
    add("--scenarios", default="mirror,mariadb-cdc,jdbc-sink", help=f"any of {','.join(SCENARIOS)}, in order")
    add("--sides", default="node,java", help=f"any of {','.join(SIDES)} (default %(default)s)")
    add("--rounds", type=int, default=1, help="runs of each scenario (default 1)")
    add("--scale", type=float, default=1, help="multiplies the number of records (default 1)")
    add("--partitions", type=int, default=12, help="partitions of each topic (default 12)")
    add("--set", action="append", default=[], metavar="NAME=VALUE", help="a further setting for connect-node")
    add("--node", default=str(ROOT / "target/release/connect-node"), help="the binary to measure")
    add("--json", default=str(ROOT / "target/real-plugins.json"), help="the output file for all samples")
    options = parser.parse_args()
    options.scenarios, options.sides = options.scenarios.split(","), options.sides.split(",")
    if set(options.scenarios) - set(SCENARIOS):
        parser.error(f"--scenarios takes {', '.join(SCENARIOS)}")
    if set(options.sides) - set(SIDES):
        parser.error(f"--sides takes {', '.join(SIDES)}")
    if not {"node", "java"} & set(options.sides) and set(options.scenarios) - set(MIRROR_SCENARIOS):
        parser.error("the sides native, records, unchecked and client exist only for the mirror scenarios")
    if options.rounds < 1 or options.partitions < 1 or options.scale <= 0:
        parser.error("--rounds, --partitions and --scale must be positive")
    if not all("=" in setting for setting in options.set):
        parser.error("--set takes NAME=VALUE")
    return options


def main() -> None:
    options = parse_options()
    raise_open_files()

    relay = Relay(target=None)
    relay.set(inbound=Rule(delay=ROUND_TRIP_SECONDS / 2), outbound=Rule(delay=ROUND_TRIP_SECONDS / 2))

    with rounds.workplace("real-plugins") as work, rounds.broker(work, {"DISTANT": relay.port}) as broker:
        relay.target = broker.ports["DISTANT"]
        distant = f"127.0.0.1:{relay.port}"
        settings = dict(setting.split("=", 1) for setting in options.set)
        bench = Bench(options.node, work, broker, options.sides, options.scale, options.partitions, settings, distant)
        facts = {"scale": options.scale, "partitions": options.partitions, "settings": settings}
        rounds.measure(options, bench, SCENARIOS, facts)


if __name__ == "__main__":
    main()
