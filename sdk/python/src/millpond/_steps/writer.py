"""Writes the steps of a run.

A failure, and the receipt or cancellation of a wait, stay unsaved until something may depend on them. So an error that
ends the attempt at once is never replayed.
"""

import logging
from collections.abc import Iterator
from typing import NamedTuple

from .._attempt.state import log_line
from .._errors import TerminalError
from .._operation import Operation, Shielded, Sleep
from .._records import Wire, replay_of
from .._stores.steps import InlineSteps, OlderServer, ServerSteps
from .._wire.json import encode
from .call import Call
from .emitter import Emitter
from .gate import Gate

POLL_INTERVAL = 0.005
"""Branches can be on any thread or loop, so they poll for each other."""

_ITEMS_PER_REQUEST = 100
# Below the default limit of nginx.
_REQUEST_BYTES_MAX = 512 << 10
_logger = logging.getLogger("millpond")


class Write(NamedTuple):
    call: Call | None
    """None for the job's input."""
    fields: Wire
    feature: str | None = None
    """What cannot work on an older server. Without this, such a server gets the part that it knows."""
    has_replay: bool = True


class Writer:
    def __init__(self, gate: Gate, store: InlineSteps | ServerSteps, listing: Wire, emitter: Emitter) -> None:
        self.is_older_server = False
        self.has_stored = False
        workflow = gate.attempt.rules.workflow
        self.workflow_field: Wire = {"workflow": workflow} if workflow and not listing.get("workflow") else {}
        """What each write adds, until a response shows that the server has the job's first step."""
        self._gate = gate
        self._store = store
        self._emitter = emitter
        self._unsaved: dict[Call | None, tuple[int, Write]] = {}
        self._is_flushing = False
        self._warned = {topic for step in listing.get("steps", []) for topic in replay_of(step).get("warned", [])}
        self._unsaved_topics: list[str] = []

    @property
    def unsaved(self) -> list[Write]:
        return [write for _, write in self._unsaved.copy().values()]

    def defer(self, write: Write, position: int) -> None:
        """Keeps a write until a call after this position has an effect."""
        self._unsaved[write.call] = position, write

    def flush_before(self, call: Call) -> Operation[None]:
        """Stores what the call may depend on."""
        while writes := self._due(call):
            if not call.task:
                # It may be blocking the loop on which another flush runs. Writes are safe to repeat.
                yield from self._gate.guard(self.write(writes))
            elif self._is_flushing:
                yield Sleep(POLL_INTERVAL)
                self._gate.check_verdict()
            else:
                self._is_flushing = True
                try:
                    yield Shielded(self._gate.guard(self.write(writes)))
                finally:
                    self._is_flushing = False

    def write(self, writes: list[Write]) -> Operation[None]:
        """Stores these in order, and gives each call its entry."""
        attempt = self._gate.attempt
        try:
            yield from attempt.step_clock.excluding(self._send(writes))
        except OlderServer:
            self.is_older_server = True
            yield from attempt.step_clock.excluding(self._send(writes))
        for write in writes:
            self._unsaved.pop(write.call, None)

    def adopt(self, call: Call, reply: Wire) -> None:
        """Takes the reply to `:call`."""
        self._note_outcome(reply, is_new=call.state == "absent")
        self.workflow_field = {}
        call.adopt(reply["step"])

    def exchange_signal(self, wait: Call, fields: Wire) -> Operation[None]:
        """Refuses or accepts a signal. The reply has the whole wait."""
        item = wait.key._asdict() | {"number": wait.entry["number"]} | fields
        [reply] = yield from self._gate.attempt.step_clock.excluding(self._store.write([item]))
        wait.adopt(reply["step"])

    def refresh(self, calls: list[Call]) -> Operation[None]:
        """Reads the entries of pending calls again."""
        for start in range(0, len(calls), _ITEMS_PER_REQUEST):
            page = calls[start : start + _ITEMS_PER_REQUEST]
            replies = yield from self._store.write([_read_item(call) for call in page])
            for call, reply in zip(page, replies, strict=True):
                # A call that was woken meanwhile can have written a newer entry.
                if call.state == "pending" and call.entry.get("tries") == reply["step"].get("tries"):
                    call.adopt(reply["step"])

    def warn(self, message: str, topic: str | None = None) -> None:
        """A topic is stored with the next step, so that later runs do not repeat its warning."""
        if self._log_once(message, topic):
            self._gate.attempt.log_notice(f"warning: {message}")

    def warn_of_guess(self, message: str, topic: str) -> None:
        """Also stores the warning on the job. No codec encodes it, so it may quote only names."""
        message = f"{message}; a workflow (@app.workflow) rules this out"
        if self._log_once(message, topic):
            self._gate.attempt.report("warning", log_line(message))

    def _log_once(self, message: str, topic: str | None) -> bool:
        if topic in self._warned:
            return False
        if topic:
            self._warned.add(topic)
            self._unsaved_topics.append(topic)
        _logger.warning("job %s: %s", self._gate.attempt.id, message)
        return True

    def _note_outcome(self, reply: Wire, *, is_new: bool) -> None:
        """The server finds a step that is new in this run if the response to its first write was lost."""
        if is_new or reply["outcome"] == "stored":
            self.has_stored = True
            self._gate.attempt.step_clock.restart()

    def _due(self, call: Call) -> list[Write]:
        unsaved = self._unsaved.copy().values()
        # A cancelled wait returns its signal, which a new wait must find first in line.
        needs_all = call.key.kind == "wait" and any("cancel" in write.fields for _, write in unsaved)
        return [write for position, write in unsaved if needs_all or position < call.position]

    def _send(self, writes: list[Write]) -> Operation[None]:
        if self.is_older_server:
            for feature in filter(None, (write.feature for write in writes)):
                raise TerminalError(f"{feature} needs a newer Millpond server; upgrade it")
            writes = [write for write in writes if write.call and not write.fields.keys() & {"number", "error"}]
        for page in _pages(writes):
            yield from self._emitter.flush()
            items = [self._item(write) for write in page]
            for write, item, reply in zip(page, items, (yield from self._store.write(items)), strict=True):
                if write.call:
                    self.workflow_field = {}
                    self._note_outcome(reply, is_new="number" not in item)
                    # The reply to a write leaves out what the worker has.
                    known = write.call.entry | item if "number" in item else item
                    write.call.adopt(known | reply["step"] if reply["outcome"] == "stored" else reply["step"])

    def _item(self, write: Write) -> Wire:
        call = write.call
        if not call:
            return write.fields
        item = call.key._asdict() | self.workflow_field | write.fields
        replay = call.replay | item.pop("replay", {})
        if self.is_older_server:
            return {name: value for name, value in item.items() if name != "order"}
        if not _implies_start(item, call):
            item["started_after"] = call.started_after
        if "cancel" in item or not write.has_replay:
            return item
        if call.after and call.after.entry:
            replay["after"] = call.after.entry["number"]
            if call.task is not call.after.task:
                replay["joined"] = True
        if topics := replay_of(call.entry).get("warned", []) + self._unsaved_topics:
            replay["warned"] = topics
            self._unsaved_topics = []
        return item | {"replay": replay} if replay else item


def _implies_start(item: Wire, call: Call) -> bool:
    """Returns whether it updates an entry, or is the result of a step that started after the outcome before its own.

    The stored start of an optional entry is from before a manual retry, so it does not count.
    """
    is_stored = "number" in item and not call.entry.get("optional")
    is_result = call.key.kind == "run" and "error" not in item
    return is_stored or (is_result and item.get("order") == call.started_after + 1)


def _read_item(call: Call) -> Wire:
    """An older server knows no `number`, but returns the stored wait for a repeat of its creation."""
    is_newer = call.entry.keys() & {"order", "tries"}
    return call.key._asdict() | ({"number": call.entry["number"]} if is_newer else {"duration": "0s"})


def _pages(writes: list[Write]) -> Iterator[list[Write]]:
    page: list[Write] = []
    size = 0
    for write in writes:
        length = len(encode(write.fields)) if len(writes) > 1 else 0
        if page and (len(page) == _ITEMS_PER_REQUEST or size + length > _REQUEST_BYTES_MAX):
            yield page
            page = []
            size = 0
        page.append(write)
        size += length
    if page:
        yield page
