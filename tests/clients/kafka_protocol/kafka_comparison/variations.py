"""Derives requests from a valid one, each of which differs in one field."""

import copy
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from kafka_protocol.kafka_comparison.case import Case
from kafka_protocol.kafka_comparison.rows import UNKNOWN_ID
from support.kafka_schemas import NO_ID, Field, Message


@dataclass(frozen=True)
class Variation:
    # The fields from the request down to the varied one. In a list, the first item is varied.
    path: tuple[Field, ...]
    # One of "null", "empty", "repeated", "unknown" and "flipped", or else the new value.
    change: Any

    @property
    def place(self) -> str:
        return ".".join(field.name for field in self.path)

    def __str__(self) -> str:
        is_item = not self.path[-1].is_list and len(self.path) > 1 and self.path[-2].name == self.path[-1].name
        return f"{self.place.rpartition('.')[0]}[0]={self.change}" if is_item else f"{self.place}={self.change}"

    def apply(self, request: Message, case: Case) -> Message | None:
        """Returns the varied request, or `None` if it lacks the field or has this value already."""
        varied = vary(copy.deepcopy(request), self.path, self.change, case)
        return None if varied is UNCHANGED else varied


UNCHANGED = object()


def vary(parent: Any, path: tuple[Field, ...], change: Any, case: Case) -> Any:
    if not parent and not isinstance(parent, dict):
        return UNCHANGED

    field, *rest = path
    if isinstance(parent, list) and isinstance(parent[0], dict):
        key, old = 0, parent[0]
        new = vary(old, path, change, case)
    else:
        key = 0 if isinstance(parent, list) else field.name
        old = parent[0] if isinstance(parent, list) else parent.get(key, field.default)
        new = vary(copy.deepcopy(old), tuple(rest), change, case) if rest else changed_value(field, old, change, case)
        if new == old:
            return UNCHANGED

    if new is UNCHANGED:
        return UNCHANGED
    parent[key] = new
    return parent


def changed_value(field: Field, old: Any, change: Any, case: Case) -> Any:
    match change, field.type:
        case "null", _:
            return None
        case "empty", "string":
            return ""
        case "empty", "uuid":
            return NO_ID
        case "empty", _:
            return [] if field.is_list else b""
        case "repeated", _:
            return old and old * 2
        case "flipped", _:
            return not old
        case "unknown", "string":
            return case.name("unknown")
        case "unknown", "uuid":
            return UNKNOWN_ID
        case "unknown", _:
            return b"unknown bytes"
        case _:
            return change


def changes(field: Field, version: int) -> list[Any]:
    nullable = ["null"] if version in field.nullable_versions else []
    if field.is_list:
        return [*nullable, "empty", "repeated"]
    if field.fields:
        return nullable

    match field.type:
        case "bool":
            return ["flipped"]
        case "string" | "uuid" | "bytes":
            return [*nullable, "empty", "unknown"]
        case "records":
            return [*nullable, "empty", "repeated", "unknown"]
        case "int8":
            return [0, -1, 99]
        case _:
            # A short time would make the result depend on the server's speed.
            return [0, -1] if field.name.endswith("Ms") else [0, -1, 9]


def variations(structure: Field, version: int, path: tuple[Field, ...] = ()) -> Iterator[Variation]:
    for field in structure.fields:
        if version not in field.versions:
            continue

        here = (*path, field)
        yield from (Variation(here, change) for change in changes(field, version))
        if field.fields:
            yield from variations(field, version, here)
        elif field.is_list:
            yield from (Variation((*here, field.item), change) for change in changes(field.item, version))


def all_fields(structure: Field) -> Iterator[Field]:
    for field in structure.fields:
        yield field
        yield from all_fields(field)
