"""Describes a job that has ended without completing."""

from ._errors import JobCancelledError, JobFailedError, MillpondError
from ._records import JobFailure, Wire

_ENDINGS = {"failed": "failed", "cancelled": "was cancelled", "expired": "expired", "deleted": "was deleted"}


def _unwrapped(output: object) -> object:
    """The server puts its own errors, such as that of a lost lease, under `value`."""
    return output["value"] if isinstance(output, dict) and output.keys() == {"value"} else output


def summary(output: object) -> str:
    output = _unwrapped(output)
    if isinstance(output, dict) and "message" in output:
        return ": ".join(str(output[name]) for name in ("name", "message") if output.get(name))
    return str(output)


def ending_text(job: Wire) -> str:
    """Returns the rest of a sentence that starts with the job."""
    output = job.get("output")
    if job["state"] == "failed":
        return f"failed: {summary(output)}"
    if job["state"] != "cancelled" or not isinstance(output, dict) or "reason" not in output:
        return _ENDINGS[job["state"]]
    if output["reason"] == "superseded":
        return f"was cancelled (superseded by job {output.get('existing_id')})"
    return f"was cancelled ({output['reason']})"


def ending_error(job: Wire) -> MillpondError:
    message = f"job {job['id']} {ending_text(job)}"
    if job["state"] == "cancelled":
        return JobCancelledError("job_cancelled", message, value=job["id"])
    if job["state"] != "failed":
        return MillpondError("job_not_found", message, value=job["id"])
    error = JobFailedError("job_failed", message, value=job["id"])
    error.output = job.get("output")
    if isinstance(error.output, dict) and isinstance(error.output.get("stack"), str):
        error.add_note(f"\nIn the worker:\n{error.output['stack']}")
    return error


def read_failure(job: Wire) -> JobFailure | None:
    """Returns None unless `on_failure` has sent the job."""
    source = job.get("source") or {}
    if "reason" not in source:
        return None
    output = _unwrapped(source.get("output"))
    error = dict(output) if isinstance(output, dict) else {} if output is None else {"message": str(output)}
    if not (isinstance(error.get("message"), str) and error["message"]):
        error["message"] = f"job {source['id']} {_ENDINGS[source['reason']]}"
    return JobFailure(source["queue"], source["id"], source["reason"], error)
