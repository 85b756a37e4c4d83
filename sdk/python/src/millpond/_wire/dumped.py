"""Compares a typed value with the JSON that Pydantic has written for it, and adjusts that JSON."""

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from enum import Enum
from typing import Any

from .._warnings import warn_once


def without_defaults(value: Any, dumped: object) -> object:
    """Leaves out unset fields, so that a partial update stays partial. A factory could later return another value."""
    fields = getattr(type(value), "model_fields", {})
    constant = (name for name, field in fields.items() if field.default_factory in (None, list, dict, set))
    return _map_parts(
        without_defaults, value, dumped, {name for name in constant if name not in value.model_fields_set}
    )


def without_unset_nulls(value: Any, dumped: object) -> object:
    """Another language does not know the other defaults, and its optional fields refuse null."""
    if dataclasses.is_dataclass(type(value)):
        unset = {each.name for each in dataclasses.fields(value) if each.default is None}
    else:
        unset = {name for name in getattr(type(value), "model_fields", ()) if name not in value.model_fields_set}
    return _map_parts(without_unset_nulls, value, dumped, {name for name in unset if getattr(value, name) is None})


def with_utc_times(value: Any, dumped: object) -> object:
    """Writes times as JavaScript does, because its validators refuse an offset by default."""
    if not isinstance(value, datetime) or not isinstance(dumped, str):
        return _map_parts(with_utc_times, value, dumped, set())
    if value.utcoffset() is None:
        warn_once(
            "a portable task has sent a datetime without a time zone, which another language may refuse or misread"
        )
    # A model's own format stays.
    elif dumped == value.isoformat():
        with suppress(OverflowError):
            return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
    return dumped


def with_sorted_sets(value: Any, dumped: object) -> object:
    """A set's order differs between processes, and a replayed call must write equal arguments in the same way."""
    dumped = _map_parts(with_sorted_sets, value, dumped, set())
    if not isinstance(value, set | frozenset) or not isinstance(dumped, list):
        return dumped
    try:
        return sorted(dumped)
    except TypeError:
        return sorted(dumped, key=repr)


def _map_parts(convert: Callable[[Any, object], object], value: Any, dumped: object, omitted: set[str]) -> object:
    if getattr(type(value), "__pydantic_root_model__", False):
        return convert(value.root, dumped)
    if isinstance(dumped, dict) and (fields := _field_names(value)) is not None:
        aliases = {field.serialization_alias: name for name, field in getattr(value, "__pydantic_fields__", {}).items()}
        names = [key if key in fields else aliases.get(key, "") for key in dumped]
        if not aliases and len(fields) == len(dumped):
            # A dataclass gets its aliases from the model around it.
            names = [name or field for name, field in zip(names, fields, strict=True)]
        parts = zip(names, dumped.items(), strict=True)
        return {key: convert(getattr(value, name, None), item) for name, (key, item) in parts if name not in omitted}
    if isinstance(dumped, dict) and isinstance(value, dict) and len(dumped) == len(value):
        return dict(zip(dumped, map(convert, value.values(), dumped.values()), strict=True))
    if isinstance(dumped, list) and isinstance(value, list | tuple | set | frozenset) and len(dumped) == len(value):
        return list(map(convert, value, dumped))
    return dumped


def _field_names(value: Any) -> list[str] | None:
    if dataclasses.is_dataclass(type(value)):
        return [each.name for each in dataclasses.fields(value) if each.init]
    return [*type(value).model_fields, *(value.model_extra or ())] if hasattr(type(value), "model_fields") else None


def differences(path: str, sent: object, arriving: object) -> Iterator[tuple[str, object]]:
    """Yields the parts that would change. A tuple may arrive as a list, and a subclass as its base."""
    if (names := _field_names(arriving)) is not None and isinstance(sent, type(arriving)):
        if type(sent) is not type(arriving) and (lost := set(_field_names(sent) or ()) - set(names)):
            warn_once(
                f"a {type(sent).__name__} arrives as its annotated class {type(arriving).__name__}, without "
                f"{', '.join(sorted(lost))}; annotate it with a union of the subclasses"
            )
        for name in names:
            yield from differences(f"{path}.{name}", getattr(sent, name, None), getattr(arriving, name))
    elif isinstance(sent, dict) and isinstance(arriving, dict) and sent.keys() == arriving.keys():
        for key in sent:
            yield from differences(f"{path}.{key}", sent[key], arriving[key])
    elif isinstance(sent, list | tuple) and isinstance(arriving, list | tuple) and len(sent) == len(arriving):
        for index, item in enumerate(sent):
            yield from differences(f"{path}.{index}", item, arriving[index])
    elif not _is_same(sent, arriving):
        yield path, sent


def _is_same(sent: object, arriving: object) -> bool:
    """A time zone may arrive as its offset, and an enum as its value, which `use_enum_values` asks for."""
    if isinstance(sent, Enum):
        return arriving in (sent, sent.value)
    if isinstance(sent, datetime) and isinstance(arriving, datetime):
        return sent.isoformat() == arriving.isoformat()
    return sent == arriving or (type(sent) is type(arriving) and type(sent).__eq__ is object.__eq__)
