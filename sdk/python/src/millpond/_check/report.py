"""Samples the waiting jobs, and groups what their replays find."""

import json
from collections.abc import Sequence

from .._errors import MillpondError, invalid_field
from .._http.read_only import without_writes
from .._operation import Operation
from .._options import given
from .._records import CheckKind, CheckProblem, CheckReport, Wire
from .._stores.steps import lacks_route
from .._tasks.registry import Registry
from .._wire.names import check_name
from .findings import Finding
from .replays import Outcome, Passed, replay_all

SAMPLE_DEFAULT = 200
SAMPLE_MAX = 1000

_CAUSES: dict[str, tuple[CheckKind, str]] = {
    "missing_step": ("departure", "stored {step}, which this code never asks for"),
    "other_children": ("departure", "stored {step} with other children than this code passes"),
    "refused_signal": ("departure", "received the signal {step}, which its type now refuses"),
    "unfit_outcome": ("departure", "stored an outcome of {step} that this code cannot restore"),
    "steps_of_task": ("departure", "stored steps as a task, which a workflow cannot continue"),
    "input": ("input", "would be refused by the workflow's signature"),
    "undeclared": ("undeclared", "would find no handler in this app; if another service has it, pass queues"),
    "lower_version": ("undeclared", "started with a higher version than this code declares"),
    "task": ("undeclared", "started as a workflow, which this code declares as a task"),
    "refusal": ("refused", "would fail"),
    "error": ("error", "would fail, because the code raises"),
    "timeout": ("unreadable", "could not be replayed in time"),
    "unreadable": ("unreadable", "could not be read or replayed"),
}
"""The kind of each cause, and what follows "31 jobs" in its message."""


def check_waiting_jobs(registry: Registry, size: int, queues: Sequence[str] | None) -> Operation[CheckReport]:
    if type(size) is not int or not 1 <= size <= SAMPLE_MAX:
        raise invalid_field("sample", size, f"an integer from 1 to {SAMPLE_MAX}")
    if queues is not None and not (isinstance(queues, list | tuple) and queues):
        raise invalid_field("queues", queues, "a list of one or more queue names")
    body = given(size=size, queues=queues and [check_name("queues", name) for name in queues])
    if registry.client.is_inline:
        raise MillpondError("invalid_state", "a check needs a running server, but the application has inline=True")
    with without_writes():
        registry.import_tasks()
        sample = yield from _sample(registry, body)
    outcomes = yield from replay_all(registry, sample["jobs"])
    waiting = sum(each["waiting_count"] for each in sample["workflows"])
    checked = sum(each is not Passed.ENDED for each in outcomes)
    return CheckReport(checked, waiting, _problems(sample["jobs"], outcomes), _describe(sample, waiting))


def _sample(registry: Registry, body: Wire) -> Operation[Wire]:
    try:
        sample: Wire = yield from registry.client.connection.request(
            "POST", "/jobs:sampleWaiting", body, idempotent=True
        )
    except MillpondError as error:
        if lacks_route(error):
            error.message = f"a check of waiting jobs needs a Millpond server of 0.6.0 or later ({error})"
        raise
    return sample


def _problems(sampled: list[Wire], outcomes: list[Outcome]) -> list[CheckProblem]:
    groups: dict[tuple[object, ...], tuple[Wire, Finding, list[str]]] = {}
    for job, finding in zip(sampled, outcomes, strict=True):
        if isinstance(finding, Finding):
            key = (job["queue"], job["workflow"]["name"], finding.cause, finding.step)
            groups.setdefault(key, (job, finding, []))[2].append(job["id"])
    return sorted((_problem(*group) for group in groups.values()), key=lambda problem: -problem.count)


def _problem(first: Wire, finding: Finding, ids: list[str]) -> CheckProblem:
    kind, predicate = _CAUSES[finding.cause]
    workflow = first["workflow"]["name"]
    summary = f"{counted(len(ids), 'job')} {predicate.format(step=json.dumps(finding.step, ensure_ascii=False))}"
    parts = [f"{summary} ({finding.detail})"] if kind == "error" else [summary, finding.detail]
    message = ": ".join(filter(None, [workflow, *parts]))
    return CheckProblem(workflow, first["queue"], kind, finding.step, len(ids), ids, message)


def _describe(sample: Wire, waiting: int) -> str:
    versions = sample["workflows"]
    covered = [each for each in versions if each["sampled_count"]]
    missing = f" These queues do not exist: {', '.join(sample['missing'])}." if sample["missing"] else ""
    return (
        f"Sampled {len(sample['jobs'])} of {counted(waiting, 'waiting job')}, in turns, from "
        f"{_count_names(covered)} of {counted(_count_names(versions), 'workflow')}, "
        f"{len(covered)} of {counted(len(versions), 'version')} and "
        f"{sample['sampled_position_count']} of {counted(sample['position_count'], 'position')} "
        f"(numbers of stored steps).{missing}"
    )


def _count_names(versions: list[Wire]) -> int:
    return len({(each["queue"], each["name"]) for each in versions})


def counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
