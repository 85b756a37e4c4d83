"""Plain queues and topics, which hold CloudEvents. Both are created by their first send or lease."""

import base64
import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, TypeAlias, Unpack

from ._client import Client
from ._errors import MillpondError, invalid_field, seconds
from ._operation import Operation, both
from ._options import ConsumerOptions, Duration, MessageOptions, QueueOptions, TopicOptions, given, to_wire
from ._records import Message, Wire
from ._wire.json import copy_json
from ._wire.names import check_name, new_id, retry_key
from ._wire.stored_error import error_text

Messages: TypeAlias = Message | Iterable[Message]

_ERROR_BYTES_MAX = 2048


@dataclass(frozen=True, slots=True)
class _Resource:
    client: Client
    kind: Literal["queue", "topic", "group"]
    name: str
    parent: str = ""

    def __post_init__(self) -> None:
        check_name(self.kind, self.name)

    @property
    def path(self) -> str:
        return f"{self.parent}/{self.kind}s/{self.name}"

    def ensure(self, spec: Wire, **on_creation: object) -> Operation[None]:
        server, query = self.client.connection, {f"{self.kind}_id": self.name}
        try:
            body = {"spec": spec, **on_creation}
            yield from server.request("POST", f"{self.parent}/{self.kind}s", body, query=query, idempotent=True)
        except MillpondError as error:
            if error.code != f"{self.kind}_already_exists":
                raise
            if spec:
                yield from server.request("PATCH", self.path, {"spec": spec}, idempotent=True)

    def post(self, verb: str, body: Wire, **options: Any) -> Operation[Any]:
        """Sends a request, and again after creating the resource if it is missing."""
        try:
            return (yield from self.client.connection.request("POST", f"{self.path}:{verb}", body, **options))
        except MillpondError as error:
            if error.code != f"{self.kind}_not_found":
                raise
        yield from self.ensure({})
        return (yield from self.client.connection.request("POST", f"{self.path}:{verb}", body, **options))

    def send(self, data: object, options: MessageOptions, query: Wire) -> Operation[str]:
        event = {name: value for name, value in to_wire(options, MessageOptions).items() if value is not None}
        key = event.pop("idempotency_key", None)
        if key is not None and not (isinstance(key, str) and re.fullmatch("[ -~]+", key)):
            raise invalid_field("idempotency_key", key, "printable ASCII")
        coder = self.client.coder
        if key is not None:
            coder.refuse("idempotency_key", "the server refuses a repeated message whose encoded data differs")
        query |= {name: event.pop(name) for name in ("delay", "ttl") if name in event}
        event = {"id": key or new_id(), "source": "millpond-sdk", "type": "message"} | event
        if isinstance(data, bytes):
            coder.refuse("data", "it is bytes, and a codec takes JSON")
            event |= {"data_base64": base64.b64encode(data).decode(), "data_content_type": "application/octet-stream"}
        else:
            event["data"] = coder.encode("data", copy_json("data", data))
        sent = yield from self.post("send", {"events": [event]}, query=query, idempotency_key=key or retry_key())
        return str(sent["message_ids"][0])


class _Handle:
    def __init__(self, resource: _Resource) -> None:
        self.name = resource.name
        self._resource = resource

    def _get(self) -> Operation[Wire]:
        """Returns the `spec` and `status`, as in the HTTP API."""
        return self._resource.client.connection.request("GET", self._resource.path)

    def _delete(self) -> Operation[None]:
        yield from self._resource.client.connection.request("DELETE", self._resource.path, idempotency_key=retry_key())

    get, aget = both(_get)
    delete, adelete = both(_delete)


