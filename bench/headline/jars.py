"""The cluster of bench/jar-connectors, without the phases that take longest."""

import argparse
import contextlib
import time
from collections.abc import Iterator

from context import Context, Workload
from results import JAVA, Sample

import cluster

CONNECTORS = 24
CONNECTORS_MIN = 3


@contextlib.contextmanager
def start_and_kill(context: Context) -> Iterator[Workload]:
    scale = min(context.scale, 1)
    connectors = max(round(CONNECTORS * scale), CONNECTORS_MIN)

    def measure(side: str, _name: str) -> Sample:
        options = argparse.Namespace(node=context.binaries.get(side), connectors=connectors, set=[])
        kind = cluster.JAVA if side == JAVA else cluster.NODE

        with cluster.new_cluster(options, kind, context.broker.address, context.work) as group:
            sample: Sample = group.cold_start()

            time.sleep(cluster.WARM_UP_SECONDS * scale)
            sample["memory"] = group.pss_mib()

            sources = group.workload.cdc + group.workload.mirrors
            killed_at = time.monotonic()
            group.workers[1].kill()
            group.wait_for_delivery(sources)
            sample["source_gap"] = group.workload.longest_gap(sources, killed_at)

        return sample

    yield Workload(context.sides, measure, warm_ups_max=0)
