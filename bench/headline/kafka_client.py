"""Creates, fills and reads the topics of the benchmark."""

import contextlib
from collections.abc import Iterable, Iterator

from common import patience
from confluent_kafka import OFFSET_END, Consumer, KafkaError, KafkaException, Producer, TopicPartition  # type: ignore[import-not-found]
from confluent_kafka.admin import AdminClient, NewTopic  # type: ignore[import-not-found]
from servers import wait_until

TIMEOUT_SECONDS = 60
REQUEST_SECONDS = 5

# The key, the value and the headers.
Record = tuple[bytes | None, bytes, list[tuple[str, bytes]] | None]


class Kafka:
    def __init__(self, address: str) -> None:
        self.settings = {"bootstrap.servers": address, "log_level": 2}
        self.admin = AdminClient(self.settings)

    def consumer(self, isolation: str) -> Consumer:
        settings = {"group.id": "observer", "enable.auto.commit": False, "enable.partition.eof": True}
        settings |= {"isolation.level": isolation, "fetch.queue.backoff.ms": 5, "fetch.wait.max.ms": 10}
        return Consumer(self.settings | settings)

    @contextlib.contextmanager
    def temporary_topics(self, names: list[str]) -> Iterator[None]:
        for creation in self.admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
            creation.result(TIMEOUT_SECONDS)
        yield

        for deletion in self.admin.delete_topics(names).values():
            deletion.result(TIMEOUT_SECONDS)


class Topic:
    def __init__(self, kafka: Kafka, name: str, partitions: int = 1) -> None:
        self.kafka = kafka
        self.name = name
        self.partitions = partitions

        kafka.admin.create_topics([NewTopic(name, partitions, 1)])[name].result(TIMEOUT_SECONDS)
        wait_until(f"the topic {name}", self.is_listed, 0.05)

        # New clients have no cached metadata from before the topic existed.
        self.uncommitted = kafka.consumer("read_uncommitted")
        self.committed = kafka.consumer("read_committed")
        self.end_offsets()

    def delete(self) -> None:
        self.uncommitted.close()
        self.committed.close()
        self.kafka.admin.delete_topics([self.name])[self.name].result(TIMEOUT_SECONDS)

    def is_listed(self) -> bool:
        return self.name in self.kafka.admin.list_topics(timeout=TIMEOUT_SECONDS).topics

    def end_offsets(self, committed: bool = False) -> list[int]:
        consumer = self.committed if committed else self.uncommitted
        ends = [TopicPartition(self.name, partition, OFFSET_END) for partition in range(self.partitions)]

        for _ in patience(TIMEOUT_SECONDS, 0.05, f"the end offsets of {self.name}"):
            # The request fails until the broker has opened a new topic's partitions.
            with contextlib.suppress(KafkaException):
                offsets = [end.offset for end in consumer.offsets_for_times(ends, REQUEST_SECONDS)]
                if min(offsets) >= 0:
                    break
        return offsets

    def append(self, records: Iterable[Record], compression: str) -> None:
        """Sends the records to the partitions in turn."""
        settings = {"compression.type": compression, "linger.ms": 100, "enable.idempotence": True}
        producer = Producer(self.kafka.settings | settings | {"delivery.report.only.error": True})

        for index, (key, value, headers) in enumerate(records):
            while True:
                try:
                    producer.produce(self.name, value, key, index % self.partitions, headers=headers)
                    break
                except BufferError:
                    producer.poll(0.01)

        if producer.flush(TIMEOUT_SECONDS):
            raise TimeoutError(f"could not fill {self.name}")

    def read(self, partition: int, offset: int) -> Iterator[Record]:
        """Yields the committed records from this offset to the end."""
        with contextlib.closing(self.kafka.consumer("read_committed")) as consumer:
            consumer.assign([TopicPartition(self.name, partition, offset)])

            while (message := consumer.poll(TIMEOUT_SECONDS)) is not None:
                error = message.error()
                if error is None:
                    yield message.key(), message.value(), message.headers()
                elif error.code() == KafkaError._PARTITION_EOF:
                    return
                else:
                    raise KafkaException(error)

        raise TimeoutError(f"could not read {self.name} to its end")
