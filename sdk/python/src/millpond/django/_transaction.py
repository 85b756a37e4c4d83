"""Keeps sends among the `on_commit` callbacks of an atomic block, which a rollback discards, also to a savepoint."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from .._deferred import DeferredSend


@dataclass(frozen=True)
class _Callback:
    deferred: DeferredSend
    has_store: bool

    def __call__(self) -> None:
        self.deferred.send()


@dataclass(frozen=True)
class AtomicBlock:
    connection: Any
    on_early_send: Callable[[str], None]
    has_store: bool = field(kw_only=True)
    """Whether the server uses this database, so that the jobs are written just before the commit, and not posted after it."""

    @property
    def can_commit(self) -> bool:
        """Django's TestCase never does."""
        return not any(block._from_testcase for block in self.connection.atomic_blocks)

    def add(self, send: DeferredSend) -> None:
        self.connection.on_commit(_Callback(send, self.has_store))
        # Django has no hook before a commit. Jobs that were written at once could not be taken back for an early send.
        if self.has_store and not isinstance(self.connection.commit, _WritingCommit):
            self.connection.commit = _WritingCommit(self.connection, self.connection.commit)

    def unsent(self) -> list[DeferredSend]:
        return [callback.deferred for callback in _callbacks(self.connection) if not callback.deferred.is_sent]

    def warn(self, subject: str) -> None:
        self.on_early_send(subject)


@dataclass(frozen=True)
class _WritingCommit:
    connection: Any
    commit: Callable[[], None]

    def __call__(self) -> None:
        # Inside a block, Django refuses the commit.
        callbacks = [] if self.connection.in_atomic_block else _callbacks(self.connection)
        try:
            for callback in callbacks:
                if callback.has_store:
                    callback.deferred.send(self.connection)
        except BaseException:
            # `atomic()` rolls back only after a database error.
            self.connection.rollback()
            raise
        self.commit()


def _callbacks(connection: Any) -> list[_Callback]:
    return [callback for _, callback, _ in connection.run_on_commit if isinstance(callback, _Callback)]
