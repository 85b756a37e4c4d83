"""Steps that repeat a name. A loop that retries needs one idempotency key, and a loop over items needs one for each."""

import dataclasses
import functools
import hashlib
import itertools
from collections.abc import Callable, Iterator, Sequence
from datetime import date
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from threading import get_ident
from typing import Any, NamedTuple, NoReturn
from uuid import UUID

from ..._errors import TerminalError
from ..._records import replay_of
from ..._step_call import KeySource, StepContext
from ..call import Call, StepKey
from ..gate import Gate
from ..journal import Journal
from ..writer import Writer

# A digest reads only the start of large arguments.
_PARTS_MAX = 100
_TEXT_LENGTH_MAX = 1000
_DEPTH_MAX = 4
_SORTED_KEYS_MAX = 1000


class _WatchedStep(StepContext):
    """Reports that its key is read."""

    on_read: Callable[[], None] | None = None

    def __getattribute__(self, name: str) -> Any:
        if name == "idempotency_key" and self.on_read:
            self.on_read()
        return super().__getattribute__(name)


class _KeyedFailure(NamedTuple):
    call: Call
    position: int
    branch: object
    """The asyncio task or the thread that has received it."""


class Repeats:
    def __init__(self, gate: Gate, journal: Journal, writer: Writer, scope: str) -> None:
        self._gate = gate
        self._scope = scope
        self._journal = journal
        self._writer = writer
        self._failed: dict[str, tuple[Call, int]] = {}
        """By name, the failed call that no call has followed, with the run's position at its failure."""
        self._keyed: dict[tuple[str, str | None], _KeyedFailure] = {}
        """The same by name and arguments, for the failures that have read their key. Other items must not hide them."""
        self._raised: dict[str, BaseException] = {}
        self._kept: dict[Call, int] = {}
        """The occurrence whose key a call has taken over."""
        self._doubtful: set[Call] = set()
        """The repeats that could be either a retry or another item. They warn if their key is read."""
        self._read: set[StepKey] = set()
        """The calls whose key this or an earlier try has read, so that a service may have acted on it."""
        self._changed: set[str] = set()
        self._has_new_input = any(each["input_changed"] for each in gate.attempt.job.get("repairs", ()))
        """Whether a repair has changed the scope, and with it every digest of arguments."""
        self._last_wait_position = 0

    def key_of(self, call: Call, function: "functools.partial[object]", *, has_retries: bool) -> "_Key":
        name = call.key.name
        if replay_of(call.entry).get("read_key"):
            self._read.add(call.key)
        if digest := _digest(self._scope, function):
            call.remember("arguments", digest)
            if call.state != "absent" and replay_of(call.entry).get("arguments", digest) != digest:
                self._changed.add(name)
        if name in self._changed and not self._has_new_input and self._journal.is_repeated(call.key):
            self._writer.warn_of_guess(
                f"step {name!r} is repeated with other arguments than in an earlier run, so an item may get the result "
                "of another; give each item its own name, or read the list in a step",
                f"arguments {name}",
            )
        if (failure := self._failed.pop(name, None)) and not has_retries:
            failed, position = failure
            has_waited = self._last_wait_position > position
            is_same = digest == failed.replay.get("arguments")
            if has_waited and is_same:
                self._kept[call] = self._kept.get(failed, failed.key.occurrence)
                if failed.key in self._read:
                    self._read.add(call.key)
            if not digest or has_waited != is_same:
                self._doubtful.add(call)
        keyed = self._keyed.pop((name, digest), None)
        repeated = None
        if keyed and not has_retries and not call.entry and self._last_wait_position <= keyed.position:
            repeated = keyed.call
        source = self._journal.key_source(call.key, self._kept.get(call, call.key.occurrence))
        return _Key(self, call, source, repeated, self._raised.get(name))

    def note_start(self, kind: str, task: object) -> None:
        """Programs for 0.5 rely on a new key for a step whose branch has made a `job.call` since its failure."""
        if kind == "call":
            branch = task or get_ident()
            self._keyed = {key: failure for key, failure in self._keyed.items() if failure.branch != branch}

    def has_read_key(self, call: Call) -> bool:
        return call.key in self._read

    def note_error(self, call: Call, error: BaseException) -> None:
        self._failed[call.key.name] = call, self._journal.position
        self._raised[call.key.name] = error
        if call.key in self._read and not call.entry.get("final"):
            failure = _KeyedFailure(call, self._journal.position, call.task or get_ident())
            self._keyed[call.key.name, call.replay.get("arguments")] = failure

    def note_receipt(self, wait: Call) -> None:
        self._last_wait_position = max(self._last_wait_position, wait.position)

    def free(self) -> None:
        self._failed.clear()
        self._raised.clear()
        self._keyed.clear()

    def step_context(self, key: "_Key") -> StepContext:
        _, name, occurrence = key.call.key
        step = _WatchedStep(self._gate.attempt.id, name, occurrence, key.source.idempotency_key(self._scope))
        vars(step)["on_read"] = functools.partial(self._note_read, key.call)
        return step

    def refuse_new_key(self, failed: Call) -> NoReturn:
        """Fails the attempt. Its retry runs the failed call again, which suits a loop of tries and one of items."""
        problem = _repeat_problem(failed.key.name, failed.error)
        remedy = "give each item its own name, or retry inside the step or with job.using(retries=…)"
        if failed.state == "absent":
            self._gate.refuse(f"{problem}; {remedy}", failed.error)
        # Running the failed call again could add its effect to that of a fallback.
        error = TerminalError(f"{problem}; a retry cannot run it again, since other steps have started; {remedy}")
        error.__cause__ = failed.error
        self._gate.halt(error)

    def check_server(self, name: str, cause: BaseException) -> None:
        """Refuses a repeat on an older server. That stores no failure, so a result could belong to either call."""
        if self._writer.is_older_server:
            remedy = "give each item its own name, or retry inside the step"
            self._gate.refuse(f"{_repeat_problem(name, cause)}; {remedy}", cause)

    def _note_read(self, call: Call) -> None:
        self._read.add(call.key)
        if call in self._doubtful:
            name = call.key.name
            self._writer.warn_of_guess(
                f"step {name!r} is repeated after it failed, with {'the same' if call in self._kept else 'a new'} "
                "idempotency key; use job.using(retries=…) for a retry, or give each item its own name",
                f"key {name}",
            )


