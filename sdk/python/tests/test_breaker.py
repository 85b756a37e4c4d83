"""While a circuit breaker is open, no job and no step uses a retry, and nothing reports a final failure."""

import asyncio
import itertools
import json
import socket
from pathlib import Path

import httpx2
import pytest
import urllib3
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from simulation import HOUR, Simulation
from support import WAIT, request, unknown_field

from millpond import Millpond, MillpondError, current_job
from millpond._operation import run


class Refunding(Simulation):
    """Refunds the failed tries that `refunds` lists by step and number."""

    def write(self, items):
        return list(map(self.write_one, items))

    def write_one(self, item):
        if "error" not in item:
            return self.journal.write(item)
        refunds = self.refunds[int(item["name"])]
        if item["tries"] in refunds and item.get("exhausted"):
            item = {name: value for name, value in item.items() if name not in ("final", "order")} | {"retry": True}
        reply = self.journal.write(item)
        reply["step"]["tries_refunded"] = sum(number <= item["tries"] for number in refunds)
        return reply


@settings(max_examples=30, deadline=None, database=None, suppress_health_check=list(HealthCheck))
@given(st.lists(st.tuples(st.sets(st.integers(1, 4)), st.sampled_from([0, 0.05, 0.3])), min_size=1, max_size=3))
def test_parallel_steps_keep_their_retries_and_their_order(branches):
    tries = [0] * len(branches)
    orders = []

    async def call(index):
        tries[index] += 1
        await asyncio.sleep(branches[index][1])
        raise ConnectionError

    async def branch(index):
        try:
            await current_job().using(retries=1, retry_delay=0.1).astep(str(index), call, index)
        except ConnectionError:
            orders[-1].append(index)

    async def task():
        orders.append([])
        await asyncio.gather(*map(branch, range(len(branches))))
        await current_job().asleep_for("replay", 1)

    simulation = Refunding(task)
    simulation.refunds = [refunds for refunds, _ in branches]
    simulation.result()
    assert tries == [sorted({*range(1, 7)} - refunds)[1] for refunds in simulation.refunds]
    assert all(later[: len(earlier)] == earlier for earlier, later in itertools.pairwise(orders))
    assert simulation.job["retry_count"] == 0


def test_a_step_survives_its_last_try(local, millpond_server, drain):
    def call():
        if is_down:
            raise ConnectionError("refused")

    @local.queue_task
    def ask():
        current_job().using(retries=1, retry_delay=HOUR).step("call", call)

    is_down = True
    last = ask.enqueue()
    drain()
    local.job_queue("ask").ensure(circuit_breaker={"failures": 2, "max_open": HOUR})
    ask.enqueue()
    drain()
    run(local._client.connection.request("POST", f"{last._path}:wake", {"name": "call"}))
    drain()
    [step] = last.steps()
    assert (step.state, step.tries, step.tries_refunded, step.final) == ("pending", 2, 1, False)
    [breaker] = local.job_queue("ask").get().breakers
    assert (breaker.state, breaker.group_id) == ("open", None)
    assert "refused" in breaker.error
    is_down = False
    millpond_server.run_deferred()
    assert local.job_queue("ask").get().breakers == ()
    assert [(job.state, job.retry_count) for job in drain()] == [("completed", 0)] * 2


@pytest.mark.parametrize("step_delay", [0, None])
def test_step_retries_without_a_delay_are_refunded_too(local, drain, step_delay):
    outcomes = iter(["down", "down", "1"])

    @local.queue_task(circuit_breaker={"failures": 2}, retry_delay=0, retry_backoff=False)
    def ask(delay):
        current_job().using(retries=1, retry_delay=delay).step("call", lambda: int(next(outcomes)))

    ask.enqueue(HOUR)
    second = ask.enqueue(step_delay)
    drain()
    assert [step.tries_refunded for step in second.steps()] == [1]


def test_the_stored_error_of_a_refunded_attempt_does_not_fail_the_next_one(local, millpond_server, drain):
    def call(name):
        if is_down:
            raise ConnectionError("refused")
        return name

    @local.queue_task(circuit_breaker={"failures": 2}, retry_limit=1, retry_delay=HOUR)
    async def ask():
        job = current_job()
        results = await asyncio.gather(*(job.astep(name, call, name) for name in "abc"), return_exceptions=True)
        await job.astep("log", lambda: None)
        for result in results:
            if isinstance(result, Exception):
                raise result
        return results

    queue = local.job_queue("ask")
    last = ask.enqueue()
    queue.fail(queue.fetch(), delay=0)
    ask.using(retry_limit=0, priority=1).enqueue()
    is_down = True
    drain()
    assert (last.get().state, len(queue.get().breakers)) == ("retry", 1)
    is_down = False
    millpond_server.run_deferred()
    drain()
    assert (last.get().state, last.get().output) == ("completed", ["a", "b", "c"])


def test_the_connection_errors_of_each_client_open_it_whatever_the_url(local, drain):
    clients = {
        "urllib": request,
        # Requests passes on the message of urllib3.
        "urllib3": lambda url: urllib3.request("GET", url, retries=0),
        "httpx": lambda url: httpx2.get(url, trust_env=False, verify=False),
    }
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for name, get in clients.items():
            task = local.queue_task(name, circuit_breaker={"failures": 3}, retry_delay=HOUR)(get)
            for path in ("users/ada", "search?q=blue", "files/" + "long-name/" * 20):
                task.enqueue(f"http://127.0.0.1:{closed.getsockname()[1]}/{path}")
        drain()
    assert {queue.name for queue in local.job_queues() if queue.breakers} == {*clients}