class _Consumer(_Handle):
    """`ack`, `nack` and `extend` take one message or up to 100, and return those whose lease was stale."""

    def __init__(self, resource: _Resource, source: _Resource, lease_fields: Wire) -> None:
        super().__init__(resource)
        self._source = source
        self._group = {"group": self.name} if resource.kind == "group" else {}
        self._lease_fields = lease_fields

    def _lease(
        self, max_messages: int = 1, *, wait: Duration = 0, visibility_timeout: Duration | None = None
    ) -> Operation[list[Message]]:
        """Leases up to 100 messages, waiting up to 20 s for the first."""
        body = given(max_messages=max_messages, wait=wait, visibility_timeout=visibility_timeout)
        body |= self._group | self._lease_fields
        leased = yield from self._source.post("lease", body, idempotency_key=retry_key(), wait=seconds("wait", wait))
        messages = []
        for each in leased["messages"]:
            stored = yield from self._take_data(each["event"], each["lease"])
            data = self._source.client.coder.lenient.decode("data", stored)
            expires = datetime.fromisoformat(each["lease_expire_time"])
            messages.append(
                Message(each["message_id"], data, each["event"], each["delivery_count"], expires, each["lease"])
            )
        return messages

    def _ack(self, messages: Messages) -> Operation[list[Message]]:
        return self._settle("ack", messages, {})

    def _nack(
        self, messages: Messages, error: BaseException | str = "", *, delay: Duration | None = None
    ) -> Operation[list[Message]]:
        """Fails the attempts and records the error. `delay` replaces the backoff."""
        return self._settle("nack", messages, given(delay=delay, error=error_text(error, _ERROR_BYTES_MAX) or None))

    def _extend(self, messages: Messages, visibility_timeout: Duration | None = None) -> Operation[list[Message]]:
        return self._settle("extend", messages, given(visibility_timeout=visibility_timeout))

    lease, alease = both(_lease)
    ack, aack = both(_ack)
    nack, anack = both(_nack)
    extend, aextend = both(_extend)

    def _take_data(self, event: Wire, lease: Wire) -> Operation[object]:
        if "data_base64" in event:
            return base64.b64decode(event.pop("data_base64"))
        if "data_url" not in event:
            return event.pop("data", None)
        content = yield from self._source.client.connection.request("GET", event.pop("data_url"), download_for=lease)
        if event.get("data_content_type", "json").partition(";")[0].strip().endswith("json"):
            with suppress(ValueError):
                return json.loads(content)
        return content

    def _settle(self, verb: str, messages: Messages, fields: Wire) -> Operation[list[Message]]:
        listed = [messages] if isinstance(messages, Message) else list(messages)
        if not listed:
            return []
        body = self._group | fields | {"leases": [message.lease for message in listed]}
        server = self._source.client.connection
        settled = yield from server.request("POST", f"{self._source.path}:{verb}", body, idempotent=True)
        return [message for message in listed if message.lease in settled["stale_leases"]]


class Queue(_Consumer):
    """A handle to a plain queue, which deletes a message when it is acked."""

    def __init__(self, client: Client, name: str) -> None:
        resource = _Resource(client, "queue", name)
        super().__init__(resource, resource, {})

    def _ensure(self, **options: Unpack[QueueOptions]) -> Operation[None]:
        """Creates the queue, or changes these settings of the existing one."""
        return self._resource.ensure(to_wire(options, QueueOptions))

    def _send(self, data: object, *, priority: int | None = None, **options: Unpack[MessageOptions]) -> Operation[str]:
        """Sends JSON or bytes, up to 256 KiB, and returns the message's ID."""
        return self._resource.send(data, options, given(priority=priority))

    ensure, aensure = both(_ensure)
    send, asend = both(_send)


class ConsumerGroup(_Consumer):
    """A handle to a group, which receives every message of its topic."""

    def _ensure(self, **options: Unpack[ConsumerOptions]) -> Operation[None]:
        """Creates the group, or changes these settings of the existing one."""
        spec = to_wire(options, ConsumerOptions)
        yield from self._source.ensure({})
        yield from self._resource.ensure(spec, start=self._lease_fields["start"])

    ensure, aensure = both(_ensure)


class Topic(_Handle):
    """A handle to a topic, which keeps messages until they expire."""

    def __init__(self, client: Client, name: str) -> None:
        super().__init__(_Resource(client, "topic", name))

    def group(
        self, name: str, *, start: Literal["earliest", "latest"] = "earliest", partition: str | None = None
    ) -> ConsumerGroup:
        """Returns a group that reads one partition, or all. `start` applies when the group is created."""
        topic = self._resource
        return ConsumerGroup(
            _Resource(topic.client, "group", name, topic.path), topic, given(start=start, partition=partition)
        )

    def _ensure(self, **options: Unpack[TopicOptions]) -> Operation[None]:
        """Creates the topic, or changes these settings of the existing one."""
        return self._resource.ensure(to_wire(options, TopicOptions))

    def _send(self, data: object, *, partition: str | None = None, **options: Unpack[MessageOptions]) -> Operation[str]:
        """Sends JSON or bytes, up to 256 KiB, and returns the message's ID."""
        return self._resource.send(data, options, given(partition=partition))

    ensure, aensure = both(_ensure)
    send, asend = both(_send)
