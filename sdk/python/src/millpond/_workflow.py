"""What a running workflow knows about its job."""

from typing import NoReturn

from ._context import JobContext, current_job
from ._options import Duration
from ._step_options import StepsWithOptions
from ._steps.rules import StepOptions

_UNSTATED = object()


def _removed(name: str, successor: str) -> object:
    """Returns a method that type checkers do not take for one."""

    def refuse(job: JobContext, *_: object, **__: object) -> NoReturn:
        job._run.use_steps().gate.fail(f"a workflow has no {name}(); use {successor}")

    return refuse


class WorkflowContext(JobContext):
    """The job of a workflow, which follows six rules.

    1. Name each step, sleep and call once, and wait for a signal one wait at a time.
    2. You get a step's result as it was stored, in the first run too. What cannot be restored fails the job.
    3. Every step retries by itself. You see only its final failure, once no other step is running or retrying.
    4. A caught error keeps its class and data. Using a part that was not stored fails the job.
    5. Every run repeats the stored steps and children before it does anything new. Guard a change with `version`.
    6. Code outside steps can stop or repeat at any step. Keep decisions, effects, connections and snoozes inside steps.
    """

    sleep: object = _removed("sleep", "sleep_for() or sleep_until()")  # type: ignore[assignment]
    asleep: object = _removed("asleep", "asleep_for() or asleep_until()")  # type: ignore[assignment]
    wait_for_signal: object = _removed("wait_for_signal", "receive_signal()")  # type: ignore[assignment]
    await_for_signal: object = _removed("await_for_signal", "areceive_signal()")  # type: ignore[assignment]

    def using(
        self,
        *,
        retries: int | None = None,
        retry_delay: Duration | None = None,
        result_type: object = _UNSTATED,
        circuit_breaker: bool = True,
        discard_failed_chunks: bool = False,
    ) -> StepsWithOptions:
        """Returns `step` and `astep` with options, as in a task. `retries` defaults to the job's `retry_limit`.

        With `result_type=None`, the step discards its result and returns None.
        """
        others = StepOptions(
            result_type=None if result_type is _UNSTATED else result_type,
            circuit_breaker=circuit_breaker,
            discard_failed_chunks=discard_failed_chunks,
            discards_result=result_type is None,
        )
        return self._using(retries, retry_delay, others)


def current_workflow() -> WorkflowContext:
    """Returns the job that the calling workflow runs."""
    if isinstance(job := current_job(), WorkflowContext):
        return job
    raise RuntimeError("current_workflow() works only in a workflow: use @app.workflow, or current_job()")
