"""Defines the connectors, feeds each of them independently, and records when each delivers a new record."""

import contextlib
import itertools
import json
import threading
import time
from collections.abc import Iterator

from confluent_kafka import Consumer, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]
from servers import HOST, Database

CONNECT = "org.apache.kafka.connect"
INTERNAL_TOPICS = ("config", "offset", "status")
RECORD_INTERVAL_SECONDS = 0.2
NOTE = "x" * 200
SCHEMA = {"type": "struct", "fields": [{"field": "id", "type": "int32"}, {"field": "note", "type": "string"}]}


class Workload:
    def __init__(self, group: str, connectors: int, brokers: str, database: Database) -> None:
        self.group = group
        self.brokers = brokers
        self.database = database

        mirrors = max(1, connectors // 6)
        sinks = (connectors - mirrors) // 2
        self.cdc = [f"cdc{number}" for number in range(connectors - mirrors - sinks)]
        self.sinks = [f"jdbc{number}" for number in range(sinks)]
        self.mirrors = [f"mirror{number}" for number in range(mirrors)]
        self.names = self.cdc + self.sinks + self.mirrors
        self.sources_by_topic = {f"{group}-{name}.shop.{name}": name for name in self.cdc}
        self.sources_by_topic |= {f"{group}-from.{group}-{name}": name for name in self.mirrors}

        self.sent = 0
        self.newest = dict.fromkeys(self.names, 0)
        self.delivered: dict[str, set[int]] = {name: set() for name in self.names}
        self.arrivals: dict[str, list[float]] = {name: [] for name in self.names}

        client = {"bootstrap.servers": brokers, "log_level": 2}
        self.admin = AdminClient(client)
        self.producer = Producer(client)
        self.consumer = Consumer(client | {"group.id": f"{group}-observer", "enable.auto.commit": False})

    def cdc_config(self, name: str) -> dict[str, str]:
        return {
            "connector.class": "io.debezium.connector.mariadb.MariaDbConnector",
            "topic.prefix": f"{self.group}-{name}",
            "database.hostname": HOST,
            "database.port": str(self.database.port),
            "database.user": "bench",
            "database.password": "bench",
            "database.server.id": str(100 + self.cdc.index(name)),
            "database.include.list": "shop",
            "table.include.list": f"shop.{name}",
            "include.schema.changes": "false",
            "snapshot.locking.mode": "none",
            "schema.history.internal.kafka.bootstrap.servers": self.brokers,
            "schema.history.internal.kafka.topic": f"{self.group}-{name}-history",
            "transforms": "unwrap",
            "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
        }

    def sink_config(self, name: str) -> dict[str, str]:
        return {
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
            "topics": f"{self.group}-{name}",
            "connection.url": f"jdbc:mariadb://{HOST}:{self.database.port}/copy",
            "connection.username": "bench",
            "connection.password": "bench",
            "collection.name.format": name,
            "insert.mode": "upsert",
            "primary.key.mode": "record_value",
            "primary.key.fields": "id",
            "transforms": "mask",
            "transforms.mask.type": f"{CONNECT}.transforms.MaskField$Value",
            "transforms.mask.fields": "note",
        }

    def mirror_config(self, name: str) -> dict[str, str]:
        return {
            "connector.class": f"{CONNECT}.mirror.MirrorSourceConnector",
            "topics": f"{self.group}-{name}",
            "source.cluster.alias": f"{self.group}-from",
            "source.cluster.bootstrap.servers": self.brokers,
            "target.cluster.alias": f"{self.group}-to",
            "target.cluster.bootstrap.servers": self.brokers,
            "replication.factor": "1",
            "offset-syncs.topic.replication.factor": "1",
            "sync.topic.acls.enabled": "false",
            "heartbeats.replication.enabled": "false",
            "key.converter": f"{CONNECT}.converters.ByteArrayConverter",
            "value.converter": f"{CONNECT}.converters.ByteArrayConverter",
        }

    def create_tables(self) -> None:
        self.database.sql("CREATE DATABASE shop; CREATE DATABASE copy;")
        self.database.sql(f"CREATE USER bench@'{HOST}' IDENTIFIED BY 'bench'; GRANT ALL ON *.* TO bench@'{HOST}';")

        for table in [f"shop.{name}" for name in self.cdc] + [f"copy.{name}" for name in self.sinks]:
            self.database.sql(f"CREATE TABLE {table} (id int PRIMARY KEY, note varchar(400));")

    def create_topics(self) -> None:
        compact = {"cleanup.policy": "compact"}
        topics = [NewTopic(topic, 1, 1) for topic in self.sources_by_topic]
        topics += [NewTopic(f"{self.group}-{name}", 1, 1) for name in self.sinks + self.mirrors]
        topics += [NewTopic(f"{self.group}-{name}-history", 1, 1, config={"retention.ms": "-1"}) for name in self.cdc]
        topics += [NewTopic(f"{self.group}-{name}", 1, 1, config=compact) for name in INTERNAL_TOPICS]

        for created in self.admin.create_topics(topics).values():
            created.result(60)

    def store_connectors(self) -> None:
        """Writes to the config topic, so that the connectors exist before the workers start."""
        configs = {name: self.cdc_config(name) for name in self.cdc}
        configs |= {name: self.sink_config(name) for name in self.sinks}
        configs |= {name: self.mirror_config(name) for name in self.mirrors}

        for name, config in configs.items():
            # Without plugin.runtime, a built-in class could replace a JAR. Java ignores it.
            config |= {"name": f"{self.group}-{name}", "tasks.max": "1", "plugin.runtime": "java"}
            value = json.dumps({"properties": config})
            self.producer.produce(f"{self.group}-config", value, f"connector-{self.group}-{name}")
        self.producer.flush(30)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self.create_tables()
        self.create_topics()
        self.store_connectors()
        self.consumer.assign([TopicPartition(topic, 0, 0) for topic in self.sources_by_topic])

        stop = threading.Event()
        feeder = threading.Thread(target=self.feed, args=[stop], daemon=True)
        feeder.start()
        try:
            yield
        finally:
            stop.set()
            feeder.join(10)
            self.consumer.close()

        topics = [topic for topic in self.admin.list_topics(timeout=20).topics if self.group in topic]
        for deleted in self.admin.delete_topics(topics).values():
            deleted.exception(30)

    def feed(self, stop: threading.Event) -> None:
        due = time.monotonic()
        while not stop.wait(max(0, due - time.monotonic())):
            due += RECORD_INTERVAL_SECONDS
            self.send()
            self.receive()

    def send(self) -> None:
        self.sent += 1
        inserts = "".join(f"INSERT INTO shop.{name} VALUES ({self.sent}, '{NOTE}');" for name in self.cdc)
        self.database.sql(f"BEGIN; {inserts} COMMIT;")

        value = json.dumps({"schema": SCHEMA, "payload": {"id": self.sent, "note": NOTE}})
        for name in self.sinks + self.mirrors:
            self.producer.produce(f"{self.group}-{name}", value)
        self.producer.poll(0)

    def receive(self) -> None:
        queries = [f"SELECT '{name}', id FROM copy.{name} WHERE id > {self.newest[name]};" for name in self.sinks]
        for name, number in self.database.sql("".join(queries)):
            self.record_delivery(name, int(number))

        for record in self.consumer.consume(10_000, 0):
            if not record.error():
                self.record_delivery(self.sources_by_topic[record.topic()], json.loads(record.value())["payload"]["id"])

    def record_delivery(self, name: str, number: int) -> None:
        self.delivered[name].add(number)
        if number > self.newest[name]:
            self.arrivals[name].append(time.monotonic())
            self.newest[name] = number

    def longest_gap(self, names: list[str], since: float) -> float:
        series = [[since, *(at for at in self.arrivals[name] if at > since), time.monotonic()] for name in names]
        return max(later - earlier for times in series for earlier, later in itertools.pairwise(times))

    def missing(self) -> int:
        return sum(self.newest[name] - len(self.delivered[name]) for name in self.names)
