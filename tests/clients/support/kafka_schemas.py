"""Encodes Kafka's requests and decodes its responses, by the message definitions in Kafka's client library.

A message is a dictionary with Kafka's field names. A request may have fields that its version lacks, and may omit those that have a default.
"""

import functools
import io
import json
import re
import socket
import struct
import uuid
import zipfile
from dataclasses import dataclass, replace
from typing import Any

type Message = dict[str, Any]

NUMBER_FORMATS = {"bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d"}
NO_ID = uuid.UUID(int=0)
CLIENT_ID = b"comparison"


def parse_versions(text: str) -> range:
    if text == "none":
        return range(0)
    if text.endswith("+"):
        return range(int(text[:-1]), 1 << 15)
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


@dataclass(frozen=True)
class Field:
    name: str
    type: str
    versions: range
    nullable_versions: range
    tag: int | None
    declared_default: str | None
    # The fields of a structure, or of a list's structures.
    fields: tuple[Field, ...]

    @property
    def is_list(self) -> bool:
        return self.type.startswith("[]")

    @functools.cached_property
    def item(self) -> Field:
        return replace(self, type=self.type.removeprefix("[]"), nullable_versions=range(0))

    @functools.cached_property
    def default(self) -> Any:
        declared = self.declared_default
        if declared == "null":
            return None
        if self.is_list:
            return []
        if self.fields:
            return {field.name: field.default for field in self.fields}
        if self.type == "bool":
            return declared == "true"
        if self.type in NUMBER_FORMATS:
            return int(declared or "0", 0)
        return {"string": declared or "", "uuid": NO_ID}.get(self.type, b"")


@dataclass(frozen=True)
class Api:
    name: str
    key: int
    versions: range
    flexible_versions: range
    request: Field
    response: Field


def load_apis(class_path: str) -> dict[str, Api]:
    jar_path = next(path for path in class_path.split(":") if "/kafka-clients-" in path)
    with zipfile.ZipFile(jar_path) as jar:
        files = [name for name in jar.namelist() if re.fullmatch(r"common/message/\w+\.json", name)]
        definitions = [json.loads(re.sub(r"(?m)^\s*//.*$", "", jar.read(name).decode())) for name in files]

    by_name = {definition["name"]: definition for definition in definitions}
    apis = {}
    for request in definitions:
        if request["type"] != "request" or request["validVersions"] == "none":
            continue

        name = request["name"].removesuffix("Request")
        versions = parse_versions(request["validVersions"])
        bodies = (parse_field(body, body.get("commonStructs", [])) for body in (request, by_name[f"{name}Response"]))
        apis[name] = Api(name, request["apiKey"], versions, parse_versions(request["flexibleVersions"]), *bodies)
    return apis


def parse_field(definition: Message, common_structs: list[Message]) -> Field:
    common = [it["fields"] for it in common_structs if it["name"] == definition["type"].removeprefix("[]")]
    children = definition.get("fields", common[0] if common else [])
    default = definition.get("default")

    return Field(
        name=definition["name"][0].upper() + definition["name"][1:],
        type=definition["type"],
        versions=parse_versions(definition.get("versions", "0+")),
        nullable_versions=parse_versions(definition.get("nullableVersions", "none")),
        tag=definition.get("tag"),
        declared_default=None if default is None else str(default).lower(),
        fields=tuple(parse_field(child, common_structs) for child in children),
    )


def unsigned_varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def read_unsigned_varint(source: io.BytesIO) -> int:
    number = shift = 0
    while (byte := source.read(1)[0]) > 0x7F:
        number |= (byte & 0x7F) << shift
        shift += 7
    return number | byte << shift


def read_number(layout: str, source: io.BytesIO) -> Any:
    return struct.unpack(layout, source.read(struct.calcsize(layout)))[0]


