"""Turns a response into the facts that a client can notice, as lines of text that are equal on equal servers.

A row names one item of the response by its path, and lists the item's fields. The order and the repetition of items are left out, and so are
messages, addresses, generated ids, and all fields of a failed item except its error code.
"""

import re
import uuid
from collections.abc import Iterator
from typing import Any

from support.kafka_schemas import NO_ID, Message
from support.kafka_wire import BATCH_HEADER, BatchHeader

CASE_PREFIX = re.compile(r"c[0-9a-f]{8}-")
UNKNOWN_ID = uuid.UUID(int=0xABCDEF << 64)
GENERATED_MEMBER_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$|^[\w-]{22}$")
# The topics and other names that belong to no case.
BACKGROUND_NAME = re.compile(r"__\w+|barrier")

# The fields that identify an item in its list.
KEY_FIELDS = {
    *("Name", "Topic", "TopicName", "TopicId", "Index", "Partition", "PartitionIndex", "PartitionId"),
    *("GroupId", "TransactionalId", "Key", "User", "Feature", "ResourceType", "ResourceName", "ApiKey", "FirstOffset"),
}
OMITTED_FIELDS = re.compile(r"ThrottleTimeMs|\w*ErrorMessage|Port|ClientHost|LogDir|NodeEndpoints|CurrentLeader|Listeners|AuthBytes")
# Servers may choose these values. A client can only tell whether there is one.
CHOSEN_FIELDS = re.compile(
    r"LeaderEpoch|CoordinatorEpoch|ProducerId|SessionId|(Member|Group|Assignment|FinalizedFeatures)Epoch|HeartbeatIntervalMs"
    r"|ClusterId|Documentation|TotalBytes|UsableBytes|PartitionSize|TransactionStartTimeMs|Last\w*Timestamp|LogEndOffset"
)


class RowWriter:
    """Writes the rows for one case, whose names start with `prefix`. Items that belong to other cases are left out."""

    def __init__(self, prefix: str, topic_names: dict[uuid.UUID, str]) -> None:
        self.prefix = prefix
        self.topic_names = topic_names

    def rows(self, path: str, item: Message) -> Iterator[str]:
        fields = {name: value for name, value in item.items() if not OMITTED_FIELDS.fullmatch(name)}
        if any(self.is_foreign(value) for value in fields.values()):
            return

        keys = [self.text(name, fields.pop(name)) for name in list(fields) if name in KEY_FIELDS]
        if keys:
            path += f"[{','.join(keys)}]"

        if fields.get("ErrorCode"):
            yield f"{path} ErrorCode={fields['ErrorCode']}"
            return

        values = []
        has_children = False
        for name, value in fields.items():
            children = [value] if isinstance(value, dict) else value
            if isinstance(children, list) and all(isinstance(child, dict) for child in children):
                has_children = True
                for child in children:
                    yield from self.rows(f"{path}.{name}", child)
            else:
                values.append(f"{name}={self.text(name, value)}")

        if values or not has_children:
            yield " ".join([path, *values])

    def is_foreign(self, value: Any) -> bool:
        if isinstance(value, list):
            # A quota's entity.
            return any(isinstance(item, dict) and self.is_foreign(item.get("EntityName")) for item in value)
        if not isinstance(value, str):
            return False

        owner = CASE_PREFIX.search(value)
        return owner[0] != self.prefix if owner else bool(BACKGROUND_NAME.fullmatch(value))

    def text(self, name: str, value: Any) -> str:
        if value is None:
            return "null"
        if CHOSEN_FIELDS.fullmatch(name):
            return "some" if isinstance(value, str) or value >= 0 else str(value)
        if name == "Records":
            return ",".join(batch_summaries(value))
        if isinstance(value, list):
            return f"[{','.join(sorted({self.text(name, item) for item in value}))}]"
        if isinstance(value, uuid.UUID):
            known = {NO_ID: "none", UNKNOWN_ID: "unknown", **self.topic_names}
            return "id:" + known.get(value, "some").replace(self.prefix, "")
        if isinstance(value, str):
            value = value.replace(self.prefix, "")
            return GENERATED_MEMBER_ID.sub("generated", value) if name in {"MemberId", "Leader"} else value
        return str(value)


def batch_summaries(records: bytes) -> Iterator[str]:
    """Yields the first offset, the record count and the attributes of each whole batch."""
    while len(records) >= BATCH_HEADER.size:
        header = BatchHeader(*BATCH_HEADER.unpack_from(records))
        if len(records) < header.size:
            return
        yield f"{header.base_offset}+{header.record_count}/{header.attributes:x}"
        records = records[header.size :]
