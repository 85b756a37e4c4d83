"""Stores a step's final failure, and creates it again with its class and data. Every run gets that copy.

Viewers can read a stored error, so credentials are left out, as is whatever cannot be restored exactly.
"""

from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from pathlib import PurePath
from typing import Any, NoReturn

from ..._errors import Departure
from ..._records import Wire, replay_of
from ..._wire.json import copy_json, encode, valid_text
from ..._wire.snapshot import class_at, class_name
from ..._wire.stored_error import message_of
from ..error_data import REDACTOR, StoredHeaders, data_of, fields_of, has_credential, is_address, is_headers, is_secret
from ..error_state import STAND_IN, create_error, note_origin, state_of
from ..gate import Gate
from .departure import depart, depart_without_class
from .unstored import Unstored, parts_of
from .values import MissingClass, Unstorable, ValueCodec, shown_name

# In bytes, of which each value uses a few. With the rest of a request, it is below the default limit of nginx.
_BUDGET = 500_000
_VALUE_COST = 8
_DEPTH_MAX = 12

_is_dumping = ContextVar("millpond_is_dumping", default=False)
"""Whether a step's error is being stored, which can have a restored one as its cause."""


class _TooLarge(Exception):
    pass


class _Secret(str):
    """The name of a credential, in place of its value."""


def dump_error(gate: Gate, name: str, error: BaseException) -> Wire:
    """Returns the fields of `replay`."""
    token = _is_dumping.set(True)
    try:
        return {"error": _ErrorCodec(gate, name).dump_error(error)}
    except Unstorable as problem:
        return {"unstorable": str(problem)}
    except Exception:  # noqa: BLE001 - an exception's own attributes can raise anything
        return {"unstorable": shown_name(type(error))}
    finally:
        _is_dumping.reset(token)


def load_error(gate: Gate, entry: Wire) -> BaseException:
    name = entry["name"]
    replay = replay_of(entry)
    if "unstorable" in replay:
        is_hidden = gate.attempt.is_check and gate.attempt.client.coder.has_codec
        quoted = "" if is_hidden else f". Its message was: {entry['error'].get('message')}"
        gate.fail(
            f"step {name!r} raised {replay['unstorable']}, which cannot be restored; catch it inside the step, or list "
            f"it or a base class in the workflow's `errors`{quoted}",
            name,
        )
    codec = _ErrorCodec(gate, name)
    try:
        error = codec.load_error(replay["error"])
    except MissingClass as missing:
        depart_without_class(gate, name, f"the stored error of step {name!r}", missing)
    except Unstorable:
        problem = f"the stored error of step {name!r} no longer fits its class; restore the class"
        depart(gate, Departure("unfit_outcome", name), problem)
    note_origin(error, entry, "")
    codec.note_delivery()
    return error


