import subprocess
import sys
from pathlib import Path

# Strict mypy reports an ignore that is not needed, so each one asserts an error.
PROGRAM = """
import asyncio
from collections.abc import Iterator, Sequence
from typing import Any, assert_type
from millpond import CallError, FailureEvent, Job, JobContext, JobFailure, JobHandle, Millpond, current_job
from millpond import Schedule, current_workflow

app = Millpond()

@app.task
def add(a: int, b: int) -> int:
    return a + b

@app.periodic("0 * * * *")
@app.task(queue="q", retry_limit=1, retry_on=(OSError, KeyError), typed=True)
async def greet(name: str = "") -> str:
    return name

@app.queue_task("count", fair=True, concurrency=2)
async def count(words: list[str]) -> int:
    return len(words)

@app.queue_task
def tick() -> str:
    return ""

remote = app.queue_task("remote", input=list[str], result=int, retry_limit=0)

model = app.limit("model", max=10, per=60)

@app.queue_task(limit=model, cost=lambda text: len(text) / 4, default_cost=2, circuit_breaker={"max_open": 60})
def ask(text: str) -> int:
    return assert_type(ask.using(cost=model.get().used).enqueue(text).result(), int)

app.task(queue="model", limit=model, cost=len, circuit_breaker=True)
ask.using(cost=len)  # type: ignore[arg-type]

add.enqueue(1, 2).retry(from_step="sum", input=add.prepare(1, 3), discard=["mail"])
add.enqueue(1, 2).retry(input={"a": 1})  # type: ignore[arg-type]
assert_type(app.check_waiting_jobs(sample=10).problems[0].jobs, list[str])

shared: dict[str, Any] = {}
urgent = app.task(queue="urgent")

@app.task(**shared)
def negate(a: int) -> int:
    return assert_type(negate.enqueue(a).result(), int)

@app.task(on_failure=add, retry_limit=0)
async def divide(a: int, b: int) -> float:
    return a / b

@app.workflow(version=2, on_failure=add, retry_limit=5)
async def checkout(a: int, b: int) -> str:
    job = current_workflow()
    job.sleep("nap", 1)  # type: ignore[operator]
    assert_type(checkout.enqueue(a, job.version), JobHandle[str])
    return await job.using(retries=0).astep("greet", greet, "ada")

@app.task(on_failure=add)  # type: ignore[arg-type]
def other_arguments(a: str) -> None: ...

@app.queue_task(on_failure=count, concurrency=1)
def join(parts: list[str]) -> str:
    return ""

@app.queue_task("other", on_failure=remote)  # type: ignore[arg-type]
def other_input(number: int) -> None: ...

@app.queue_task(on_failure=tick)
def fib(n: int) -> int:
    return n if n < 2 else sum(current_job().call_all("parts", [fib.prepare(n - 1), fib.prepare(n - 2)]))

@app.task(queue="nightly", schedule=Schedule(expression="0 3 * * *", args=[1], overlap="skip"), concurrency_max=1)
def nightly(days: int) -> int:
    return assert_type(nightly.enqueue(days=days).result(), int)

app.task(schedule=[30, {"expression": "0 3 * * *", "key": "nightly"}])
app.task(schedule=Schedule(expression=30, overlap="never"))  # type: ignore[typeddict-item]

@app.task(portable=True, on_failure=tick, concurrency=2)
async def shout(text: str) -> str:
    return assert_type(await (await shout.aenqueue(text)).aresult(), str)

@app.workflow(portable=True, on_failure=shout)
def relay(words: str) -> int:
    return len(words)

@app.task(portable=True, batch_size=10)
def embed(jobs: Sequence[JobContext]) -> list[int]:
    return [len(job.data) for job in jobs]

@app.task(portable=True, batch_size=10)  # type: ignore[arg-type]
def embed_texts(texts: list[str]) -> None: ...

assert_type(relay.enqueue("a").result(), int)
relay.enqueue(1)  # type: ignore[arg-type]
assert_type(embed.enqueue("text"), JobHandle[Any])
assert_type(app.stub("a", queue="q", input=str, result=int).enqueue("a").result(), int)
assert_type(app.stub("a", result=int).enqueue(1, b=2).result(), int)
assert_type(app.stub("a", portable=True, input=None, result=int, fair=True).enqueue().result(), int)
assert_type(app.stub("a", portable=True).enqueue({}).result(), Any)
app.stub("a", portable=True, input=str).enqueue(1)  # type: ignore[arg-type]
app.stub("a", input=None).enqueue(1)  # type: ignore[call-arg]

for followed in add.enqueue(1, 2).events():
    if followed.type == "result":
        assert_type(followed.output, int | None)
    elif followed.type == "position":
        followed.data  # type: ignore[attr-defined]

def around(job: JobContext) -> Iterator[None]:
    yield

@app.on("failed")
async def report(event: FailureEvent) -> None: ...

async def main() -> None:
    app.use(attempt=around)
    app.use(send=around)  # type: ignore[arg-type]
    assert_type(current_job().parent_outputs(add), dict[str, int])
    assert_type(add(1, 2), int)
    assert_type(await greet(), str)
    assert_type(add.using(delay=1).enqueue(1, b=2).result(), int)
    assert_type(await (await greet.aenqueue("a")).aresult(), str)
    assert_type(app.enqueue_all([add.prepare(1, 2)]), list[JobHandle[int]])
    assert_type(app.flow().add("a", greet.prepare()).get(), Job)
    assert_type(await app.job_queue("q").afetch(2, min_priority=1), list[Job])
    batch = app.send_batch([add.prepare(1, 2), greet.prepare()], final=greet.prepare())
    assert_type(batch.result(), str)
    assert_type([job async for job in batch.amembers(states=["failed"])], list[Job])
    assert_type(current_job().step("a", add, 1, b=2), int)
    assert_type(await current_job().astep("a", greet, name="b"), str)
    assert_type(await current_job().await_for_signal("a", type=list[int]), list[int])
    assert_type(await current_job().astep("a", lambda: asyncio.to_thread(add, 1, 2)), int)
    assert_type(count.using(delay=1).enqueue(["a"]).result(), int)
    assert_type(tick.enqueue().result(), str)
    assert_type(remote.enqueue(["a"]).result(), int)
    assert_type(app.queue_task("now", result=float).enqueue().result(), float)
    assert_type(current_job().parent_outputs(remote), dict[str, int])
    assert_type(current_job().complete(connection=object(), output=add(1, 2)), int)
    app.queue_task("log", input=str).enqueue(1)  # type: ignore[arg-type]
    remote.enqueue("a")  # type: ignore[arg-type]
    job = current_job()
    assert_type(job.using(retries=1).step("a", add, 1, 2), int)
    assert_type(job.receive_signal("a", type=int), int)
    assert_type(await job.race([job.astep("a", greet), job.astep("b", greet)]), str)
    assert_type((await job.race({1: job.astep("a", greet)})).key, int)
    await job.race({"paid": job.areceive_signal("paid", type=int), "late": job.asleep_for("late", 1)})
    assert_type(job.call("a", divide.prepare(1, b=2), timeout=1), float)
    assert_type(await job.acall("a", join.prepare(["a"])), str)
    assert_type(job.call_all("a", map(fib.prepare, range(3)), detached=True), list[int])
    assert_type(job.call_all("a", [fib.prepare(1)], return_exceptions=True), list[int | CallError])
    assert_type(await job.acall_all("a", (remote.prepare([]), greet.prepare())), tuple[int, str])
    assert_type(job.failure, JobFailure | None)
    job.call("a", add)  # type: ignore[arg-type]
    job.sleep_until("a", 1)  # type: ignore[arg-type]
    current_job().step("a", add, "1", 2)  # type: ignore[arg-type]
    add.enqueue("1", 2)  # type: ignore[arg-type]
    add.using(dely=1)  # type: ignore[call-arg]
    app.job_queue("q").send(1, priority="high")  # type: ignore[arg-type]
"""


def test_arguments_options_and_results_are_typed():
    Path("program.py").write_text(PROGRAM)
    command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir", f"{sys.prefix}/mypy-cache", "program.py"]
    checked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout
