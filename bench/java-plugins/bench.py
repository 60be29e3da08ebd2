"""Java plug-ins in connect-node and in Kafka's own worker, on one broker: throughput, starts, kills.

Standard library only. Start it by bench/java-plugins/run, which builds what it needs.
"""

import argparse
import contextlib
import subprocess

import kill
import records
import rounds
import start
from common import LIB, ROOT, plugin_folder
from postgres import Postgres
from worker import Worker

SCENARIOS = {"records": records, "start": start, "kill": kill}
WITH_POSTGRES = {"kill"}
# A share of them has to be more than one poll.
RECORDS_MIN = 10_000
SOURCES = ROOT / "bench/java-plugins/plugins"
DEBEZIUM = ROOT / "target/debezium"


class Bench:
    """What the scenarios share."""

    def __init__(self, options, work, broker, postgres):
        self.node, self.records = options.node, options.records
        self.work, self.broker, self.postgres = work, broker, postgres
        self.settings = {
            "plugin.path": f"{work / 'plugins'},{DEBEZIUM}",
            "plugin.discovery": "service_load",
            "offset.flush.interval.ms": "1000",
            # connect-node's own.
            "java.libs": LIB,
            "java.cache.dir": work / "cache",
        }

    def worker(self, side, name):
        return Worker(self, side, name, self.settings)


def main():
    options = parse_options()
    with contextlib.ExitStack() as servers:
        work = servers.enter_context(rounds.workplace("java-plugins"))
        build_plugins(work)
        postgres = servers.enter_context(Postgres()) if WITH_POSTGRES & set(options.scenarios) else None
        broker = servers.enter_context(rounds.broker(work))
        measure(options, Bench(options, work, broker, postgres))


def parse_options():
    parser = argparse.ArgumentParser(prog="bench/java-plugins/run", description=__doc__.splitlines()[0])
    parser.add_argument("--scenarios", default=",".join(SCENARIOS),
                        help=f"which, and in which order (default {','.join(SCENARIOS)})")
    parser.add_argument("--rounds", type=int, default=1, help="rounds of each scenario (default 1)")
    parser.add_argument("--records", type=int, default=1_000_000,
                        help="records of 100 bytes, and half as many of 1 kB (default 1000000)")
    parser.add_argument("--node", default=str(ROOT / "target/release/connect-node"), help="the connect-node to measure")
    parser.add_argument("--json", default=str(ROOT / "target/java-plugins.json"), help="where all figures go")
    options = parser.parse_args()
    options.scenarios = options.scenarios.split(",")
    if set(options.scenarios) - set(SCENARIOS) or options.rounds < 1 or options.records < RECORDS_MIN:
        parser.error(f"--scenarios takes {', '.join(SCENARIOS)}; --rounds at least 1, --records {RECORDS_MIN}")
    return options


def build_plugins(work):
    """The folder `plugins` with a folder for each plug-in: ours, and connect-file."""
    place = work / "plugins/bench"
    place.mkdir(parents=True)
    libraries = ":".join(str(jar) for name in ["connect-api", "kafka-clients"] for jar in LIB.glob(f"{name}-*.jar"))
    # Java would otherwise make classes for the text of a report, amid the measurement.
    subprocess.run(["javac", "--release", "17", "-XDstringConcat=inline", "-cp", libraries, "-d", work / "classes",
                    *SOURCES.glob("bench/*.java")], check=True)
    subprocess.run(["jar", "--create", "--file", place / "bench.jar", "-C", work / "classes", "bench",
                    "-C", SOURCES, "META-INF"], check=True)
    plugin_folder(work)


def measure(options, bench):
    # connect-node looks into jars once. No figure shall have that.
    with bench.worker("node", "warm-up"):
        pass
    rounds.measure(options, bench, SCENARIOS, {"records": options.records})


if __name__ == "__main__":
    main()
