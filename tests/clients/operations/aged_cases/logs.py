"""Gives a stopped cluster's log a long past. storage/FORMAT.md specifies the files."""

import pathlib
import struct
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from support.kafka_wire import varint

# The layouts leave out the CRC with which each structure starts.
SEGMENT_HEADER = struct.Struct("<IHBxIQQQQQQ")
COMPACTED_HEADER = struct.Struct("<4x7Q")
ENTRY_HEADER = struct.Struct("<HBBQQQIIQ")
STATE_RECORD = struct.Struct("<HBBQQQQQQII")
# A version, a tag, and the fields of `Command::Compact`.
COMPACT_COMMAND = struct.Struct("<HB4Q")
CRC_BYTES = 4
HEADER_BYTES = 64

SEGMENT_MAGIC = 0x47455352
ENTRY_MAGIC = 0x4C52
STATE_MAGIC = 0x4352
PLAIN_VERSION = 1
COMPACTED_VERSION = 2
DATA = 2
COMMAND = 5
GAP = 6
GROUP_STATE = 1

GAP_RUNS_MAX = 1024
BATCHES_PER_COMPACTION = 10_000
# Each compaction appends a snapshot of the producers and a `Compact` entry, which a later one removes.
COMMANDS_PER_COMPACTION = 2


class Entry(NamedTuple):
    kind: int
    term: int
    index: int
    base_offset: int
    record_count: int
    payload: bytes

    def encode(self, group: int) -> bytes:
        header = ENTRY_HEADER.pack(ENTRY_MAGIC, 1, self.kind, self.term, self.index, self.base_offset, self.record_count, len(self.payload), group)
        return with_crc(header + self.payload)


class GroupState(NamedTuple):
    magic: int
    kind: int
    voted: int
    sequence: int
    synced_through: int
    group: int
    term: int
    commit_hint: int
    floor: int
    voted_for: int
    generation: int


def with_crc(body: bytes) -> bytes:
    return struct.pack("<I", zlib.crc32(body)) + body


def segments(data_dir: pathlib.Path, group: int) -> list[pathlib.Path]:
    return sorted((data_dir / "groups" / str(group)).glob("*.segment"))


def log_bytes(data_dir: pathlib.Path, group: int) -> int:
    return sum(segment.stat().st_size for segment in segments(data_dir, group))


def read_log(data_dir: pathlib.Path, group: int) -> list[Entry]:
    """Reads a log that was never compacted, trimmed or moved."""
    entries: list[Entry] = []
    for segment in segments(data_dir, group):
        content = segment.read_bytes()
        if not any(content[:HEADER_BYTES]):
            continue

        _, version, _, _, _, _, base_index, *_ = SEGMENT_HEADER.unpack_from(content, CRC_BYTES)
        assert version == PLAIN_VERSION, segment
        entries[base_index - 1 :] = read_entries(content[HEADER_BYTES:])

    return entries


def read_entries(rest: bytes) -> Iterator[Entry]:
    payload_start = CRC_BYTES + ENTRY_HEADER.size

    while len(rest) >= payload_start:
        magic, _, kind, term, index, base_offset, record_count, payload_bytes, _ = ENTRY_HEADER.unpack_from(rest, CRC_BYTES)
        if magic != ENTRY_MAGIC:
            return

        end = payload_start + payload_bytes
        yield Entry(kind, term, index, base_offset, record_count, rest[payload_start:end])
        rest = rest[end:]


def has_records(data_dir: pathlib.Path, group: int) -> bool:
    return any(entry.kind == DATA for entry in read_log(data_dir, group))


def add_past(data_dirs: list[pathlib.Path], group: int, batch_count: int, absent_dir: pathlib.Path | None = None) -> None:
    """Rewrites each replica as if its last batch had been repeated `batch_count` times, with regular compactions.

    The replica in `absent_dir` stays unchanged. The past must still continue its log, which may have the latest term.
    """
    logs = [read_log(data_dir, group) for data_dir in data_dirs]
    entries = max(logs, key=lambda log: (log[-1].term, log[-1].index))
    batch = next(entry for entry in reversed(entries) if entry.kind == DATA)

    term = entries[-1].term
    index = entries[-1].index + 1
    offset = entries[-1].base_offset + entries[-1].record_count

    period = [(BATCHES_PER_COMPACTION, batch.record_count), (COMMANDS_PER_COMPACTION, 0)]
    runs = period * (batch_count // BATCHES_PER_COMPACTION)
    for first in range(0, len(runs), GAP_RUNS_MAX):
        part = runs[first : first + GAP_RUNS_MAX]
        offsets = sum(count * each for count, each in part)
        entries.append(Entry(GAP, term, index, offset, offsets, b"".join(varint(count) + varint(each) for count, each in part)))

        index += sum(count for count, _ in part)
        offset += offsets

    # The batch's own checksum covers neither its base offset nor its leader epoch.
    payload = struct.pack(">q", offset) + batch.payload[8:12] + struct.pack(">i", term) + batch.payload[16:]
    entries.append(Entry(DATA, term, index, offset, batch.record_count, payload))

    offset += batch.record_count
    entries.append(Entry(COMMAND, term, index + 1, offset, 0, COMPACT_COMMAND.pack(1, 1, index, offset, 0, 0)))

    for data_dir in data_dirs:
        if data_dir == absent_dir:
            continue

        write_compacted(data_dir, group, entries, removed_bytes=batch_count * len(batch.encode(group)))
        mark_committed(data_dir, group, entries[-1])


def write_compacted(data_dir: pathlib.Path, group: int, entries: list[Entry], removed_bytes: int) -> None:
    """Replaces the log with one compacted segment. The last entry is the order to compact all earlier ones."""
    replaced = segments(data_dir, group)
    body = b"".join(entry.encode(group) for entry in entries)
    last = entries[-1]

    end = 2 * HEADER_BYTES + len(body)
    end_position = end + removed_bytes + log_bytes(data_dir, group)
    sequence = int(replaced[0].stem, 16)
    last_sequence = int(replaced[-1].stem, 16)

    header = SEGMENT_HEADER.pack(SEGMENT_MAGIC, COMPACTED_VERSION, 1, 0, group, sequence, 1, 0, 0, 0)
    compacted = COMPACTED_HEADER.pack(last_sequence, last.index + 1, last.base_offset + last.record_count, end_position, end, last.index - 1, 0)

    for segment in replaced:
        segment.unlink()
    replaced[0].write_bytes(with_crc(header) + with_crc(compacted) + body)


def mark_committed(data_dir: pathlib.Path, group: int, last: Entry) -> None:
    """Updates the group's records in the state file, as a replica does that has applied `last`."""
    for path in data_dir.glob("shard-*/state"):
        content = bytearray(path.read_bytes())

        for start in range(HEADER_BYTES, len(content), HEADER_BYTES):
            state = GroupState(*STATE_RECORD.unpack_from(content, start + CRC_BYTES))
            if (state.magic, state.kind, state.group) == (STATE_MAGIC, GROUP_STATE, group):
                state = state._replace(term=max(state.term, last.term), commit_hint=last.index)
                content[start : start + HEADER_BYTES] = with_crc(STATE_RECORD.pack(*state))

        path.write_bytes(content)
