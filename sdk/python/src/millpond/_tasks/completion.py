"""Completes a job in its task's transaction.

The worker does not see that transaction end. It settles the job as usual, and the server refuses that after a commit.
"""

import asyncio
from concurrent.futures import Future
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .._codec import PLAIN
from .._errors import MillpondError, TerminalError
from .._operation import Operation
from .._records import Wire
from .._send import Sender
from .._sending.sql import require_transaction
from .rules import TaskRules

if TYPE_CHECKING:
    from .._context import JobContext

_RENEWALS_MAX = 3


class NotCommittedError(Exception):
    """A task has returned with its connection in a transaction. If that is a later one, the server refuses the failure."""


@dataclass(slots=True)
class Completion:
    result: object
    fields: Wire
    """Its `output` in the stored form."""
    is_simulated: bool
    """Whether the server cannot see the transaction, as in inline mode. A return then counts as the commit."""
    connection: object = None
    """Kept until the attempt ends, because freeing it would roll back and hide a forgotten commit."""
    driver: object = None

    def ignores(self, returned: object, rules: TaskRules) -> bool:
        """Returns whether a commit loses the task's return value. Compares plain JSON, because a codec can be random."""
        if returned is None or returned is self.result:
            return False
        try:
            return rules.output(returned, PLAIN) != rules.output(self.result, PLAIN)
        except TerminalError:
            return True

    def free(self) -> None:
        self.connection = None
        self.driver = None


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


def complete(context: "JobContext", connection: object, result: object) -> Operation[Completion]:
    context._refuse_in_batch_handler("complete()")
    if connection is None:
        raise MillpondError("invalid_field", "connection is None, expected an open transaction", field="connection")
    try:
        fields = {"output": None if result is None else context._rules.output(result, context._client.coder)}
    except TerminalError as error:
        raise MillpondError("invalid_field", str(error), field="output") from None
    sender = Sender(context._client, connection)
    context._emitter.note_completion()
    if sender.connection is None:
        return Completion(result, fields, True)
    driver = yield from require_transaction(connection)
    yield from _allow_sql_settlement(context)
    try:
        # First, because a heartbeat can cross the statement, and the server refuses logs after the commit.
        yield _Noted(context._report("committing", fields))
        yield from _call(context, sender, fields)
    except BaseException:
        context._report("committing", context._completion and context._completion.fields)
        raise
    return Completion(result, fields, False, connection, driver)


def _allow_sql_settlement(context: "JobContext") -> Operation[None]:
    """It is not remembered, because the queue may have been created again."""
    server = context._client.connection
    body = {"max_jobs": 0, "settled_by_sql": True}
    yield from context._persist(
        lambda: server.request("POST", f"/jobQueues/{context.queue}:fetch", body, idempotent=True)
    )


def _call(context: "JobContext", sender: Sender, fields: Wire) -> Operation[None]:
    server = sender.client.connection
    fence = {"lease_generation": context._job["lease_generation"]}
    touch = {"jobs": [{"id": context.id} | fence]}
    can_confirm = yield from sender.has_newer_schema([context.queue])
    for renewals in range(_RENEWALS_MAX + 1):
        # An earlier snapshot does not show that the queue allows it, but a touch after the server's consent proves that.
        options = fence | {"confirmed": renewals > 0} if can_confirm else fence
        if context._steps:
            context._steps.gate.check_verdict()
        if context._lacks_lease():
            break
        argument = fields | {"id": context.id, "options": options}
        if (yield from sender.call("complete_job", [context.queue], argument)) == "true":
            return
        # After an outage, a lease is overdue in SQL until the server has extended it.
        touched = yield from context._persist(
            lambda: server.request("POST", f"/jobQueues/{context.queue}:touch", touch)
        )
        if not touched["ids"]:
            break
    raise MillpondError("lease_lost", f"this attempt of job {context.id} has ended, so roll back", value=context.id)
