"""Watches a Kafka topic with librdkafka, because a client in pure Python would add a millisecond and occupy half a core."""

import importlib
import sys
import time
from typing import Any

from harness.destinations import RealKafka
from harness.kafka_cluster import KafkaCluster, current_librdkafka
from harness.waiting import wait_until


class Topic:
    def __init__(self, cluster: KafkaCluster, name: str) -> None:
        sys.path.append(str(current_librdkafka().parent))
        self.library = importlib.import_module("confluent_kafka")
        self.name = name
        RealKafka(cluster).create_topic(name, {"message.timestamp.type": "LogAppendTime"})
        self.partitions = range(len(wait_until(lambda: cluster.partitions(name))))
        self.consumer = self.library.Consumer({"bootstrap.servers": cluster.address(), "group.id": "bench",
                                               "enable.auto.commit": False, "fetch.wait.max.ms": 50})

    def ends(self) -> list[int]:
        """The next offset of each partition."""
        return [self.consumer.get_watermark_offsets(self.library.TopicPartition(self.name, number), 30)[1]
                for number in self.partitions]

    def wait_for(self, start: list[int], count: int) -> None:
        """Until exactly `count` records follow the offsets `start`."""
        wait_until(lambda: sum(self.ends()) - sum(start) == count, 120, f"{count} records in {self.name}", interval=0.1)

    def seek(self, offsets: dict[int, int]) -> None:
        self.consumer.assign([self.library.TopicPartition(self.name, number, offset) for number, offset in offsets.items()])

    def read(self, count: int) -> list[tuple[Any, float]]:
        """The records after seek(), each with the time at which it arrived here."""
        records = []
        for _ in range(count):
            record = self.consumer.poll(30)
            records.append((record, time.time()))
            if record is None or record.error():
                raise RuntimeError(f"could not read {self.name}: {record.error() if record is not None else 'timeout'}")
        self.consumer.unassign()
        return records

    def last_append(self) -> float:
        """When the broker wrote the newest record."""
        last = {number: end - 1 for number, end in enumerate(self.ends()) if end}
        self.seek(last)
        return float(max(record.timestamp()[1] for record, _ in self.read(len(last))) / 1000)

    def close(self) -> None:
        self.consumer.close()
