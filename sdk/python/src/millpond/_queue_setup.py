"""Creates and changes job queues as an operator does: for `ensure()`, and on a server without declarations."""

from ._errors import MillpondError, invalid_field
from ._http.connection import Connection
from ._operation import Operation
from ._options import parse_duration
from ._records import Wire

QUEUE_DEFAULTS = {
    "retry_limit": 3,
    "retry_delay": "1s",
    "retry_backoff": True,
    "retry_delay_max": "3600s",
    "heartbeat": "30s",
}


def create_queue(server: Connection, name: str, options: Wire, deadline: float | None = None) -> Operation[Wire | None]:
    """Returns None if the queue exists."""
    cap = max(str(QUEUE_DEFAULTS["retry_delay_max"]), options.get("retry_delay") or "0s", key=parse_duration)
    body = QUEUE_DEFAULTS | {"retry_delay_max": cap} | options
    try:
        queue: Wire = yield from server.request(
            "POST", "/jobQueues", body, query={"queue_id": name}, idempotent=True, deadline=deadline
        )
    except MillpondError as error:
        if error.code == "queue_already_exists":
            return None
        error.message = f"cannot create the job queue {name}: {error}"
        raise
    return queue


def change_queue(server: Connection, name: str, options: Wire) -> Operation[Wire]:
    changes = dict(options)
    for option, noun in (("policy", "policy"), ("fair", "fairness")):
        if (wanted := changes.pop(option, None)) is not None:
            actual = (yield from server.request("GET", f"/jobQueues/{name}"))["spec"].get(option, False)
            if actual != wanted:
                raise invalid_field(option, wanted, f"{actual!r}: the {noun} of the queue {name} cannot change")
    return dict((yield from server.request("PATCH", f"/jobQueues/{name}", changes, idempotent=True)))
