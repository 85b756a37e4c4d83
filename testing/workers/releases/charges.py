"""One release of a Python application, which is a sender when run as a script. README.md describes the protocol."""

import json
import os
import sys
from dataclasses import dataclass

from millpond import Millpond, Task

release = json.loads(os.environ["RELEASE"])
app = Millpond(url=os.environ["SERVER_URL"], request_timeout=120)


@dataclass
class Payment:
    currency: str
    amount: int

    def __post_init__(self) -> None:
        if self.currency not in release["currencies"]:
            raise ValueError("currency is unknown")


def charge(payment: Payment) -> str:
    if payment.amount == 0:
        raise RuntimeError("declined")
    return str(release["name"])


def declare(queue: str) -> Task[[Payment], str, str]:
    task: Task[[Payment], str, str]
    if os.environ["KIND"] == "queue_task":
        task = app.queue_task(queue, **release["jobOptions"], **release["queueOptions"])(charge)
    else:
        task = app.task(name=f"{queue}.run", queue=queue, typed=True, **release["jobOptions"])(charge)
        if release["queueOptions"]:
            app.declare_queue(queue, **release["queueOptions"])
    if "schedule" in release:
        app.periodic(release["schedule"], args=[Payment("eur", 1)])(task)
    return task


tasks = {queue: declare(queue) for queue in release["queues"]}

if __name__ == "__main__":
    for line in sys.stdin:
        queue, data = json.loads(line)
        job = tasks[queue].enqueue(Payment(**data)) if queue in tasks else app.job_queue(queue).send(data)
        print(job.id, flush=True)
