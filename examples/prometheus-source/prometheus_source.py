"""A source that scrapes Prometheus endpoints and sends one record for each sample."""

import math
import time
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from http import HTTPStatus
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from connect_node import ConfigError, Offset, Record, RetriableError, Source, setting
from prometheus_client.parser import text_string_to_metric_families  # type: ignore[import-not-found, unused-ignore]

TEXT_FORMAT = "text/plain; version=0.0.4"
TIMEOUT_SECONDS = 10


@dataclass
class Settings:
    urls: list[str] = setting("The endpoints to scrape, separated by commas.")  # noqa: RUF009
    metrics: str = setting("A shell-style pattern for the names of the samples to send.", default="*")
    scrape_interval_ms: int = setting("The delay between two scrapes of an endpoint.", default=15_000)

    def __post_init__(self) -> None:
        # urlopen would also read the worker's files.
        if not all(url.startswith(("http://", "https://")) for url in self.urls):
            raise ConfigError("each URL must start with http:// or https://", setting="urls")
        if self.scrape_interval_ms < 1:
            raise ConfigError("must be at least 1", setting="scrape.interval.ms")


class PrometheusSource(Source):
    """An endpoint has only its current values, so the source stores no offsets."""

    settings: Settings

    def partitions(self) -> list[Offset]:
        return [{"url": url} for url in self.settings.urls]

    def open(self) -> None:
        self.poll_interval = self.settings.scrape_interval_ms / 1000

    def read(self, offset: Offset) -> Iterator[Record]:
        url = self.partition["url"]
        text = scrape(url)
        scraped_at = time.time()

        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                if not fnmatchcase(sample.name, self.settings.metrics):
                    continue

                # JSON has neither NaN nor infinity.
                number = float(sample.value) if math.isfinite(sample.value) else None
                value = {"name": sample.name, "labels": sample.labels, "value": number}
                seconds = scraped_at if sample.timestamp is None else float(sample.timestamp)
                yield Record(value, key=url, timestamp=round(seconds * 1000))


def scrape(url: str) -> str:
    request = Request(url, headers={"Accept": TEXT_FORMAT})
    try:
        with urlopen(request, timeout=TIMEOUT_SECONDS) as response:
            body: bytes = response.read()
    except (OSError, HTTPException) as error:
        if isinstance(error, HTTPError) and not is_transient(error.code):
            raise
        raise RetriableError(f"cannot scrape {url}: {error}") from error

    return body.decode()


def is_transient(status: int) -> bool:
    return status == HTTPStatus.TOO_MANY_REQUESTS or status >= HTTPStatus.INTERNAL_SERVER_ERROR
