import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

import chart
import generate
import results


def run(key, **sides):
    rounds = [
        {side: {key: value, "cpu": 1 / value, "memory": 10} for side, value in zip(sides, samples)}
        for samples in zip(*sides.values())
    ]
    return {"version": "1.0", "machine": "a test", "rounds": rounds}


class ResultsTest(unittest.TestCase):
    def test_generated_files_match_results(self):
        for path, content in generate.generated_files().items():
            self.assertEqual(path.read_text(), content, f"{path} is out of date; run bench/headline/generate.py")

    def test_table_chart_and_summary_show_ratio_of_medians(self):
        measured = {"file-sink": run("rate", node=[4000, 9004, 3000], java=[2000, 1000, 500])}

        self.assertIn("| 4,000 (3,000–9,000) | 1,000 (500–2,000) | 4.00 |", generate.tables(measured))
        self.assertIn("4.0 times a Java worker's throughput, at 25 %", generate.summary(measured))
        self.assertLessEqual({"4.0×", "25 %"}, set(ElementTree.fromstring(chart.draw(measured)).itertext()))

    def test_lower_rate_and_longer_start_are_regressions(self):
        for workload, key, ours, expected in [
            ("file-sink", "rate", 91, 0),
            ("file-sink", "rate", 89, 1),
            ("jars", "start", 50, 0),
            ("jars", "start", 112, 1),
        ]:
            found = results.regressions({workload: run(key, node=[ours], baseline=[100])})
            self.assertEqual(len(found), expected, (workload, ours))

    def test_storing_a_workload_keeps_the_others(self):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "results.json")
            results.store(path, "file-sink", run("rate", node=[1]))
            results.store(path, "jars", run("start", node=[1]))

            self.assertEqual(list(results.load(path)), ["file-sink", "jars"])
