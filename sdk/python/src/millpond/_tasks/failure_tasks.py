"""Warns of an `on_failure` that cannot run, which would otherwise show only after the first failure.

These are not errors, because a task whose jobs never fail, or that is always called in one way, works nevertheless.
"""

from collections.abc import Callable, Collection, Mapping

from .._records import Wire
from .._task_rules import TaskRules
from .._warnings import warn_once


def warn_of_failure_tasks(
    by_queue: Mapping[str, Mapping[str, Wire]], rules_of: Callable[[str, str], TaskRules | None]
) -> None:
    """Takes the options of the tasks that are not portable, and a function of a queue and a task's name."""
    queues = {name: queue for queue, tasks in by_queue.items() for name in tasks}
    for name, queue in queues.items():
        if not (wanted := by_queue[queue][name].get("on_failure_task")):
            continue
        if wanted not in queues:
            warn_once(
                f"on_failure of {name} is {wanted!r}, which this worker has not loaded; a task's default name is "
                "module.function"
            )
        elif problem := _mismatch(rules_of(queue, name), wanted, rules_of(queues[wanted], wanted)):
            warn_once(f"on_failure of {name} cannot take every call of it ({problem}); give both the same parameters")


def warn_of_portable_failure_tasks(portable: Mapping[str, Wire], others: Collection[str]) -> None:
    """Takes the options of the portable tasks, and the names of the other tasks."""
    for name, options in portable.items():
        if (wanted := options.get("on_failure")) in others and wanted not in portable:
            warn_once(f"on_failure of {name} is {wanted!r}, which is not portable, so it does not get the failed jobs")


def _mismatch(task: TaskRules | None, failure_name: str, failure: TaskRules | None) -> str | None:
    """Tries the task's longest and shortest calls, by position and by keyword."""
    if not (task and failure and task.has_exact_signature and failure.has_exact_signature):
        return None
    every = [each for each in task.types.parameters if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)]
    for parameters in (every, [each for each in every if each.default is each.empty]):
        for by_keyword in (False, True):
            named = [
                each.name
                for each in parameters
                if each.kind == each.KEYWORD_ONLY or (by_keyword and each.kind != each.POSITIONAL_ONLY)
            ]
            try:
                failure.check_call(failure_name, [None] * (len(parameters) - len(named)), dict.fromkeys(named))
            except TypeError as error:
                return str(error)
    return None
