"""The Python worker of ../programs.mjs, whose workflow follows the program that is its input."""

import os
from collections import Counter
from typing import Any

from millpond import (
    Millpond,
    TerminalError,
    WorkflowContext,
    current_step,
    current_workflow,
)

app = Millpond(url=os.environ["SERVER_URL"], request_timeout=120)
tries: Counter[str] = Counter()


@app.task(queue="py-child")
def child(fails: bool) -> None:
    if fails:
        raise TerminalError("child")


def run(name: str, failures: int) -> dict[str, str]:
    key = current_step().idempotency_key
    tries[key] += 1
    if tries[key] <= failures:
        raise RuntimeError(name)
    return {"name": name}


def perform(job: WorkflowContext, statement: dict[str, Any]) -> None:
    name = statement["name"]
    match statement["type"]:
        case "step":
            job.using(retries=statement.get("retries")).step(name, run, name, statement["failures"])
        case "sleep":
            job.sleep_for(name, 0.001)
        case "wait":
            job.receive_signal(name, timeout=0.001)
        case "call":
            job.call_all(name, [child.prepare(fails) for fails in statement["children"]])
        case _:
            try:
                for each in statement["body"]:
                    perform(job, each)
            except Exception:
                for each in statement["caught"]:
                    perform(job, each)
                if statement["rethrows"]:
                    raise


@app.workflow(name="program", queue="py-program", retry_limit=1, retry_delay=0, retry_backoff=False)
def program(statements: list[dict[str, Any]]) -> None:
    for statement in statements:
        perform(current_workflow(), statement)
