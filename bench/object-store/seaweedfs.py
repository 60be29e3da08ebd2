"""Runs SeaweedFS, and reads its buckets through the S3 API."""

import contextlib
import http.client
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from common import REQUEST_SECONDS, START_SECONDS, Process, free_port, patience
from worker import BOUND

HOST = "127.0.0.1"
ACCESS_KEY = "bench"
SECRET_KEY = "bench-secret"
# The workers sign their requests, as they would in production. This script does not.
IDENTITIES = f"""{{"identities": [
    {{"name": "anonymous", "actions": ["Admin", "Read", "List", "Write"]}},
    {{"name": "worker", "actions": ["Read", "List", "Write"],
      "credentials": [{{"accessKey": "{ACCESS_KEY}", "secretKey": "{SECRET_KEY}"}}]}}]}}"""


@dataclass
class SeaweedFS:
    port: int

    @property
    def url(self) -> str:
        return f"http://{HOST}:{self.port}"

    def request(self, method: str, path: str, query: dict[str, str] | None = None) -> bytes:
        target = urllib.parse.quote(path) + (f"?{urllib.parse.urlencode(query)}" if query else "")
        with contextlib.closing(http.client.HTTPConnection(HOST, self.port, timeout=REQUEST_SECONDS)) as connection:
            connection.request(method, target)
            response = connection.getresponse()
            body = response.read()
        if response.status >= 300:
            raise ConnectionError(f"{method} {target} returned {response.status}: {body!r}")
        return body

    @contextlib.contextmanager
    def bucket(self, name: str) -> Iterator[None]:
        """Creates a bucket, and afterwards deletes it with its contents."""
        self.request("PUT", f"/{name}")
        yield
        self.request("DELETE", f"/{name}")

    def keys(self, bucket: str, prefix: str) -> list[str]:
        keys: list[str] = []
        query = {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self.request("GET", f"/{bucket}", query))
            keys += [key.text or "" for key in page.iterfind("{*}Contents/{*}Key")]
            if page.findtext("{*}IsTruncated") != "true":
                return keys
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def files(self, bucket: str, prefix: str) -> Iterator[tuple[str, bytes]]:
        for key in self.keys(bucket, prefix):
            yield key, self.request("GET", f"/{bucket}/{key}")


@contextlib.contextmanager
def start_seaweedfs(directory: Path) -> Iterator[SeaweedFS]:
    directory.mkdir()
    (directory / "s3.json").write_text(IDENTITIES)
    store = SeaweedFS(free_port())
    ports = [f"-{part}.port={free_port()}" for part in ("master", "volume", "filer")]
    ports += [f"-{part}.port.grpc={free_port()}" for part in ("master", "volume", "filer", "s3")]
    command = [
        *("weed", f"-logdir={directory}", "server", f"-dir={directory}", f"-ip={HOST}", *ports),
        *("-s3", f"-s3.port={store.port}", f"-s3.config={directory / 's3.json'}", "-s3.port.iceberg=0"),
        *("-master.telemetry=false", "-master.volumeSizeLimitMB=1024", "-volume.max=100", "-volume.preStopSeconds=0"),
    ]
    process = Process([*BOUND, *command], directory / "log")
    try:
        for _ in patience(START_SECONDS, 0.2, "SeaweedFS"):
            process.check_alive()
            with contextlib.suppress(OSError):
                store.request("GET", "/")
                break
        yield store
    finally:
        process.stop(1)
