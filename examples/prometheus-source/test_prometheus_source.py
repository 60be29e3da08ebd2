import io
import unittest
from unittest.mock import patch
from urllib.error import HTTPError

from connect_node import ConfigError, RetriableError, testing
from prometheus_source import PrometheusSource

URL = "http://127.0.0.1/metrics"
METRICS = rb"""
# TYPE http_requests_total counter
http_requests_total{path="/a,\"b\""} 7 1700000000123
# TYPE http_latency_seconds summary
http_latency_seconds{quantile="0.5"} NaN
# TYPE queue_length gauge
queue_length 3
"""


def read(response, **settings):
    with patch("prometheus_source.urlopen", side_effect=[response]):
        return testing.read(PrometheusSource, {"urls": URL, **settings})


def http_error(status):
    return HTTPError(URL, status, "error", {}, io.BytesIO())


class PrometheusSourceTest(unittest.TestCase):
    def test_sends_the_selected_samples(self):
        requests, latency = read(io.BytesIO(METRICS), metrics="http_*")

        self.assertEqual(requests.value, {"name": "http_requests_total", "labels": {"path": '/a,"b"'}, "value": 7})
        self.assertEqual((requests.key, requests.timestamp), (URL, 1700000000123))
        self.assertIsNone(latency.value["value"])

    def test_retries_only_transient_errors(self):
        self.assertRaises(RetriableError, read, ConnectionRefusedError())
        self.assertRaises(RetriableError, read, http_error(503))
        self.assertRaises(HTTPError, read, http_error(404))

    def test_rejects_other_schemes(self):
        self.assertRaises(ConfigError, read, io.BytesIO(), urls="file:///metrics")
