"""The messages that a process reads in a thread, because they must not wait for a task that blocks the event loop."""

import itertools
import logging
import threading
from concurrent.futures import Future
from contextlib import suppress

from .._integrations import sentry
from .._records import Wire
from .channel import Channel
from .settings import default_handler

_RECORD_FIELDS = ("name", "levelno", "pathname", "lineno", "funcName", "created", "msecs", "process", "exc_text")


class SideChannel:
    def __init__(self, main: Channel, side: Channel) -> None:
        self._main = main
        self._side = side
        self._tickets = itertools.count()
        self._notes: dict[int, Future[None]] = {}
        self._thread = threading.Thread(target=self._read, name="millpond-supervisor", daemon=True)
        self._thread.start()

    def request(self, *message: object) -> Future[None]:
        """Sends a task's message with a ticket. The result is set once the task's reports are stored."""
        ticket = next(self._tickets)
        noted: Future[None] = Future()
        # The task's cancellation must not cancel it.
        noted.set_running_or_notify_cancel()
        self._notes[ticket] = noted
        self._main.send(*message, ticket)
        return noted

    def finish(self) -> None:
        """Returns once the supervisor has no more records for this process."""
        self._main.send("finished")
        self._thread.join()

    def _read(self) -> None:
        with suppress(OSError):
            while True:
                match self._side.receive():
                    case ["noted", ticket]:
                        self._notes.pop(ticket).set_result(None)
                    case ["record", fields]:
                        _handle_record(fields)
                        self._main.send("handled")


def dump_record(record: logging.LogRecord) -> Wire:
    # Sets `exc_text`.
    default_handler.format(record)
    fields = {name: getattr(record, name) for name in _RECORD_FIELDS}
    if not record.name.startswith("millpond"):
        return fields | {"msg": record.getMessage(), "args": []}
    # Sentry groups records by their template.
    args = [each if isinstance(each, int | float) else str(each) for each in record.args or ()]
    return fields | {"msg": record.msg, "args": args}


def _handle_record(fields: Wire) -> None:
    fields["args"] = tuple(fields["args"])
    logger = logging.getLogger(fields["name"])
    level = fields["levelno"]
    if logger.name.startswith("millpond"):
        # A task's `dictConfig` disables it.
        logger.disabled = False
    if not logger.isEnabledFor(level):
        return
    arguments = (logger.name, level, fields["pathname"], fields["lineno"], fields["msg"], fields["args"], None)
    try:
        record = logger.makeRecord(*arguments)
        vars(record).update(fields)
        logger.handle(record)
    except Exception:  # noqa: BLE001 - the application's filters and handlers can raise anything
        default_handler.handle(logging.LogRecord(*arguments))
    if level >= logging.ERROR:
        sentry.flush()
