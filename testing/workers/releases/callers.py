"""The Python tasks of ../calls.mjs."""

import os
import sys
import threading
from dataclasses import asdict

from millpond import Millpond, current_job

app = Millpond(url=os.environ["SERVER_URL"], request_timeout=120)


@app.task(name="fibonacci.run", queue="fibonacci", heartbeat=2, rerun_lost=True)
def fibonacci(n: int) -> int:
    if n < 2:
        return n
    return sum(current_job().call_all("terms", [fibonacci.prepare(n - 1), fibonacci.prepare(n - 2)]))


@app.task(queue="release")
def release(seat: str) -> dict[str, object]:
    print(f"releasing {seat}", file=sys.stderr)
    failure = current_job().failure
    assert failure is not None
    return {"seat": seat, **asdict(failure)}


@app.task(name="book.run", queue="book", heartbeat=2, retry_limit=0, on_failure=release)
def book(seat: str) -> None:
    print(f"booking {seat}", file=sys.stderr, flush=True)
    threading.Event().wait()