TASKS = """
from millpond import Millpond, RetryAfterError

app = Millpond()
app.on("retried", lambda event: print("event: retried", flush=True))
app.on("failed", lambda event: print("event: failed", flush=True))

@app.queue_task(circuit_breaker={"failures": 2})
async def ask():
    raise RetryAfterError("unavailable", delay=3600)
"""


def test_a_worker_reports_a_refunded_last_attempt_as_a_retry(app, proxy, worker):
    Path("tasks.py").write_text(TASKS)
    queue = app.job_queue("ask")
    last = queue.send(retry_limit=1)
    queue.fail(queue.fetch(), delay=0)
    first = queue.send(retry_limit=0, priority=1)
    # The stored job can already show the end of a later run, so the event must not depend on it.
    proxy.before = lambda path, _: (404, b'{"code": "job_not_found"}') if path.endswith(last.id) else None
    process = worker("--drain", "--concurrency", "1", MILLPOND_URL=proxy.url)
    assert process.wait(WAIT) == 0
    assert [line for line in process.output().splitlines() if "event:" in line] == ["event: failed", "event: retried"]
    assert f"{last.id} in ask runs again without using a retry" in process.output()
    assert (first.get().state, last.get().state) == ("failed", "retry")


@pytest.mark.parametrize("is_in_step", [False, True])
def test_no_job_fails_in_a_declared_outage_that_half_of_the_jobs_miss(local, millpond_server, drain, is_in_step):
    def call(number):
        if is_down and number % 2:
            raise ConnectionError("abcdefgh"[number])

    @local.queue_task(circuit_breaker={"failures": 3}, outage_on=ConnectionError, retry_limit=1, retry_delay=HOUR)
    def notify(number):
        current_job().using(retries=1).step("call", call, number) if is_in_step else call(number)

    handles = local.enqueue_all(map(notify.prepare, range(8)))
    is_down = True
    for _ in range(3):
        drain()
        millpond_server.run_deferred()
    is_down = False
    drain()
    assert {(job.state, job.retry_count) for job in (each.get() for each in handles)} == {("completed", 0)}


def test_bad_rows_do_not_open_it_if_the_task_says_what_an_outage_is(local, drain):
    @local.queue_task(circuit_breaker={"failures": 2}, outage_on=ConnectionError, retry_delay=0, retry_backoff=False)
    def sync():
        raise LookupError("no such user")

    local.enqueue_all([sync.prepare()] * 3)
    drain()
    queue = local.job_queue("sync").get()
    assert (queue.failed_count, queue.breakers) == (3, ())


@pytest.mark.parametrize("options", [{}, {"outage_on": ConnectionError}])
@pytest.mark.parametrize("has_fallback", [False, True])
def test_a_step_can_opt_out(local, drain, options, has_fallback):
    def primary():
        raise ConnectionError("refused")

    @local.queue_task(circuit_breaker={"failures": 2}, retry_limit=1, retry_delay=0, retry_backoff=False, **options)
    def ask():
        try:
            current_job().using(retries=1 if has_fallback else None, circuit_breaker=False).step("primary", primary)
        except ConnectionError as error:
            if not has_fallback:
                raise RuntimeError("no answer") from error

    local.enqueue_all([ask.prepare()] * 3)
    drain()
    queue = local.job_queue("ask").get()
    assert (queue.completed_count if has_fallback else queue.failed_count, queue.breakers) == (3, ())


def test_outage_on_needs_a_breaker_and_exception_classes():
    app = Millpond()
    for decorator in (app.task(outage_on=OSError), app.queue_task("a", outage_on=OSError)):
        pytest.raises(MillpondError, decorator, lambda: None).match("outage_on.*circuit_breaker=")
    pytest.raises(MillpondError, app.queue_task("a", circuit_breaker=True, outage_on="OSError"), lambda: None)
    app.declare_queue("calls", circuit_breaker=True)
    app.task(queue="calls", outage_on=OSError)(lambda: None)


ENDINGS = """
import asyncio, os
from millpond import Millpond, TaskTimeout, current_job

app = Millpond()

@app.queue_task(circuit_breaker=True, outage_on=(TaskTimeout, KeyError), retry_limit=0)
async def ask(ending):
    if ending == "timeout":
        await asyncio.Event().wait()
    if ending == "crash":
        os._exit(1)
    if ending == "step":
        await current_job().using(retries=1, retry_delay=3600).astep("call", {}.pop, ending)
    raise {"outage": KeyError, "bad row": ValueError}[ending]
"""


def test_a_worker_says_of_every_failure_whether_it_is_an_outage_and_warns_of_an_older_server(app, proxy, worker):
    Path("tasks.py").write_text(ENDINGS)
    expected = {"outage": True, "bad row": False, "timeout": True, "crash": False}
    queue = app.job_queue("ask")
    ids = {queue.send(ending, expire_in=1 if ending == "timeout" else WAIT).id: ending for ending in expected}
    failures = []
    proxy.before = lambda path, body: path.endswith(":fail") and failures.extend(json.loads(body)["jobs"])
    assert worker("--drain", "--concurrency", "1", MILLPOND_URL=proxy.url).wait(WAIT) == 0
    assert {ids[each["id"]]: each["outage"] for each in failures} == expected

    proxy.before = lambda _, body: b'"outage":' in body and unknown_field("jobs[0].outage")
    failed, suspended = queue.send("outage"), queue.send("step")
    process = worker("--drain", MILLPOND_URL=proxy.url)
    assert process.wait(WAIT) == 0 and "outage_on or a step's circuit_breaker=False has no effect" in process.output()
    assert (failed.get().output["name"], suspended.steps()[0].tries) == ("KeyError", 1)
