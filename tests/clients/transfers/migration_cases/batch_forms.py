"""Makes Kafka's log cleaner write every form of batch, and copies them."""

import itertools

from confluent_kafka import Producer
from support.harness import wait_for
from support.kafka_wire import BatchHeader, batch_headers
from transfers.migration_cases.clients import configure, new_producer, read, send
from transfers.migration_cases.clusters import Source, Target
from transfers.migration_cases.link import Link

TOPIC = "forms"
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
CODEC_BITS, CONTROL_BIT, DELETION_TIME_BIT = 0x07, 0x20, 0x40
CLEANED_FORMS = {"empty", "empty control", "long marker", "deletion time", *(f"thinned {codec}" for codec in CODECS)}
ALL_FORMS = {"marker", *CODECS, *CLEANED_FORMS}
DAY_MS = 86_400_000
FILLER_KEYS = (f"filler-{number}" for number in itertools.count())


def copy_and_compact(source: Source, target: Target) -> None:
    source.create(TOPIC, cleanup_policy="compact", segment_ms=200, min_cleanable_dirty_ratio=0, delete_retention_ms=1)
    producer = new_producer(source)
    write_empty_control_batch(source, producer)

    configure(source, "topic", TOPIC, delete_retention_ms=DAY_MS)
    write_records(source, "early")
    clean_until(source, producer, CLEANED_FORMS)

    configure(source, "topic", TOPIC, min_compaction_lag_ms=DAY_MS)
    write_records(source, "late")
    assert forms(source) == ALL_FORMS, forms(source) ^ ALL_FORMS
    assert len(read(source, TOPIC)) < len(read(source, TOPIC, "read_uncommitted"))

    link = Link.create(source, target, TOPIC)
    link.assert_copied(TOPIC)
    copied = {header.crc for header in batch_headers(target, TOPIC)}
    for header in batch_headers(source, TOPIC):
        assert header.attributes & CONTROL_BIT or header.crc in copied, f"the copy lacks {header}"

    def is_compacted(cluster: Source | Target) -> bool:
        send(producer, TOPIC, [next(FILLER_KEYS)])
        keys = [record.key for record in read(cluster, TOPIC, "read_uncommitted")]
        return len(keys) == len(set(keys))

    # The link copies these configs, and each side then compacts by itself.
    configure(source, "topic", TOPIC, min_compaction_lag_ms=0, max_compaction_lag_ms=1000)
    link.wait_for("compaction of the source", lambda: is_compacted(source))
    link.wait_for("compaction of the target", lambda: is_compacted(target))
    link.assert_copied(TOPIC)

    target.restart_all()
    send(producer, TOPIC, [next(FILLER_KEYS)])
    link.assert_copied(TOPIC)
    link.promote()


def write_empty_control_batch(source: Source, producer: Producer) -> None:
    """The marker that fences a producer is the only batch of its epoch, so the cleaner keeps its header."""
    fenced = new_producer(source, transactional_id="fenced")
    fenced.begin_transaction()
    send(fenced, TOPIC, ["fenced"])
    new_producer(source, transactional_id="fenced")
    clean_until(source, producer, {"empty control"})


def write_records(source: Source, prefix: str) -> None:
    """Writes batches that compaction thins or empties, transactions with both outcomes, and a tombstone."""
    replaced = f"{prefix}-replaced"
    for codec in CODECS:
        send(new_producer(source, compression_type=codec), TOPIC, [f"{prefix}-{codec}-1", replaced, f"{prefix}-{codec}-2"])
    send(new_producer(source, enable_idempotence=True), TOPIC, [replaced])

    producer = new_producer(source, transactional_id=prefix)
    for finish in (producer.commit_transaction, producer.commit_transaction, producer.abort_transaction):
        producer.begin_transaction()
        send(producer, TOPIC, [f"{prefix}-transactional"])
        finish()

    wait_for("the last marker", lambda: batch_headers(source, TOPIC)[-1].attributes & CONTROL_BIT)
    send(new_producer(source), TOPIC, [replaced], value=None)


def clean_until(source: Source, producer: Producer, wanted: set[str]) -> None:
    """Keeps writing, because the cleaner runs only when a segment has been closed."""

    def has_forms() -> bool:
        send(producer, TOPIC, [next(FILLER_KEYS)])
        return wanted <= forms(source)

    wait_for(f"the forms {wanted}", has_forms)


def forms(source: Source) -> set[str]:
    return set(map(form, batch_headers(source, TOPIC)))


def form(header: BatchHeader) -> str:
    if header.attributes & CONTROL_BIT:
        if header.record_count == 0:
            return "empty control"
        return "long marker" if header.attributes & DELETION_TIME_BIT and header.size > 78 else "marker"

    if header.record_count == 0 and header.base_timestamp == -1:
        return "empty"
    if header.attributes & DELETION_TIME_BIT:
        return "deletion time"

    codec = CODECS[header.attributes & CODEC_BITS]
    return f"thinned {codec}" if header.record_count <= header.last_offset_delta else codec
