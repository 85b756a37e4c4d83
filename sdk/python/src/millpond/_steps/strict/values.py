"""Writes a value so that it is restored exactly, in any process that has its classes."""

import dataclasses
from copy import deepcopy
from datetime import timezone
from enum import Enum
from typing import Any
from zoneinfo import ZoneInfo

from ..._attempt.state import AttemptState
from ..._batch import JobBatch
from ..._handle import JobHandle
from ..._records import Wire
from ..._wire.snapshot import Codec, Unsupported, class_at, class_name
from ..results import with_handles, without_handles

# Under freezegun, the current time has one of its subclasses.
_TIMES = {
    **{f"datetime:{name}": name for name in ("datetime", "date", "time")},
    **{f"freezegun.api:Fake{name.title()}": name for name in ("datetime", "date")},
}


class Unstorable(Exception):
    """Its message describes the value by its type alone."""


class MissingClass(Exception):
    """Its message is the name of a stored class that this process has not loaded."""


def shown_name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")


def refuse_set(kind: type) -> None:
    if issubclass(kind, set | frozenset):
        raise Unstorable("a set, whose order differs between processes")


class ValueCodec(Codec):
    def __init__(self, attempt: AttemptState) -> None:
        self._attempt = attempt

    def dump(self, value: Any) -> object:
        kind = type(value)
        refuse_set(kind)
        if tag := _TIMES.get(class_name(kind)):
            return [tag, value.isoformat()] if tag == "date" else self._dump_time(tag, value)
        if issubclass(kind, JobHandle | JobBatch):
            found: list[Wire] = []
            return ["handle", without_handles(self._attempt, value, [], found), found]
        if issubclass(kind, Enum):
            _require_name(kind)
        return super().dump(value)

    def dump_object(self, value: Any) -> object:
        kind = type(value)
        try:
            dumped = self._dump_model(value) if hasattr(kind, "model_construct") else super().dump_object(value)
        except Unsupported:
            raise Unstorable(f"an instance of {shown_name(kind)}") from None
        _require_name(kind)
        return dumped

    def load(self, dumped: Any) -> Any:
        match dumped:
            case ["datetime" | "time" as tag, text, zone, fold]:
                return super().load([tag, text]).replace(tzinfo=self._load_zone(zone), fold=fold)
            case ["handle", fields, found]:
                return with_handles(self._attempt, deepcopy(fields), found)
            case ["enum" | "model" | "dataclass" | "namedtuple" | "text", name, *_] if not class_at(name):
                raise MissingClass(name)
        return super().load(dumped)

    def load_object(self, tag: str, name: str, state: list[Any]) -> Any:
        kind: Any = class_at(name)
        if tag == "namedtuple" and kind._fields == tuple(state[0]):
            # The `__new__` of a subclass could convert the values a second time.
            return tuple.__new__(kind, state[0].values())
        if tag == "dataclass" and dataclasses.is_dataclass(kind):
            state = [state[0] | _added_defaults(kind, state[0])]
        return super().load_object(tag, name, state)

    def _dump_model(self, model: Any) -> object:
        kind = type(model)
        if any(name.startswith("_") for name in vars(model)):
            # Such as the session of an ORM.
            raise Unsupported
        fields = self.dump({name: getattr(model, name) for name in kind.model_fields})
        others = map(self.dump, (model.model_extra, model.__pydantic_private__))
        return ["model", class_name(kind), fields, ["set", *sorted(model.model_fields_set)], *others]

    def _dump_time(self, tag: str, value: Any) -> object:
        zone = value.tzinfo
        if isinstance(zone, ZoneInfo) and zone.key:
            stored: object = zone.key
        elif zone is None:
            stored = None
        elif (offset := zone.utcoffset(None)) is not None:
            name = zone.tzname(None)
            has_name = type(zone) is timezone and name != timezone(offset).tzname(None)
            stored = self.dump((offset, name) if has_name else (offset,))
        else:
            raise Unstorable(f"a time whose zone is a {shown_name(type(zone))}, not a ZoneInfo or a fixed offset")
        return [tag, value.replace(tzinfo=None).isoformat(), stored, value.fold]

    def _load_zone(self, stored: object) -> ZoneInfo | timezone | None:
        if stored is None:
            return None
        return ZoneInfo(stored) if isinstance(stored, str) else timezone(*self.load(stored))


def _require_name(kind: type) -> None:
    if class_at(class_name(kind)) is not kind:
        raise Unstorable(f"an instance of {shown_name(kind)}, a class that its module does not have under that name")


def _added_defaults(kind: Any, stored: dict[str, Any]) -> dict[str, Any]:
    """Returns the defaults of the fields that a deploy has added to a dataclass."""
    added = [field for field in dataclasses.fields(kind) if field.name not in stored]
    defaults = {field.name: field.default for field in added if field.default is not dataclasses.MISSING}
    return defaults | {field.name: field.default_factory() for field in added if callable(field.default_factory)}
