"""An empty task on Millpond, with an attached server and the default options."""

import os

from millpond import Millpond

store = os.environ["STORE"]
app = Millpond(database=store) if "://" in store else Millpond(data_dir=store)


@app.task
def empty() -> None:
    pass


enqueue = empty.enqueue
close = app.close


def set_up() -> None:
    app.job_queue("default").ensure()


def fill(count: int) -> None:
    app.enqueue_all([empty.prepare()] * count)


def remaining() -> int:
    queue = app.job_queue("default").get()
    return queue.ready_count + queue.active_count