@dataclasses.dataclass(slots=True)
class _Key:
    repeats: Repeats
    call: Call
    source: KeySource
    repeated: Call | None
    """The failed call that it repeats at once, with the same arguments, after that has read its key."""
    earlier_error: BaseException | None
    """What a step of its name has raised last."""

    def step_context(self) -> StepContext:
        return self.repeats.step_context(self)

    def check_before_save(self) -> None:
        # A new key could repeat the failed call's effect, and the old one could skip a new item.
        if self.repeated:
            self.repeats.refuse_new_key(self.repeated)

    def check_after_save(self) -> None:
        if self.earlier_error is not None:
            self.repeats.check_server(self.call.key.name, self.earlier_error)


def _repeat_problem(name: str, cause: BaseException | None) -> str:
    reason = f"{type(cause).__name__}: {cause}".removesuffix(": ")
    return f"step {name!r} was called again after it raised ({reason})"


def _digest(scope: str, function: "functools.partial[object]") -> str | None:
    """Returns a digest of the arguments, which is too short to reveal a secret among them."""
    if not function.args and not function.keywords:
        return None
    values: Sequence[object] = [*function.args, function.keywords] if function.keywords else function.args
    if all(type(value) is int or (type(value) is str and len(value) < _TEXT_LENGTH_MAX) for value in values):
        # The common case, in the format of `_parts` at a fraction of its cost.
        text = "\0".join([hex(value) if type(value) is int else repr(value) for value in values])
    else:
        text = "\0".join(filter(None, itertools.islice(_parts(values, -1), _PARTS_MAX)))
    return hashlib.sha256(f"{scope}{text}".encode(errors="replace")).hexdigest()[:6] if text else None


def _parts(value: Any, depth: int) -> Iterator[str | None]:
    """Yields the text of each piece of data, and None for other objects, which differ between runs as connections do."""
    # `isinstance` would evaluate a lazy object.
    kind = type(value)
    if issubclass(kind, str | bytes):
        yield repr(value[:_TEXT_LENGTH_MAX])
    elif issubclass(kind, Enum):
        yield value.name
    elif issubclass(kind, int):
        yield hex(value)
    elif value is None or issubclass(kind, float | UUID | date | Decimal | PurePath):
        yield str(value)
    elif depth >= _DEPTH_MAX or (issubclass(kind, dict) and len(value) > _SORTED_KEYS_MAX):
        yield None
    elif issubclass(kind, dict):
        # The order of a dict can come from a set, and so differ between processes. Another thread can change it.
        for _, item in sorted(dict.items(value), key=lambda pair: str(pair[0])):
            yield from _parts(item, depth + 1)
    elif issubclass(kind, list | tuple):
        for item in value:
            yield from _parts(item, depth + 1)
    elif hasattr(kind, "_meta") and hasattr(kind, "pk"):
        yield from _parts(value.pk, depth + 1)
    elif dataclasses.is_dataclass(kind) or hasattr(kind, "model_fields"):
        fields = getattr(value, "__dict__", None) or [
            getattr(value, name, None) for name in getattr(kind, "__slots__", ())
        ]
        parts = list(itertools.islice(_parts(fields, depth), _PARTS_MAX))
        yield from [None] if None in parts else parts
    else:
        yield None
