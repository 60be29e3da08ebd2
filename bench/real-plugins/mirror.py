"""MirrorSourceConnector copies a topic within one broker."""

from dataclasses import dataclass

import harness
from common import EXAMPLES, Broker, Process, floor
from harness import Bench, Contender, Progress, Samples, measure, verify
from topics import delete
from worker import BOUND

BYTES = "org.apache.kafka.connect.converters.ByteArrayConverter"
# The sides that the others are compared with, besides the Java worker.
BASELINES = {"records": "single records", "client": "the bare client", "unchecked": "no checksums"}


@dataclass
class Backlog:
    """A scenario in which each side copies the same full topic."""

    records: int
    fill_command: str = "fill"
    # The connector setting that gets the distant address of the broker.
    distant_setting: str | None = None

    FIGURES = (
        *harness.FIGURES,
        *((f"rate_to_{side}", f"throughput relative to {title}", "ratio", None) for side, title in BASELINES.items()),
        *((f"cpu_to_{side}", f"CPU time relative to {title}", "ratio", None) for side, title in BASELINES.items()),
    )

    def run(self, bench: Bench, name: str) -> dict[str, Samples]:
        count = int(self.records * bench.scale)
        bench.create_topic(name)
        floor(self.fill_command, bench.broker.address, name, count)

        sides = [side for side in bench.sides if side != "client" or not self.distant_setting]
        results = {side: self.copy(bench, side, name, count) for side in sides}
        delete(bench, name)

        for baseline in BASELINES:
            add_ratios(results, baseline, ["rate", "cpu"])
        return results

    def copy(self, bench: Bench, side: str, topic: str, count: int) -> Samples:
        name = f"{topic}-{side}"
        distant = {self.distant_setting: bench.distant_address} if self.distant_setting else {}

        # The default replication policy prefixes the topic with the alias of the source cluster.
        target = f"{side}.{topic}"
        bench.create_topic(target)

        with bench.watch(target) as progress:
            if side == "client":
                samples = copy_with_client(bench, topic, target, progress, count)
            else:
                with bench.worker(side, name) as worker:
                    worker.create(name, {**config(bench.broker, side, topic), **distant})
                    samples = measure(Contender.of_worker(name, worker), progress, count)
            verify(name, progress.records, count)

        delete(bench, target)
        return samples


SCENARIOS = {
    "mirror": Backlog(6_000_000),
    "mirror-unbatched": Backlog(600_000, fill_command="fill-unbatched"),
    "mirror-distant-source": Backlog(2_000_000, distant_setting="source.cluster.bootstrap.servers"),
    "mirror-distant-target": Backlog(2_000_000, distant_setting="producer.override.bootstrap.servers"),
}


def add_ratios(results: dict[str, Samples], baseline: str, keys: list[str]) -> None:
    """Relates these figures of each side to those of `baseline`, if that was measured."""
    if baseline not in results:
        return

    for samples in results.values():
        for key in keys:
            samples[f"{key}_to_{baseline}"] = [samples[key][0] / results[baseline][key][0]]


def config(broker: Broker, alias: str, topic: str) -> dict[str, object]:
    return {
        # In a connector's configuration, this fails instead of falling back to the JAR.
        **({"plugin.runtime": "native"} if alias in harness.BUILT_IN_SIDES else {}),
        **harness.BUILT_IN_SIDES.get(alias, {}),
        "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
        "tasks.max": 2,
        "source.cluster.alias": alias,
        "source.cluster.bootstrap.servers": broker.address,
        "target.cluster.alias": f"{alias}-{topic}-copy",
        "target.cluster.bootstrap.servers": broker.address,
        "topics": topic,
        "replication.factor": 1,
        "offset-syncs.topic.replication.factor": 1,
        "sync.topic.acls.enabled": "false",
        "key.converter": BYTES,
        "value.converter": BYTES,
        "header.converter": BYTES,
        "producer.override.compression.type": "lz4",
    }


def copy_with_client(bench: Bench, topic: str, target: str, progress: Progress, count: int) -> Samples:
    arguments = ["mirror", bench.broker.address, topic, str(bench.partitions), target]
    process = Process([*BOUND, EXAMPLES / "bench_floor", *arguments], bench.work / f"{topic}-client.log")
    try:
        cpu = process.cpu_seconds
        client = Contender(f"{topic}-client", lambda: [process.child.pid], cpu, cpu, process.check_alive)
        return measure(client, progress, count)
    finally:
        process.stop()
