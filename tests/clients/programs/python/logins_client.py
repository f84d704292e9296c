"""confluent-kafka and aiokafka, driven by tests/clients/kafka_clients/logins: `logins_client.py CLIENT produce|member ARGUMENTS`.

The arguments are those of driven.py. Records are plain lines, read and written.
"""

import asyncio
import json
import logging
import pathlib
import signal
import sys
import threading

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[2]))

from support.secured import librdkafka_settings

client, command, given = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
login, topic = given["login"], given["topic"]
ending = threading.Event()


def complain(error, _record=None):
    if error:
        logging.error(error)


def confluent_settings():
    return {"bootstrap.servers": ",".join(given["bootstrap"]), "error_cb": complain, **librdkafka_settings(login)}


def confluent_produce():
    from confluent_kafka import Producer

    producer = Producer({**confluent_settings(), "enable.idempotence": True})
    for line in sys.stdin:
        producer.produce(topic, line.strip(), on_delivery=complain)
        producer.flush()


def confluent_member():
    from confluent_kafka import Consumer

    consumer = Consumer({**confluent_settings(), "group.id": given["group"], "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while not ending.is_set():
        for record in consumer.consume(timeout=0.1):
            if record.error():
                complain(record.error())
            else:
                print(record.value().decode(), flush=True)
    consumer.close()


def aiokafka_settings():
    from aiokafka.abc import AbstractTokenProvider
    from aiokafka.helpers import create_ssl_context

    class Token(AbstractTokenProvider):
        async def token(self):
            return login["token"]

    context = create_ssl_context(cafile=login["ca"], certfile=login.get("cert"), keyfile=login.get("key"))
    common = {"bootstrap_servers": given["bootstrap"], "ssl_context": context}
    if "cert" in login:
        return {**common, "security_protocol": "SSL"}
    return {
        **common,
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": login["mechanism"],
        "sasl_plain_username": login["user"],
        "sasl_plain_password": login["password"],
        "sasl_oauth_token_provider": Token(),
    }


async def aiokafka_produce():
    from aiokafka import AIOKafkaProducer

    async with AIOKafkaProducer(enable_idempotence=True, **aiokafka_settings()) as producer:
        while line := await asyncio.to_thread(sys.stdin.readline):
            await producer.send_and_wait(topic, line.strip().encode())


async def aiokafka_member():
    from aiokafka import AIOKafkaConsumer

    async with AIOKafkaConsumer(topic, group_id=given["group"], auto_offset_reset="earliest", **aiokafka_settings()) as consumer:
        while not ending.is_set():
            for records in (await consumer.getmany(timeout_ms=100)).values():
                print(*(record.value.decode() for record in records), sep="\n", flush=True)


logging.basicConfig(format="%(levelname)s %(message)s")
signal.signal(signal.SIGTERM, lambda *_: ending.set())
if client == "aiokafka":
    asyncio.run({"produce": aiokafka_produce, "member": aiokafka_member}[command]())
else:
    {"produce": confluent_produce, "member": confluent_member}[command]()