class _ErrorCodec(ValueCodec):
    def __init__(self, gate: Gate, name: str) -> None:
        super().__init__(gate.attempt)
        self._gate = gate
        self._name = name
        self._listed = gate.attempt.rules.errors
        self._budget = _BUDGET
        self._path: list[int] = []
        self._is_delivered = False

    def note_delivery(self) -> None:
        self._is_delivered = True

    def dump_error(self, error: Any, *, is_cause: bool = False) -> list[Any]:
        """A cause may arrive as any base class, because it often belongs to a library that only the step imports."""
        fields, args, members = state_of(error)
        self._path.append(id(error))
        try:
            state = [
                message_of(error),
                [self._dump_part("an argument", each) for each in _without_secrets(args)],
                {name: self._dump_part(name, _hidden(name, value)) for name, value in fields.items()},
                [self.dump_error(member, is_cause=is_cause) for member in members],
                self._dump_link(error.__cause__),
                self._dump_notes(error),
                self._dump_context(error),
                error.__suppress_context__,
            ]
        finally:
            self._path.pop()
        names = list(self._class_names(type(error), is_cause=is_cause))
        for start in range(len(names)):
            dumped = ["error", names[start:] if is_cause else [names[start]], *state]
            with suppress(Unstorable):
                self.load_error(dumped)
                return dumped
        raise Unstorable(shown_name(type(error)))

    def load_error(self, dumped: list[Any]) -> BaseException:
        _, names, message, args, fields, members, cause, notes, context, suppresses_context = dumped
        if not (kind := next(filter(None, map(self._find, names)), None)):
            raise MissingClass(names[0])
        arguments = [self._load_part(each) for each in args]
        if members:
            arguments.append(list(map(self.load_error, members)))
        attributes = {name: self._load_part(value) for name, value in fields.items()}
        lost = Unstored(self._refuse, "an input of the validation error", {})
        try:
            error: BaseException = create_error(kind, message, tuple(arguments), attributes, lost)
        except Exception:  # noqa: BLE001 - an extension's class can raise anything
            raise Unstorable(shown_name(kind)) from None
        if cause:
            BaseException.__setattr__(error, "__cause__", self.load_error(cause))
        if context:
            BaseException.__setattr__(error, "__context__", self.load_error(context))
        BaseException.__setattr__(error, "__suppress_context__", suppresses_context)
        if notes:
            vars(error)["__notes__"] = list(notes)
        return error

    def dump(self, value: Any) -> object:
        kind = type(value)
        self._budget -= _VALUE_COST + (2 * len(value) if kind is bytes else len(encode(value)) if kind is str else 0)
        if self._budget < 0:
            raise _TooLarge
        if kind is _Secret:
            return ["unstored", f"the credential {value}"]
        if kind in (str, bytes) and has_credential(value if kind is str else value.decode("latin-1")):
            return ["unstored", "a text with a credential"]
        if id(value) in self._path or len(self._path) > _DEPTH_MAX:
            return ["unstored", "a cycle, or a value that is nested too deeply"]
        self._path.append(id(value))
        try:
            return super().dump(_without_secrets(value))
        except Unstorable as problem:
            return ["unstored", str(problem)]
        finally:
            self._path.pop()

    def dump_object(self, value: Any) -> object:
        kind = type(value)
        if issubclass(kind, BaseException):
            return self.dump_error(value)
        if kind is Unstored:
            description, fields = parts_of(value)
            return ["unstored", description, self.dump(fields)]
        if is_address(value):
            is_path = isinstance(value, PurePath) and not has_credential(str(value))
            return super().dump_object(value) if is_path else self.dump(_without_query(value))
        if is_headers(value):
            return ["headers", self.dump(dict(value.items()))]
        data = data_of(value, _without_query)
        if data.keys() == fields_of(value).keys():
            with suppress(Unstorable):
                return super().dump_object(value)
        if "ok" in data or not (hasattr(kind, "__bool__") or hasattr(kind, "__len__")):
            # A response of Requests is false unless it is `ok`.
            data["_truth"] = bool(data.get("ok", True)) or not hasattr(kind, "__bool__")
        return ["unstored", f"an instance of {shown_name(kind)}", self.dump(data)]

    def load(self, dumped: Any) -> Any:
        match dumped:
            case ["unstored", description, *fields]:
                return Unstored(self._refuse, description, self.load(fields[0]) if fields else {})
            case ["headers", items]:
                return StoredHeaders(self.load(items))
            case ["error", *_]:
                return self.load_error(dumped)
        return super().load(dumped)

    def _dump_link(self, error: BaseException | None) -> list[Any] | None:
        if error is None or id(error) in self._path or len(self._path) >= _DEPTH_MAX:
            return None
        return self.dump_error(error, is_cause=True)

    def _dump_context(self, error: BaseException) -> list[Any] | None:
        """Leaves out one that is too large or unreadable. An error that was only being handled must not fail the job."""
        budget = self._budget
        if error.__cause__ is None and budget > 0:
            with suppress(Exception):
                dumped = self._dump_link(error.__context__)
                if (size := len(encode(dumped))) <= budget:
                    self._budget = budget - size
                    return dumped
        self._budget = budget
        return None

    def _dump_notes(self, error: BaseException) -> list[str]:
        """Redacts them as it does a message. With a placeholder, logging the error would fail the job."""
        notes = vars(error).get("__notes__")
        dumped = []
        for note in notes if isinstance(notes, list | tuple) else ():
            if isinstance(note, str) and self._budget > 0:
                fits = len(note) <= self._budget and len(encode(valid_text(note))) <= self._budget
                dumped.append(REDACTOR.redact(note) if fits else "<not stored: too large a note>")
                self._budget -= _VALUE_COST + len(encode(dumped[-1]))
        return dumped

    def _dump_part(self, name: str, value: object) -> object:
        """Keeps an argument or attribute whole, or not at all."""
        budget = self._budget
        try:
            dumped = copy_json(name, self.dump(value))
            self.load(dumped)
        except _TooLarge:
            self._budget = budget
            return ["unstored", f"{name}, which is too large"]
        except Exception:  # noqa: BLE001 - an object's own attributes can raise anything
            return ["unstored", f"{name}, which cannot be restored"]
        return dumped

    def _load_part(self, dumped: object) -> object:
        try:
            return self.load(dumped)
        except Exception:  # noqa: BLE001 - a deploy can have changed its class in any way
            return Unstored(self._refuse, "a value whose class has changed or is not loaded", {})

    def _class_names(self, kind: type, *, is_cause: bool) -> Iterator[str]:
        """Yields the classes as which an error may arrive, nearest first."""
        classes = [each for each in kind.__mro__ if STAND_IN not in vars(each)]
        for each in classes:
            if (is_cause or each is classes[0] or each in self._listed) and self._find(class_name(each)) is each:
                yield class_name(each)

    def _find(self, name: str) -> type | None:
        """A class in `errors` is also found after it has moved to another module."""
        found = next((kind for kind in self._listed if class_name(kind) == name), None) or class_at(name)
        if found:
            return found if issubclass(found, BaseException) else None
        moved = [kind for kind in self._listed if kind.__qualname__ == name.partition(":")[2]]
        return moved[0] if len(moved) == 1 else None

    def _refuse(self, part: str) -> NoReturn:
        message = f"the error of step {self._name!r} is stored without {part}; read that inside the step"
        if self._is_delivered and self._gate.is_open and not _is_dumping.get():
            self._gate.fail(message, self._name)
        # The SDK and error reporters also read the error, before and after the workflow has it.
        raise AttributeError(message)


def _hidden(name: Any, value: object) -> object:
    return _Secret(name) if is_secret(name, value) else value


def _without_secrets(value: Any) -> Any:
    kind = type(value)
    if kind is dict:
        return {name: _hidden(name, item) for name, item in value.items()}
    return kind([value[0], _hidden(*value)]) if kind in (list, tuple) and len(value) == 2 else value


def _without_query(url: object) -> object:
    """A query can have a credential under any name."""
    return _Secret("that the query of a URL may have") if "?" in str(url) else str(url)
