"""What a connector takes for its records: time and CPU, from its beginning on and once it runs."""

import time

from worker import PHASE_SECONDS

# So that offset commits are in the CPU of a phase.
TAIL_SECONDS = 2


def figures(key, title, unit, rate, cpu=None):
    """Rows of a table, with the ratios that are wanted of a connector that runs."""
    return [
        (f"{key}_rate", f"{title}, second half", unit, ("ratio", ">=", rate)),
        (f"{key}_cpu", f"{title}, second half, CPU", "s/million", cpu and ("ratio", "<=", cpu)),
        (f"{key}_rate_from_post", f"{title}, from the POST on", unit, None),
        (f"{key}_cpu_from_post", f"{title}, from the POST on, CPU", "s/million", None),
    ]


def phase(worker, name, config, halves, seconds=PHASE_SECONDS):
    """Time, CPU so far, and the part of it that children took: before the POST, and when each half was there. The CPU
    of the last one has the tail."""
    def mark():
        now, cpu = time.monotonic(), worker.cpu_seconds()
        return now, cpu, cpu - worker.process.cpu_seconds()

    marks = [mark()]
    worker.create(name, config)
    for half in halves:
        worker.wait(seconds, f"records of {name}", half)
        marks.append(mark())
    time.sleep(TAIL_SECONDS)
    marks[-1] = (marks[-1][0], *mark()[1:])
    worker.delete(name)
    return marks


def note(results, key, count, marks):
    begin, middle, end = marks
    for suffix, since, records in [("", middle, count - count // 2), ("_from_post", begin, count)]:
        results[f"{key}_rate{suffix}"] = [records / (end[0] - since[0])]
        results[f"{key}_cpu{suffix}"] = [(end[1] - since[1]) * 1e6 / records]


def of_children(key, count, marks):
    """The CPU that the children of a worker took for the second half."""
    _, middle, end = marks
    return {f"{key}_cpu": [(end[2] - middle[2]) * 1e6 / (count - count // 2)]}


def alone(key, count, cost):
    """The figures of a program that is no worker, by its seconds and CPU seconds."""
    seconds, cpu_seconds = cost
    return {f"{key}_rate": [count / seconds], f"{key}_cpu": [cpu_seconds * 1e6 / count]}
