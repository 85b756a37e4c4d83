"""An empty and a failing task on Millpond, with an attached server and the default options."""

import os

from millpond import Millpond

store = os.environ["STORE"]
app = Millpond(database=store) if "://" in store else Millpond(data_dir=store)
model = os.urandom(1_000_000) * int(os.environ.get("MODEL_MEGABYTES", "0"))


@app.task
def empty() -> None:
    pass


@app.task(retry_limit=0)
def failing() -> None:
    content = b"x" * 1_000_000
    raise ValueError(len(content))


enqueue = empty.enqueue
close = app.close


def set_up() -> None:
    app.job_queue("default").ensure()


def fill(count: int) -> None:
    app.enqueue_all([empty.prepare()] * count)


def remaining() -> int:
    queue = app.job_queue("default").get()
    return queue.ready_count + queue.active_count
