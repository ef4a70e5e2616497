"""Writes much to a topic that may keep little, and reads what it keeps."""

import os
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

ADDRESS = {"bootstrap.servers": sys.argv[1]}
TOPIC = "short"
KEPT, SEGMENT, RECORDS = 2 << 20, 1 << 20, 30_000

admin = AdminClient(ADDRESS)
settings = {"retention.bytes": str(KEPT), "segment.bytes": str(SEGMENT)}
admin.create_topics([NewTopic(TOPIC, 1, 3, config=settings)])[TOPIC].result(10)
# A retry on a busy machine must not write a record twice.
producer = Producer({**ADDRESS, "enable.idempotence": True})
for _ in range(RECORDS):
    producer.produce(TOPIC, os.urandom(10_000))
    producer.poll(0)
    while len(producer) > 1000:
        producer.poll(0.01)
assert producer.flush(60) == 0

consumer = Consumer({**ADDRESS, "group.id": TOPIC, "auto.offset.reset": "earliest"})
place = TopicPartition(TOPIC, 0)
until = time.time() + 60
while True:
    first, last = consumer.get_watermark_offsets(place, timeout=10)
    assert last == RECORDS, last
    if (last - first) * 10_000 <= KEPT + 2 * SEGMENT:
        break
    assert time.time() < until, f"{last - first} records are left"
    time.sleep(0.2)
# A fetch below the log start offset resets to the earliest record.
consumer.assign([TopicPartition(TOPIC, 0, 0)])
message = consumer.poll(20)
assert message is not None and message.error() is None and message.offset() >= first
consumer.close()
print("all is well")