class Codec:
    """The encoding of one version of an API."""

    def __init__(self, api: Api, version: int) -> None:
        self.version = version
        self.is_flexible = version in api.flexible_versions

    def fields_of(self, structure: Field) -> list[Field]:
        return [field for field in structure.fields if self.version in field.versions]

    def encode(self, field: Field, value: Any) -> bytes:
        if field.is_list:
            return self.encode_length(field, value) + b"".join(self.encode(field.item, item) for item in value or [])
        if field.fields:
            return self.encode_structure(field, value)
        if field.type in NUMBER_FORMATS:
            return struct.pack(NUMBER_FORMATS[field.type], value)
        if field.type == "uuid":
            return value.bytes

        data = value.encode() if isinstance(value, str) else value
        return self.encode_length(field, data) + (data or b"")

    def encode_length(self, field: Field, value: Any) -> bytes:
        length = -1 if value is None else len(value)
        if self.is_flexible:
            return unsigned_varint(length + 1)
        return struct.pack(">h" if field.type == "string" else ">i", length)

    def encode_structure(self, structure: Field, message: Message | None) -> bytes:
        if message is None:
            return b"\xff"

        unknown = message.keys() - {field.name for field in structure.fields}
        assert not unknown, f"{structure.name} has no field {unknown}"

        parts = [b"\1"] if self.version in structure.nullable_versions else []
        tagged = []
        for field in self.fields_of(structure):
            value = message.get(field.name, field.default)
            if field.tag is None:
                parts.append(self.encode(field, value))
            elif value != field.default:
                encoded = self.encode(field, value)
                tagged.append(unsigned_varint(field.tag) + unsigned_varint(len(encoded)) + encoded)

        if self.is_flexible:
            parts += [unsigned_varint(len(tagged)), *sorted(tagged)]
        return b"".join(parts)

    def decode(self, field: Field, source: io.BytesIO) -> Any:
        if field.type in NUMBER_FORMATS:
            return read_number(NUMBER_FORMATS[field.type], source)
        if field.type == "uuid":
            return uuid.UUID(bytes=source.read(16))
        if field.fields and not field.is_list:
            return self.decode_structure(field, source)

        length = read_unsigned_varint(source) - 1 if self.is_flexible else read_number(">h" if field.type == "string" else ">i", source)
        if length < 0:
            assert self.version in field.nullable_versions, f"{field.name} must not be null"
            return None
        if field.is_list:
            return [self.decode(field.item, source) for _ in range(length)]

        data = source.read(length)
        return data.decode() if field.type == "string" else data

    def decode_structure(self, structure: Field, source: io.BytesIO) -> Message | None:
        if self.version in structure.nullable_versions and read_number(">b", source) < 0:
            return None

        fields = self.fields_of(structure)
        message = {field.name: self.decode(field, source) if field.tag is None else field.default for field in fields}

        for _ in range(read_unsigned_varint(source) if self.is_flexible else 0):
            tag = read_unsigned_varint(source)
            data = io.BytesIO(source.read(read_unsigned_varint(source)))
            message |= {field.name: self.decode(field, data) for field in fields if field.tag == tag}
        return message


class Connection:
    """A connection to one broker. Responses arrive in the order of the requests."""

    def __init__(self, port: int, timeout_seconds: float = 30) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=timeout_seconds)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def send(self, api: Api, version: int, request: Message) -> None:
        self.socket.sendall(encode_request(api, version, request))

    def receive_frame(self) -> bytes:
        size = self.reader.read(4)
        if len(size) < 4:
            raise ConnectionError("the broker closed the connection")
        return self.reader.read(int.from_bytes(size))

    def ask(self, api: Api, version: int, request: Message) -> Message:
        self.send(api, version, request)
        return decode_response(api, version, self.receive_frame())


def encode_request(api: Api, version: int, request: Message) -> bytes:
    codec = Codec(api, version)
    header = struct.pack(">hhih", api.key, version, 0, len(CLIENT_ID)) + CLIENT_ID + b"\0" * codec.is_flexible
    frame = header + codec.encode(api.request, request)
    return struct.pack(">i", len(frame)) + frame


def decode_response(api: Api, version: int, frame: bytes) -> Message:
    codec = Codec(api, version)
    source = io.BytesIO(frame)
    has_header_tags = codec.is_flexible and api.name != "ApiVersions"
    source.seek(4 + has_header_tags)

    response = codec.decode(api.response, source)
    assert not source.read(), f"the response to {api.name} v{version} has bytes after its end"
    return response
