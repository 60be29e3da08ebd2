"""The pipelines of bench/replication, on workers that stay warm between rounds."""

import contextlib
import math
from collections.abc import Iterator

import scenario
import sides
from context import ROUND_SECONDS_MIN, Context, RoundTooShort, Workload, process_cpu, take_peak_mib
from results import BASELINE, JAVA, NODE, SUBSCRIPTION, Sample

ROWS = 300_000
GROWTH = 1.6
WARM_UPS_MAX = 8


@contextlib.contextmanager
def copy(context: Context) -> Iterator[Workload]:
    size = ROWS * context.scale
    # The size is fixed after the first warm-up, so that the sides get the same rows.
    is_size_fixed = False

    def measure(side: str, name: str) -> Sample:
        nonlocal size, is_size_fixed
        # The enlarged table would take Java a quarter of an hour in each round.
        side_size = ROWS * context.scale if side == JAVA else size
        rows = math.ceil(side_size / scenario.CHANGES) * scenario.CHANGES
        binary, command = context.binary(side), context.copy_command(side)
        bench = sides.Bench(binary, rows, [], [], context.work, context.broker, source, target, command)

        cpu_before = process_cpu(workers[side]) if side in workers else None
        samples = scenario.run_pipeline(bench, NODE if side == BASELINE else side, name, workers.get(side))
        sample = {key: value for key, [value] in samples.items()}
        sample["rows"] = rows
        sample["seconds"] = rows / max(sample["copy_rate"], sample["changes_rate"])
        if cpu_before is not None:
            sample["jit_share"] = process_cpu(workers[side]).jit_share_since(cpu_before)
            sample["memory"] = take_peak_mib(workers[side])

        if not is_size_fixed and sample["seconds"] < ROUND_SECONDS_MIN * context.scale:
            size *= GROWTH
            raise RoundTooShort

        is_size_fixed = True
        return sample

    with scenario.servers() as (source, target), context.workers("database", {}, sides.JAVA_PLUGINS) as workers:
        subscription = [SUBSCRIPTION] if SUBSCRIPTION in context.database_sides else []
        yield Workload(context.sides + subscription, measure, WARM_UPS_MAX)
