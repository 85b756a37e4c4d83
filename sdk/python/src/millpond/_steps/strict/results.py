"""Stores a step's result exactly, or records that the step has run and that its result is lost."""

import dataclasses
import inspect
import json
import math
from contextlib import suppress
from typing import Any

from ..._errors import CodecError, Departure, MillpondError
from ..._records import Wire, replay_of
from ..._wire.error_attributes import attributes_of
from ..._wire.json import copy_json, encode
from ..._wire.typed import Types
from ..gate import Gate
from ..results import RESULT_BYTES_MAX, is_small_scalar, refuse_coroutine
from .departure import depart, depart_without_class
from .values import MissingClass, Unstorable, ValueCodec, refuse_set

_DISCARDED = "a value that result_type=None discarded"
_REMEDY = (
    "return the plain values that you need, or a sorted list for a set. To continue this job without repeating the "
    "step, discard its result with job.using(result_type=None), and retry the job"
)


class StrictResults:
    def __init__(self, gate: Gate, name: str, types: Types, *, discards: bool) -> None:
        self._gate = gate
        self._name = name
        self._types = types
        self._discards = discards
        self._codec = ValueCodec(gate.attempt)
        self._detail = ""
        """Why the result does not fit its type. It can quote the result, so it is not stored with the step."""

    def dump(self, result: object) -> tuple[Wire, str | None]:
        if not self._types.has_result_type and is_small_scalar(result) and not self._discards:
            return {} if result is None else {"result": result}, None
        refuse_coroutine(self._gate, self._name, result)
        if inspect.isgenerator(result) or inspect.isasyncgen(result):
            self._gate.fail(
                f"step {self._name!r} returned a generator, which has not run; return a list of its items", self._name
            )
        if self._discards:
            return {} if result is None else {"replay": {"unstorable": _DISCARDED}}, None
        try:
            return self._fields(result), None
        except Unstorable as problem:
            return {"replay": {"unstorable": str(problem)}}, None

    def load(self, entry: Wire) -> Any:
        if self._discards:
            return None
        replay = replay_of(entry)
        if "unstorable" in replay:
            problem = f"its result has {replay['unstorable']}{self._detail}"
            self._gate.fail(f"step {self._name!r} ran, but cannot be restored: {problem}; {_REMEDY}", self._name)
        result = entry.get("result")
        subject = f"the stored result of step {self._name!r}"
        try:
            if not replay.get("is_tagged"):
                return self._types.load_result(result) if self._types.has_result_type else result
            value = self._codec.load(result)
            return self._types.load_result(self._types.dump_result(value)) if self._types.has_result_type else value
        except MissingClass as missing:
            depart_without_class(self._gate, self._name, subject, missing)
        except Exception as error:  # noqa: BLE001 - a model's own validator can raise anything
            problem = f"{subject} no longer fits its type; keep its members, and give new fields a default"
            depart(self._gate, Departure("unfit_outcome", self._name), problem, error)

    def _fields(self, result: object) -> Wire:
        try:
            if self._types.has_result_type:
                return self._sized(self._typed(result))
            if _is_json(result):
                return self._sized(result)
            tagged = self._codec.dump(result)
            self._codec.load(tagged)
            return self._sized(tagged) | {"replay": {"is_tagged": True}}
        except Unstorable:
            raise
        except RecursionError:
            raise Unstorable("a cycle") from None
        except Exception as error:  # noqa: BLE001 - an object's own attributes can raise anything
            raise Unstorable(f"a value whose conversion raised {type(error).__name__}") from None

    def _typed(self, result: object) -> object:
        try:
            dumped = self._types.dump_result(result)
        except MillpondError as error:
            self._detail = f" ({error})"
            raise Unstorable("a value that does not fit its result_type") from None
        _refuse_sets(self._types.load_result(dumped))
        return dumped

    def _sized(self, value: object) -> Wire:
        try:
            text = encode(copy_json("result", value))
        except MillpondError:
            raise Unstorable("too many levels, too large a number, or a lone surrogate") from None
        size = len(text)
        coder = self._gate.attempt.client.coder
        if coder.has_codec and size > RESULT_BYTES_MAX // 4:
            # The write reports an error of the codec.
            with suppress(CodecError):
                size = len(encode(coder.encode("result", value)))
        if size > RESULT_BYTES_MAX:
            raise Unstorable(f"{size} bytes, limit {RESULT_BYTES_MAX}")
        return {} if value is None else {"result": json.loads(text)}


def _is_json(value: Any) -> bool:
    """Returns whether JSON keeps the type of every part."""
    kind = type(value)
    if kind is dict:
        return all(type(key) is str and _is_json(item) for key, item in value.items())
    if kind is list:
        return all(map(_is_json, value))
    return value is None or kind in (str, int, bool) or (kind is float and math.isfinite(value))


def _refuse_sets(value: object) -> None:
    refuse_set(type(value))
    if isinstance(value, dict):
        parts = list(value.values())
    elif isinstance(value, list | tuple):
        parts = list(value)
    else:
        is_record = dataclasses.is_dataclass(value) or hasattr(type(value), "model_fields")
        parts = list(attributes_of(value).values()) if is_record else []
    for part in parts:
        _refuse_sets(part)
