"""A gRPC client that encodes each request once, from the descriptors in proto/generated."""

import pathlib
from collections.abc import Callable
from typing import Any

import grpc  # type: ignore[import-untyped]
from google.protobuf import (  # type: ignore[import-untyped]
    descriptor_pb2,
    descriptor_pool,
    message_factory,
)

DESCRIPTORS = pathlib.Path(__file__).resolve().parents[2] / "proto/generated"
TIMEOUT_SECONDS = 60


class GrpcClient:
    def __init__(self, descriptors: str, port: int) -> None:
        self.channel = grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])
        self.pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString((DESCRIPTORS / descriptors).read_bytes()).file:
            self.pool.Add(file)

    def prepared(self, method_name: str, fields: dict[str, Any]) -> Callable[[], None]:
        """Returns the function that makes the call and checks its response. A streaming call sends one request."""
        method = self.pool.FindMethodByName(method_name)
        path = f"/{method.containing_service.full_name}/{method.name}"
        request = message_factory.GetMessageClass(method.input_type)(**fields).SerializeToString()
        decode = message_factory.GetMessageClass(method.output_type).FromString
        unary = self.channel.unary_unary(path, response_deserializer=decode)
        stream = self.channel.stream_stream(path, response_deserializer=decode)

        def call() -> None:
            if method.client_streaming:
                (response,) = stream(iter([request]), timeout=TIMEOUT_SECONDS)
            else:
                response = unary(request, timeout=TIMEOUT_SECONDS)

            errors = [value for field, value in response.ListFields() if field.name == "error"]
            assert not errors, errors

        return call
