"""Converts the result of a step to its stored form and back. The first run gets the same value as later ones."""

import inspect
import json
from typing import Any

from ..._errors import MillpondError
from ..._records import Wire, replay_of
from ..._wire.json import encode
from ..._wire.typed import Types
from ..gate import Gate
from ..results import RESULT_BYTES_MAX, is_small_scalar, refuse_coroutine, with_handles, without_handles
from .objects import dump_object, load_object, warn_of_enum


class InferredResults:
    def __init__(self, gate: Gate, name: str, types: Types) -> None:
        self._gate = gate
        self._name = name
        self._types = types

    def dump(self, result: object) -> tuple[Wire, str | None]:
        """Returns the fields to store, and what an older server would lose of them."""
        if not self._types.has_result_type and is_small_scalar(result):
            return {} if result is None else {"result": result}, None
        subject = f"step {self._name!r} ran, but"
        refuse_coroutine(self._gate, self._name, result)
        try:
            value = self._types.dump_result(result)
        except Exception as error:  # noqa: BLE001 - a model's own serializer can raise anything
            reason = f"{subject} {error}"
            is_unfinished = inspect.isgenerator(result) or inspect.isasyncgen(result) or inspect.isawaitable(result)
            if self._types.has_result_type or is_unfinished or not isinstance(error, MillpondError):
                self._gate.fail(reason)
        else:
            if not self._types.has_result_type:
                warn_of_enum(result)
            return self._fields(value), None
        handles: list[Wire] = []
        try:
            fields = self._fields(self._types.dump_result(without_handles(self._gate.attempt, result, [], handles)))
        except MillpondError as error:
            # The message leaves the value out, because it can contain credentials.
            lost = f"{subject} {error.field} must be {error.message.rpartition(', expected ')[2]}"
            replay = {"lost": lost} | dump_object(result)
            return {"replay": replay}, f"{reason}; ignoring that"
        return fields | {"replay": {"handles": handles}}, f"{subject} storing its job handle"

    def load(self, entry: Wire) -> Any:
        replay = replay_of(entry)
        if "lost" in replay:
            return load_object(self._gate, self._name, replay)
        if "handles" not in replay and not self._types.has_result_type:
            return entry.get("result")
        result = with_handles(self._gate.attempt, entry.get("result"), replay.get("handles", ()))
        return self._gate.checked(f"step {self._name!r}: its stored", lambda: self._types.load_result(result))

    def _fields(self, value: object) -> Wire:
        text = encode(value)
        # The server checks the size of an encoded result.
        if len(text) > RESULT_BYTES_MAX and not self._gate.attempt.client.coder.has_codec:
            self._gate.fail(f"step {self._name!r} ran, but its result has {len(text)} bytes, limit {RESULT_BYTES_MAX}")
        return {} if value is None else {"result": json.loads(text)}
