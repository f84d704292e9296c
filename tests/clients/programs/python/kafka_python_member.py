"""A consumer in a group (kafka-python): writes each value, a number, on a line.

Arguments: the topic, and the consumer's settings as JSON. SIGTERM makes it leave.
"""

import json
import logging
import signal
import sys

from kafka import KafkaConsumer

logging.basicConfig(format="%(levelname)s %(name)s %(message)s")


class Ending(BaseException):
    """Somebody wants the consumer to leave."""


def end(_signum, frame):
    """Ends the consumer where it waits, for its selector or for its other thread.

    Anywhere else an exception might leave one of the client's locks half taken, of which the other thread would complain:
    then the signal comes again in a moment.
    """
    waits_for_thread = frame.f_code.co_name == "wait" and frame.f_locals.get("gotit") is False
    if frame.f_code.co_name == "select" or waits_for_thread:
        raise Ending
    signal.setitimer(signal.ITIMER_REAL, 0.01)


topic, settings = sys.argv[1:]
settings = json.loads(settings)
if settings.pop("cooperative", False):
    from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor

    settings["partition_assignment_strategy"] = [CooperativeStickyAssignor]
consumer = KafkaConsumer(topic, **settings)
signal.signal(signal.SIGTERM, end)
signal.signal(signal.SIGALRM, end)
try:
    # Nothing but the end interrupts it: a rebalance that it hears of when its time is nearly over leaves it none to commit
    # offsets in, and it complains.
    while True:
        for found in consumer.poll(3_600_000).values():
            for message in found:
                print(int(message.value), flush=True)
except Ending:
    consumer.close()
