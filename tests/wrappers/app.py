"""A minimal gRPC client, because Debian has no package of the official one (kurrentdbclient).

.ci/run compiles the messages into streams.binpb.
"""

from __future__ import annotations

import uuid
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc
from google.protobuf import descriptor_pb2, message_factory

# kurrentdbclient 1.0.4 sends this by default when it reads $all:
# construct_filter_exclude_regex(DEFAULT_EXCLUDE_FILTER).
DEFAULT_FILTER = r"^(?!(\$.+$|PersistentConfig\d+$|Result$))"

_files = descriptor_pb2.FileDescriptorSet.FromString(Path(__file__).with_name("streams.binpb").read_bytes()).file
_messages = {
    name.removeprefix("goeventstore.rpc.v1."): type_ for name, type_ in message_factory.GetMessages(_files).items()
}


class Client:
    """Each call opens a connection to the first address of the connection string."""

    def __init__(self, connection_string: str) -> None:
        self._address = urlsplit(connection_string).netloc.split(",")[0]

    def append(self, stream: str, event_type: str) -> None:
        options = {"stream": {"name": stream.encode()}, "any": {}}
        system = {"type": event_type, "content-type": "application/json"}
        event = {"id": {"text": str(uuid.uuid4())}, "system": system, "data": b"{}"}
        (reply,) = self._call("Append", "Write", {"options": options}, {"event": event})
        assert reply.HasField("written"), reply

    def event_types(self, regexp: str | None = DEFAULT_FILTER) -> list[str]:
        """Read $all with a filter on event types."""
        options = {"all": {"start": {}}, "count": 2**63 - 1, "ids": {"text": {}}, "no_filter": {}}
        if regexp:
            del options["no_filter"]
            options["filter"] = {"types": {"regexp": regexp}, "max": 30, "multiplier": 5}
        replies = self._call("Read", "Read", {"options": options})
        return [reply.event.event.system["type"] for reply in replies if reply.HasField("event")]

    def _call(self, method: str, kind: str, *requests: dict[str, Any]) -> list[Any]:
        with grpc.insecure_channel(self._address, [("grpc.enable_http_proxy", 0)]) as channel:
            call = channel.stream_stream(f"/event_store.client.streams.Streams/{method}")
            encoded = [_messages[kind + "Request"](**request).SerializeToString() for request in requests]
            return [_messages[kind + "Reply"].FromString(reply) for reply in call(iter(encoded), timeout=120)]
