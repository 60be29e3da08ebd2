"""Starts PostgreSQL, Kafka, SeaweedFS, the catalog and two workers."""

import json
import os
import subprocess
import time
from pathlib import Path

import common
import psycopg
import pyarrow
from engines import Engines
from gateway import REGION, SECRET, CatalogGateway, StoreGateway
from postgres import Postgres
from seaweedfs import ACCESS_KEY, SECRET_KEY, start_seaweedfs
from worker import BOUND

WAIT_SECONDS = 180
JAVA = [*BOUND, "java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]


def wait_for(description, probe):
    """Returns the first true result of `probe`."""
    for _ in common.patience(WAIT_SECONDS, 0.5, description):
        if result := probe():
            return result


class Broker(common.Broker):
    def __init__(self, directory):
        super().__init__(directory)
        self.java = [*JAVA, "-cp", common.class_path()]

    def create_topic(self, name):
        """Skips the warm-up, which needs a benchmark's binary."""


class Service:
    """An HTTP server that can be killed and started again."""

    def __init__(self, command, log, port, health_path):
        self.command, self.log, self.port, self.health_path = command, log, port, health_path
        self.url = f"http://127.0.0.1:{port}"

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        self.process = common.Process(self.command, self.log)
        self.await_ready()

    def await_ready(self):
        wait_for(f"the start of {self.log.stem}", lambda: self.get(self.health_path))

    def kill(self):
        self.process.child.kill()
        self.process.child.wait()

    def get(self, path):
        self.process.check_alive()
        try:
            status, body = common.request(self.port, "GET", path)
        except OSError:
            return None

        return json.loads(body) if status == 200 else None


class Cluster:
    def __init__(self, stack, binary, directory):
        """`stack` stops the servers."""
        self.binary, self.directory = binary, directory

        self.store = stack.enter_context(start_seaweedfs(directory / "store"))
        self.store.request("PUT", "/lake")
        self.store_gateway = StoreGateway(self.store.port)
        self.isolate_environment()

        store_properties = {
            "client.region": REGION,
            "s3.access-key-id": ACCESS_KEY,
            "s3.endpoint": self.store.url,
            "s3.path-style-access": "true",
            "s3.region": REGION,
            "s3.secret-access-key": SECRET_KEY,
        }
        self.catalog = stack.enter_context(self.new_catalog(store_properties))
        self.gateway = CatalogGateway(self.catalog.port, self.store_gateway)
        self.engines = Engines(directory, self.catalog.url, store_properties)

        # The first table is slow, because the catalog loads its S3 client.
        self.engines.catalog.create_namespace("other")
        self.engines.catalog.create_table("other.table", pyarrow.schema([("n", pyarrow.int32())]))

        postgres = stack.enter_context(Postgres())
        self.source_url = f"postgres://postgres@127.0.0.1:{postgres.port}/postgres"
        self.source = stack.enter_context(psycopg.connect(self.source_url, autocommit=True, prepare_threshold=None))

        broker = stack.enter_context(Broker(directory))
        self.workers = [stack.enter_context(self.new_worker(broker, number)) for number in (1, 2)]

    def isolate_environment(self):
        """Keeps all AWS clients away from the machine's credentials and from real services."""
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]

        os.environ.update(
            AWS_CONFIG_FILE=str(self.directory / "absent"),
            AWS_SHARED_CREDENTIALS_FILE=str(self.directory / "absent"),
            AWS_EC2_METADATA_DISABLED="true",
            AWS_EC2_METADATA_SERVICE_ENDPOINT=self.store_gateway.url,
            AWS_ENDPOINT_URL_STS=self.store_gateway.url,
            AWS_REGION=REGION,
            HTTPS_PROXY=self.store_gateway.url,
            SPARK_LOCAL_IP="127.0.0.1",
            TZ="UTC",
        )
        time.tzset()

    def new_catalog(self, store_properties):
        port = common.free_port()
        properties = {
            "uri": f"jdbc:sqlite:{self.directory}/catalog.db",
            "clients": "1",
            "jdbc.schema-version": "V1",
            "warehouse": "s3://lake",
            "io-impl": "org.apache.iceberg.aws.s3.S3FileIO",
            **store_properties,
        }

        program = Path(__file__).with_name("CatalogServer.java")
        command = [*JAVA, "-cp", f"{common.ROOT}/target/iceberg-catalog/lib/*", program, str(port)]
        command += [f"{name}={value}" for name, value in properties.items()]

        return Service(command, self.directory / "catalog.log", port, "/v1/namespaces")

    def new_worker(self, broker, number):
        directory = self.directory / f"worker-{number}"
        (directory / "plugins").mkdir(parents=True)

        port = common.free_port()
        properties = common.worker_properties(broker.address, directory, "lake", port)

        return Service([*BOUND, self.binary, "distributed", properties], directory.with_suffix(".log"), port, "/health")

    def command(self, *arguments, password=None, exit_code=0):
        variables = os.environ | ({"CONNECT_NODE_TARGET_PASSWORD": password} if password else {})
        command = [self.binary, *arguments, "--url", self.workers[0].url]
        result = subprocess.run(
            command, env=variables, input="", capture_output=True, text=True, timeout=2 * WAIT_SECONDS, check=False
        )

        output = result.stdout + result.stderr
        assert result.returncode == exit_code and SECRET not in output, f"exit code {result.returncode}: {output}"
        return output

    def owner(self, connector):
        """Returns the worker that runs the connector's task."""

        def find():
            status = self.workers[0].get(f"/connectors/{connector}/status") or {"tasks": []}
            urls = [f"http://{task['worker_id']}" for task in status["tasks"] if task["state"] == "RUNNING"]
            return next((worker for worker in self.workers if worker.url in urls), None)

        return wait_for(f"a running task of {connector}", find)

    def health(self, connector):
        """Returns the health and its explanation."""
        summary = wait_for("the health", lambda: self.workers[0].get(f"/connectors/{connector}/health"))["summary"]
        assert SECRET not in str(summary), summary

        return summary["health"], f"{summary.get('reason')} {summary.get('conditions')}"
