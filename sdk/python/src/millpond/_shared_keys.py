"""Warns when two tasks of a queue use one key, so that a job of one refuses the other's, or when a key has no effect."""

from contextlib import suppress

from ._clock import now
from ._errors import MillpondError
from ._http.connection import Connection
from ._operation import Operation
from ._records import Wire, task_name
from ._warnings import warn_once

_KEYS_MAX = 1000
# Refusals can be frequent, so each task reads the job behind only some of them.
_LOOKUP_INTERVAL = 1.0
_LOOKUP_TIMEOUT = 5.0


class SharedKeys:
    def __init__(self) -> None:
        self._senders: dict[tuple[str, str], str] = {}
        self._look_up_at: dict[str, float] = {}
        self._checked_queues: set[str] = set()

    def note_job(self, queue: str, task: str, key: object) -> None:
        """Compares the jobs of this process, which covers sends that get no response, as in a transaction."""
        if isinstance(key, str):
            if len(self._senders) >= _KEYS_MAX:
                self._senders.clear()
            _compare("dedup_key", queue, task, self._senders.setdefault((queue, key), task))

    def note_sent(self, server: Connection, queue: str, job: Wire) -> Operation[None]:
        """Reads a queue's policy once, because an operator or another program can have set it."""
        is_alone = job.get("singleton_key") and not job.get("throttle") and not job.get("debounce_delay")
        if not is_alone or queue in self._checked_queues or server.is_recorder:
            return
        self._checked_queues.add(queue)
        with suppress(MillpondError):
            stored = server.sql_queues.get(queue) or (yield from _look_up(server, f"/jobQueues/{queue}"))
            if stored["spec"]["policy"] == "standard":
                warn_once(
                    f"singleton_key prevents no duplicates in the queue {queue}, whose policy is standard; "
                    "use dedup_key, add throttle or debounce_delay, or declare another policy"
                )

    def note_refusal(self, server: Connection, option: str, queue: str, task: str, existing_id: str) -> Operation[None]:
        if now() < self._look_up_at.get(task, 0):
            return
        self._look_up_at[task] = now() + _LOOKUP_TIMEOUT
        # A sender's key need not allow reads.
        with suppress(MillpondError):
            existing = yield from _look_up(server, f"/jobQueues/{queue}/jobs/{existing_id}")
            _compare(option, queue, task, task_name(existing))
        self._look_up_at[task] = now() + _LOOKUP_INTERVAL


def _look_up(server: Connection, path: str) -> Operation[Wire]:
    return server.request("GET", path, deadline=now() + _LOOKUP_TIMEOUT, retry=False)


def _compare(option: str, queue: str, task: str, other: str | None) -> None:
    if other is not None and other != task:
        warn_once(
            f"the tasks {' and '.join(map(repr, sorted([task, other])))} share a {option}, which spans the queue {queue}: "
            "a job of one refuses the other's, whose handle then returns the wrong result; put the task's name in the key"
        )
