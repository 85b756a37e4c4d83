"""Ends a run that does not match the job's journal, which the code of another release may."""

from typing import NoReturn

from ..._errors import Departure, DepartureError
from ..call import StepKey
from ..gate import Gate


def depart(gate: Gate, departure: Departure, message: str, cause: BaseException | None = None) -> NoReturn:
    error = DepartureError(message)
    error._departure = departure
    error.__cause__ = cause
    gate.halt(error)


def depart_without_class(gate: Gate, step: str, subject: str, name: object) -> NoReturn:
    depart(
        gate,
        Departure("unfit_outcome", step),
        f"{subject} needs the class {name}, which this worker has not loaded; import it in the workflow's module, and "
        "keep its old name if it has moved",
    )


def label(key: StepKey) -> str:
    return f"{'step' if key.kind == 'run' else key.kind} {key.name!r}"
