"""The handle of a job that can wait for a commit."""

from typing import Any, Self, TypeVar

from .._handle import JobHandle
from .deferred import DeferredSend

R_co = TypeVar("R_co", covariant=True)

# Every request goes through the client.
_READS = ("_client", "created", "reason")


class DeferredHandle(JobHandle[R_co]):
    """Reading more than its `queue` and `id` sends the job at once."""

    # Serializers read the other attributes.
    __slots__ = ("_deferred",)
    _deferred: DeferredSend

    def __getattribute__(self, name: str) -> Any:
        if name in _READS and hasattr(self, "_deferred"):
            self._deferred.send_early()
        return super().__getattribute__(name)

    def __repr__(self) -> str:
        """An error report must not send the job."""
        return f"JobHandle(queue={self.queue!r}, id={self.id!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobHandle) and (self.queue, self.id) == (other.queue, other.id)

    def __hash__(self) -> int:
        return super().__hash__()

    def _after(self, deferred: DeferredSend) -> Self:
        self._deferred = deferred
        return self

    def _adopt(self, outcome: JobHandle[Any]) -> None:
        for name in ("id", "created", "reason"):
            object.__setattr__(self, name, getattr(outcome, name))
