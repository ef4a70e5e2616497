"""Has one of Kafka's clients do all that programs do with it, and checks what it sees."""

import asyncio
import sys
import time
import uuid
from collections import Counter

ADDRESS, CLIENT = sys.argv[1:]
TOPIC = f"{CLIENT}-{uuid.uuid4().hex[:8]}"


def confluent() -> None:
    from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
    from confluent_kafka.admin import (
        AdminClient,
        ConfigResource,
        NewPartitions,
        NewTopic,
    )

    admin = AdminClient({"bootstrap.servers": ADDRESS})
    new = NewTopic(TOPIC, 3, 3, config={"retention.ms": "60000"})
    admin.create_topics([new])[TOPIC].result(10)
    try:
        admin.create_topics([new])[TOPIC].result(10)
        raise AssertionError("a topic is made twice")
    except KafkaException as error:
        assert "already" in error.args[0].str(), error
    sent = 0
    for compression in ["none", "gzip", "snappy", "lz4", "zstd"]:
        for is_idempotent in [False, True]:
            producer = Producer(
                {
                    "bootstrap.servers": ADDRESS,
                    "compression.type": compression,
                    "enable.idempotence": is_idempotent,
                }
            )
            problems: list[object] = []

            def note(error: object, _: object, problems: list[object] = problems) -> None:
                if error:
                    problems.append(error)

            for number in range(100):
                producer.produce(
                    TOPIC,
                    key=f"{compression} {number}",
                    value=None if number == 0 else f"{compression} {is_idempotent} {number}" * 9,
                    headers={"a": b"1", "b": None},
                    on_delivery=note,
                )
            assert producer.flush(20) == 0 and not problems, (compression, problems[:3])
            sent += 100
    long = Producer({"bootstrap.servers": ADDRESS, "message.max.bytes": 3_000_000})
    refused = []
    long.produce(TOPIC, b"x" * 2_000_000, on_delivery=lambda error, _: refused.append(error))
    long.flush(20)
    assert refused[0].name() == "MSG_SIZE_TOO_LARGE", refused

    settings = {"bootstrap.servers": ADDRESS, "group.id": TOPIC, "auto.offset.reset": "earliest"}
    by_hand = {**settings, "session.timeout.ms": 6000, "enable.auto.commit": False}
    consumers = [Consumer(by_hand) for _ in range(2)]
    seen = set()
    for consumer in consumers:
        consumer.subscribe([TOPIC])
    until = time.time() + 30
    while time.time() < until and (len(seen) < sent or not all(one.assignment() for one in consumers)):
        for consumer in consumers:
            message = consumer.poll(0.001)
            # A message without a value is false.
            if message is not None:
                assert message.error() is None, message.error()
                assert message.headers() == [("a", b"1"), ("b", None)], message.headers()
                seen.add((message.partition(), message.offset()))
    assert len(seen) == sent, f"{len(seen)} of {sent}"
    assert sum(len(one.assignment()) for one in consumers) == 3
    # A consumer that was assigned a partition late may have read nothing from it.
    ends = Counter(partition for partition, _ in seen)
    for consumer in consumers:
        mine = [one.partition for one in consumer.assignment()]
        offsets = [TopicPartition(TOPIC, partition, ends[partition]) for partition in mine]
        consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()
    places = [TopicPartition(TOPIC, partition) for partition in range(3)]
    reader = Consumer(settings)
    assert sum(place.offset for place in reader.committed(places, timeout=10)) == sent
    times = [TopicPartition(TOPIC, 0, 1), TopicPartition(TOPIC, 1, int(time.time() * 1000) + 60_000)]
    assert [place.offset for place in reader.offsets_for_times(times, timeout=10)] == [0, -1]
    reader.close()
    assert TOPIC in [group.group_id for group in admin.list_consumer_groups().result(10).valid]
    resource = ConfigResource(ConfigResource.Type.TOPIC, TOPIC)
    described = admin.describe_configs([resource])[resource].result(10)
    assert described["retention.ms"].value == "60000"
    admin.create_partitions([NewPartitions(TOPIC, 5)])[TOPIC].result(10)
    admin.delete_consumer_groups([TOPIC])[TOPIC].result(10)
    admin.delete_topics([TOPIC])[TOPIC].result(10)


def kafka() -> None:
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition

    for compression in [None, "gzip"]:
        producer = KafkaProducer(bootstrap_servers=ADDRESS, compression_type=compression)
        sent = [producer.send(TOPIC, key=b"k", value=b"%d" % number) for number in range(100)]
        assert [one.get(20).offset for one in sent] == list(
            range(sent[0].get().offset, sent[0].get().offset + 100)
        )
        producer.close()
    consumer = KafkaConsumer(
        TOPIC,
        bootstrap_servers=ADDRESS,
        group_id=TOPIC,
        auto_offset_reset="earliest",
        consumer_timeout_ms=20_000,
    )
    values = [int(next(consumer).value) for _ in range(200)]
    assert values == [*range(100), *range(100)], values
    consumer.commit()
    assert consumer.committed(TopicPartition(TOPIC, 0)) == 200
    consumer.close()


def aio() -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    async def run() -> None:
        producer = AIOKafkaProducer(bootstrap_servers=ADDRESS, enable_idempotence=True)
        await producer.start()
        for number in range(50):
            await producer.send_and_wait(TOPIC, b"%d" % number)
        await producer.stop()
        consumer = AIOKafkaConsumer(
            TOPIC, bootstrap_servers=ADDRESS, group_id=TOPIC, auto_offset_reset="earliest"
        )
        await consumer.start()
        assert [int((await consumer.getone()).value) for _ in range(50)] == list(range(50))
        await consumer.commit()
        await consumer.stop()

    asyncio.run(asyncio.wait_for(run(), 40))


{"confluent": confluent, "kafka": kafka, "aio": aio}[CLIENT]()
print("all is well")
