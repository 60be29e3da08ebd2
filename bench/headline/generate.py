#!/usr/bin/env -S python3 -B
"""Writes the results table, the chart and the README's figures from results.json."""

import re
import statistics
from collections.abc import Iterable
from pathlib import Path

import chart
from results import (
    ALL_ROWS,
    APPLICATION_ROWS,
    BACKLOG_RATE,
    BUILT_IN_ROWS,
    DELAY,
    EMBEDDED,
    JAR_ROW,
    JAVA,
    NODE,
    PUBLISHED,
    ROWS,
    SUBSCRIPTION,
    TRANSACTIONS_ROW,
    Figure,
    Results,
    Run,
    load,
    ratio,
    speedups,
    values,
)

DIRECTORY = Path(__file__).resolve().parent
SECTION = re.compile(r"(?<=<!-- generated: headline -->\n).*?(?=<!-- end -->)", re.DOTALL)
CHART_LINK = (
    "[![Chart of connect-node's speed, CPU time and memory relative to Java](bench/headline/chart.svg)]"
    "(bench/README.md#headline-figures)\n\n"
)
NO_RESULTS = "This version has no headline figures yet. [Other benchmarks](bench/README.md) have results.\n"


def number(value: float) -> str:
    """Keeps three significant digits."""
    return f"{float(f'{value:.3g}'):,.10g}"


def cell(samples: list[float]) -> str:
    return f"{number(statistics.median(samples))} ({number(min(samples))}–{number(max(samples))})" if samples else ""


def table_line(run: Run, title: str, figure: Figure, other: str) -> str:
    theirs = values(run, other, figure)
    quotient = f"{ratio(run, figure, NODE, other).median:.2f}" if theirs and min(theirs) > 0 else ""

    return f"| {title} | {figure.title} | {cell(values(run, NODE, figure))} | {cell(theirs)} | {quotient} |"


def table_header(other_title: str) -> list[str]:
    return [
        "",
        f"| Workload | Measurement | connect-node | {other_title} | Ratio |",
        "| --- | --- | ---: | ---: | ---: |",
    ]


def conditions(results: Results) -> list[str]:
    workloads: dict[str, list[str]] = {}
    for name, run in results.items():
        description = f"{run['version']} on {run['machine']}, median and range of {len(run['rounds'])} rounds"
        workloads.setdefault(description, []).append(f"`{name}`")

    if missing := sorted({f"`{row.workload}`" for row in ALL_ROWS if row.workload not in results}):
        workloads["Not measured"] = missing

    return [f"{description}: {', '.join(names)}." for description, names in workloads.items()]


def application_table(results: Results) -> list[str]:
    lines = []
    for row in APPLICATION_ROWS:
        if not (run := results.get(row.workload)):
            continue

        for figure in (row.speed, *row.others, row.cpu, row.memory):
            cells = [cell(values(run, side, figure)) for side in (NODE, EMBEDDED, SUBSCRIPTION, JAVA)]
            lines.append(f"| {row.title if figure == row.speed else ''} | {figure.title} | {' | '.join(cells)} |")

            if figure == BACKLOG_RATE and values(run, SUBSCRIPTION, figure):
                cells = [
                    f"{ratio(run, figure, side, SUBSCRIPTION).median:.2f}" if values(run, side, figure) else ""
                    for side in (NODE, EMBEDDED, SUBSCRIPTION, JAVA)
                ]
                lines.append(f"|  | Relative to the subscription | {' | '.join(cells)} |")

    header = "| Workload | Measurement | On Kafka | On the embedded store | PostgreSQL's subscription | Java |"
    return ["", header, "| --- | --- | ---: | ---: | ---: | ---: |", *lines] if lines else []


def tables(results: Results) -> str:
    lines = conditions(results)
    if any(row.workload in results for row in ROWS):
        lines += table_header("Java")
    for row in ROWS:
        if run := results.get(row.workload):
            lines.append(table_line(run, row.title, row.speed, JAVA))
            lines += [table_line(run, "", figure, JAVA) for figure in (row.cpu, row.memory, *row.others)]

    if rows := speedups(results, SUBSCRIPTION):
        lines += table_header("PostgreSQL's subscription")
        lines += [table_line(results[row.workload], row.title, row.speed, SUBSCRIPTION) for row in rows]
    return "\n".join(lines + application_table(results)) + "\n"


def span(numbers: Iterable[float], decimals: int) -> str:
    texts = [f"{value:.{decimals}f}" for value in sorted(numbers)]
    return texts[0] if texts[0] == texts[-1] else f"{texts[0]} to {texts[-1]}"


def summary(results: Results) -> str:
    lines = []
    if speeds := speedups(results, JAVA, BUILT_IN_ROWS):
        times = span((speed.median for speed in speeds.values()), 1)
        cpu = span((100 * ratio(results[row.workload], row.cpu).median for row in speeds), 0)
        lines.append(
            f"* The built-in connectors in the chart have {times} times a Java worker's throughput, "
            f"at {cpu} % of its CPU time per record.\n"
        )

    if speeds := speedups(results, SUBSCRIPTION, [*ROWS, TRANSACTIONS_ROW]):
        times = span((speed.median for speed in speeds.values()), 2)
        lines.append(f"* On Kafka, a copy has {times} times the speed of PostgreSQL's own logical replication.")

        if run := results.get("delay-near"):
            ours, theirs = (statistics.median(values(run, side, DELAY)) for side in (NODE, SUBSCRIPTION))
            lines.append(
                f" At 500 transactions a second, 99 % reach a local target within {ours:.0f} ms, "
                f"where PostgreSQL needs {theirs:.0f} ms."
            )
        lines.append("\n")

    if speedups(results, JAVA, [JAR_ROW]):
        memory = 100 * ratio(results[JAR_ROW.workload], JAR_ROW.memory).median
        lines.append(
            f"* JAR connectors still need a JVM. With 24 of them, two workers use {memory:.0f} % of Java's memory.\n"
        )
    return "".join(lines)


def with_section(path: Path, content: str) -> str:
    page, count = SECTION.subn(lambda _: content, path.read_text())
    if count != 1:
        raise ValueError(f"{path} must have exactly one section that starts with <!-- generated: headline -->")
    return page


def generated_files() -> dict[Path, str]:
    results = load(PUBLISHED)
    page = DIRECTORY.parent / "README.md"
    readme = DIRECTORY.parents[1] / "README.md"

    return {
        DIRECTORY / "chart.svg": chart.draw(results),
        page: with_section(page, tables(results)),
        readme: with_section(readme, CHART_LINK + summary(results) if results else NO_RESULTS),
    }


def main() -> None:
    for path, content in generated_files().items():
        path.write_text(content)


if __name__ == "__main__":
    main()
