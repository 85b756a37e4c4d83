"""Lets a repeated import replace what it registered before it failed, so that it raises its real error or succeeds.

Python forgets a module whose import has failed and runs it again. The names that it has registered stay taken.
"""

import importlib
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Literal, NamedTuple


class Registration(NamedTuple):
    registry: int
    kind: Literal["task", "queue", "handler"]
    name: str


class _Import(NamedTuple):
    replaceable: set[Registration]
    added: set[Registration]


_leftovers: dict[str, set[Registration]] = {}
"""By import, what its failed tries have registered. Like `sys.modules`, it belongs to the process."""
_current: ContextVar[_Import | None] = ContextVar("millpond_import", default=None)


def import_task_module(module: str) -> None:
    with tracked_import(module):
        importlib.import_module(module)


@contextmanager
def tracked_import(name: str) -> Iterator[None]:
    """If the block raises, the next one with this name may replace each of its registrations once."""
    leftovers = _leftovers.get(name, set())
    current = _Import(replaceable=leftovers.copy(), added=set())
    token = _current.set(current)
    try:
        yield
    except BaseException:
        # Another thread can have failed the same import meanwhile.
        _leftovers.setdefault(name, set()).update(leftovers, current.added)
        raise
    else:
        _leftovers.pop(name, None)
    finally:
        _current.reset(token)


def is_leftover(registration: Registration) -> bool:
    current = _current.get()
    return current is not None and registration in current.replaceable


def note_added(registration: Registration) -> None:
    if current := _current.get():
        current.replaceable.discard(registration)
        current.added.add(registration)


def note_duplicate(registration: Registration) -> None:
    """Keeps the name taken, because its owner can be a nested import that has succeeded and will not run again."""
    if current := _current.get():
        current.added.discard(registration)
