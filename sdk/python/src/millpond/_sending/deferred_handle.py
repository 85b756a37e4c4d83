"""The handle of a job that can wait for a commit."""

from typing import Any, ClassVar, Self, TypeVar

from .._deferred import DeferredSend
from .._handle import JobHandle

R_co = TypeVar("R_co", covariant=True)


class DeferredHandle(JobHandle[R_co]):
    """Reading more than its `queue` sends the job at once.

    That includes `id`, which is another job's after a refusal. Any job can be refused, because its queue can have a policy.
    """

    # Serializers read the other attributes.
    __slots__ = ("_deferred",)
    _deferred: DeferredSend
    # Every request goes through the client.
    _reads: ClassVar[tuple[str, ...]] = ("_client", "id", "created", "reason")

    def __getattribute__(self, name: str) -> Any:
        if name in type(self)._reads and hasattr(self, "_deferred"):
            self._deferred.send_early()
        return super().__getattribute__(name)

    def __repr__(self) -> str:
        """An error report must not send the job."""
        return f"JobHandle(queue={self.queue!r}, id={vars(self)['id']!r})"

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


class FixedIdHandle(DeferredHandle[R_co]):
    """Its `id` never changes, so reading it sends nothing. A refusal fails a whole flow, and cancels a job sent in SQL."""

    __slots__ = ()
    _reads = ("_client", "created", "reason")
