"""The hold that goes with a snooze. If it cannot apply, the job is still snoozed."""

from .._context import describe
from .._errors import MillpondError
from .._options import duration, parse_duration
from .._records import Wire
from .._warnings import logger
from .execution import Settlement

_HOLD_MAX = 14 * 86400


def hold_request(job: Wire, snooze: Settlement) -> tuple[str, Wire] | None:
    """Returns the path and body, if there is anything to hold."""
    if snooze.hold is None:
        return None
    body: Wire = {"delay": duration(min(parse_duration(snooze.fields["delay"]), _HOLD_MAX))}
    if snooze.hold == "limit":
        body["limit"] = True
    elif snooze.hold == "group":
        if not job.get("group"):
            logger.warning("cannot hold the group of %s: it has none", describe(job))
            return None
        body["group_id"] = job["group"]["id"]
    return f"/jobQueues/{job['queue']}:hold", body


def warn_of_refused_hold(job: Wire, snooze: Settlement, error: MillpondError) -> None:
    reason = str(error)
    if error.code == "unknown_field":
        reason = "that needs a newer Millpond server; upgrade it"
    elif (error.code, error.field) == ("invalid_field", "limit"):
        reason = f"the queue {job['queue']} has no limit"
    logger.warning("cannot hold the %s of %s: %s", snooze.hold, describe(job), reason)
