"""Completes a job in its task's transaction.

The worker does not see that transaction end. It settles the job as usual, and the server refuses that after a commit.
"""

import asyncio
from concurrent.futures import Future
from dataclasses import dataclass

from ._attempt.completion import Completion
from ._attempt.state import AttemptState
from ._errors import MillpondError, TerminalError
from ._operation import Operation
from ._records import Wire
from ._send import Sender
from ._sending.sql import require_transaction
from ._steps.task_run import TaskRun

_RENEWALS_MAX = 3


@dataclass(slots=True)
class _Noted:
    """Waits for the worker's response to a report, if it gives one."""

    response: object

    def run(self) -> None:
        if isinstance(self.response, Future):
            self.response.result()

    async def arun(self) -> None:
        if isinstance(self.response, Future):
            await asyncio.shield(asyncio.wrap_future(self.response))


def complete(task_run: TaskRun, connection: object, result: object) -> Operation[Completion]:
    attempt = task_run.attempt
    task_run.refuse_in_batch_handler("complete()")
    if connection is None:
        raise MillpondError("invalid_field", "connection is None, expected an open transaction", field="connection")
    if task_run.steps:
        task_run.steps.check_completion()
    try:
        fields = {"output": None if result is None else attempt.rules.output(result, attempt.client.coder)}
    except TerminalError as error:
        raise MillpondError("invalid_field", str(error), field="output") from None
    sender = Sender(attempt.client, connection)
    task_run.emitter.note_completion()
    if sender.connection is None:
        return Completion(result, fields, True)
    driver = yield from require_transaction(connection)
    yield from _allow_sql_settlement(attempt)
    try:
        # The worker must know before the statement runs: its heartbeat would take the commit for a lost lease, and the
        # server refuses logs after the commit.
        yield _Noted(attempt.report("committing", fields))
        yield from _call(task_run, sender, fields)
    except BaseException:
        attempt.report("committing", task_run.completion and task_run.completion.fields)
        raise
    return Completion(result, fields, False, connection, driver)


def _allow_sql_settlement(attempt: AttemptState) -> Operation[None]:
    """Asks the server each time, because the queue may have been deleted and created again."""
    server = attempt.client.connection
    body = {"max_jobs": 0, "settled_by_sql": True}
    yield from attempt.persist(
        lambda: server.request("POST", f"/jobQueues/{attempt.queue}:fetch", body, idempotent=True)
    )


def _call(task_run: TaskRun, sender: Sender, fields: Wire) -> Operation[None]:
    attempt = task_run.attempt
    server = sender.client.connection
    fence = {"lease_generation": attempt.job["lease_generation"]}
    touch = {"jobs": [{"id": attempt.id} | fence]}
    can_confirm = yield from sender.has_newer_schema([attempt.queue])
    for renewals in range(_RENEWALS_MAX + 1):
        # The transaction's snapshot can predate `_allow_sql_settlement`. A successful touch after that request proves
        # that the queue allows completion in SQL.
        options = fence | {"confirmed": renewals > 0} if can_confirm else fence
        if task_run.steps:
            task_run.steps.gate.check_verdict()
        if attempt.lacks_lease():
            break
        argument = fields | {"id": attempt.id, "options": options}
        if (yield from sender.call("complete_job", [attempt.queue], argument)) == "true":
            return
        # After an outage, a lease is overdue in SQL until the server has extended it.
        touched = yield from attempt.persist(lambda: server.request("POST", f"/jobQueues/{attempt.queue}:touch", touch))
        if not touched["ids"]:
            break
    raise MillpondError("lease_lost", f"this attempt of job {attempt.id} has ended, so roll back", value=attempt.id)
