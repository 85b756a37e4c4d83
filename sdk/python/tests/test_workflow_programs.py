"""Ordinary programs, many of which go wrong as tasks, as workflows on a real server."""

import asyncio
from collections import Counter
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from uuid import uuid4
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel
from support import eventually, failure, shown

from millpond import (
    CallError,
    JobWorkflow,
    Millpond,
    MillpondError,
    SnoozeError,
    TerminalError,
    current_job,
    current_step,
    current_workflow,
)


class Outage(Exception):
    pass


class Approval(BaseModel):
    by: str


class Service:
    """Records its effects. Each fails as often as `outages` says."""

    def __init__(self, **outages):
        self.outages = Counter(outages)
        self.effects = []
        self.keys = set()

    def do(self, effect):
        self.keys.add((effect, current_step().idempotency_key))
        if self.outages[effect] > 0:
            self.outages[effect] -= 1
            raise Outage(effect)
        self.effects.append(effect)
        return effect


def test_a_saga_compensates_once_and_only_a_retry_that_names_its_step_reopens_it(local, drain):
    service = Service(charge=2, ship=3)
    retried = []
    local.on("retried", lambda event: retried.append(str(event.error)))

    @local.workflow(name="checkout", version=2, retry_limit=2, retry_delay=3600)
    def checkout():
        job = current_workflow()
        job.step("charge", service.do, "charge")
        try:
            return job.step("ship", service.do, "ship"), job.version
        except Outage:
            job.step("refund", service.do, "refund")
            raise

    handle = checkout.enqueue()
    assert len(drain()) == 1 and handle.retry() and drain()
    job = handle.get()
    assert (job.state, job.workflow, job.attempts[0].step) == ("failed", JobWorkflow("checkout", 2), "ship")
    assert (service.effects, retried) == (["charge", "refund"], ["charge", "charge", "ship", "ship"])
    for steps, problem in [("ship", "a list with"), ([], "a list with"), (["charge"], "charge")]:
        with pytest.raises(MillpondError, match=problem):
            handle.retry(steps=steps)
    with pytest.raises(MillpondError, match="none with discard_steps"):
        handle.retry(steps=["ship"], discard_steps=True)
    assert local.job_queue("default").retry_jobs(handle, steps=["ship"]) == [handle.id] and drain()
    assert (handle.result(0), service.effects, len(service.keys)) == (["ship", 2], ["charge", "refund", "ship"], 3)
    assert [step.optional for step in handle.steps()] == [False, False, True]


def test_a_retry_that_names_a_final_failure_also_reopens_that_of_a_task(local, drain):
    service = Service(ship=1)

    @local.task
    def ship():
        return current_job().using(retries=0).step("ship", service.do, "ship")

    handle = ship.enqueue()
    assert drain() and handle.retry() and drain() and handle.get().state == "failed"
    assert handle.retry(steps=["ship"]) and drain() and handle.result(0) == "ship"


def test_a_plain_retry_renews_an_uncaught_failure_also_in_a_called_workflow(local, drain):
    service = Service(ship=5)
    child = local.workflow(name="child")(lambda: current_workflow().step("ship", service.do, "ship"))
    handle = local.workflow(name="parent")(lambda: current_workflow().call("child", child.prepare())).enqueue()
    assert drain() and failure(handle)["name"] == "millpond.CallError"
    assert handle.retry() and drain() and handle.result(0) == "ship"


def test_a_parallel_saga_compensates_only_after_its_sibling_has_ended_its_retries(local, drain):
    service = Service(flight=2)

    def hotel():
        raise TerminalError("no rooms")

    @local.workflow
    async def trip():
        job = current_workflow()
        try:
            await asyncio.gather(job.astep("hotel", hotel), job.astep("flight", service.do, "flight"))
        except TerminalError:
            await job.astep("cancel", service.do, "cancel flight")
            raise

    handle = trip.enqueue()
    drain()
    assert (failure(handle)["message"], service.effects) == ("no rooms", ["flight", "cancel flight"])


def test_a_retry_does_not_run_a_step_that_had_failed_beside_a_compensated_one(local, drain):
    service = Service(hotel=1, flight=1)

    @local.workflow(retry_limit=0)
    async def trip():
        job = current_workflow()
        try:
            await asyncio.gather(*(job.astep(name, service.do, name) for name in ("hotel", "flight")))
        except Outage:
            await job.astep("cancel", service.do, "cancel")
            raise

    handle = trip.enqueue()
    assert drain() and handle.retry() and drain()
    assert (handle.get().state, service.effects) == ("failed", ["cancel"])


def test_a_failed_call_waits_for_the_step_beside_it(local, drain):
    service = Service(flight=2)

    @local.workflow
    async def trip():
        job = current_workflow()
        hotel = job.acall("hotel", local.job_queue("idle").prepare())
        try:
            await asyncio.gather(hotel, job.astep("flight", book))
        except CallError:
            await job.astep("cancel", service.do, "cancel")

    def book():
        idle = local.job_queue("idle")
        if service.outages["flight"] == 1:
            idle.cancel_jobs([each.id for each in idle.find_jobs()])
        return service.do("flight")

    trip.enqueue()
    drain()
    assert service.effects == ["flight", "cancel"]


def test_a_named_step_that_fails_again_stays_compensated_and_other_children_need_another_name(local, drain):
    service = Service(ship=2)
    mail = local.task(name="mail")(lambda text: text)

    @local.workflow(retry_limit=0)
    def order():
        job = current_workflow()
        try:
            status = job.step("ship", service.do, "ship")
        except Outage:
            job.call("mail", mail.prepare("refunded"))
            raise
        job.call("mail", mail.prepare(status))

    handle = order.enqueue()
    assert drain() and handle.retry(steps=["ship"]) and drain() and handle.retry() and drain()
    assert (failure(handle)["message"], service.effects) == ("ship", [])
    assert handle.retry(steps=["ship"]) and drain()
    assert "put what has changed into the call's name" in failure(handle)["message"]


def test_snoozes_a_semaphore_and_a_finally_block_work_in_parallel_steps(local, drain):
    service = Service(b=1)
    snoozes = Counter(a=5, c=5)

    def get(item):
        if snoozes[item]:
            snoozes[item] -= 1
            raise SnoozeError(0)
        return service.do(item)

    @local.workflow
    async def gather():
        job = current_workflow()
        slots = asyncio.Semaphore(2)

        async def limited(item):
            async with slots:
                return await job.astep(f"get-{item}", get, item)

        try:
            return await asyncio.gather(*map(limited, "abcd"), return_exceptions=True)
        finally:
            await job.astep("down", service.do, "down")

    handle = gather.enqueue()
    drain()
    assert (handle.result(0), len(service.effects), service.effects[-1]) == ([*"abcd"], 5, "down")


def test_decisions_outside_steps_fail_by_name_before_anything_repeats(local, drain):
    service = Service()
    price = local.task(name="price")(lambda order: order)

    def mail_pending():
        for item in [each for each in "abcd" if each not in service.effects]:
            current_workflow().step(f"mail-{item}", service.do, item)

    async def use_thread():
        await asyncio.to_thread(current_workflow().step, "a", int)

    programs = {
        "stored step 'mail-a', but this run reached step 'mail-b'": mail_pending,
        "call 'price' has other jobs than": lambda: current_workflow().call("price", price.prepare(str(uuid4()))),
        "call 'id' has other jobs than": lambda: current_workflow().call("id", price.using(id=uuid4()).prepare(1)),
        "step 'a' is called from a second thread": use_thread,
    }
    handles = {problem: local.workflow(name=problem)(program).enqueue() for problem, program in programs.items()}
    drain()
    assert all(problem in failure(handle)["message"] for problem, handle in handles.items())
    assert service.effects == ["a"]


def test_a_reminder_loop_gets_a_signal_that_arrives_between_its_races(local, drain, millpond_server):
    @local.workflow
    async def review():
        job = current_workflow()
        for round in range(4):
            if answer := await job.race([job.areceive_signal("answer"), job.asleep_for(f"wait-{round}", 3600)]):
                return answer
            await job.astep(f"remind-{round}", handle.asend_signal, "answer", "yes")

    handle = review.enqueue()
    drain()
    millpond_server.skip_sleep(handle)
    assert drain() and handle.result(0) == "yes"


class Reversing:
    def encode(self, text):
        return text[::-1]

    decode = encode


@pytest.mark.parametrize("codec", [None, Reversing()])
def test_values_errors_and_handles_are_the_same_after_the_server_has_stored_them(drain, codec):
    app = Millpond(codec=codec)
    child = app.task(name="child", typed=True)(lambda: 1)
    due = datetime(2030, 3, 31, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    values = [{"z": 1.0, "a": [2**70, -0.0, 1e300, "\0"]}, (due, Decimal("9.50"), b"\xff", Approval(by="ada"))]
    seen = []

    def fail():
        raise Outage(*values)

    @app.workflow(name="keep")
    def keep():
        job = current_workflow()
        results = [job.step(f"value-{at}", lambda each=each: each) for at, each in enumerate(values)]
        sent = job.step("send", lambda: {"one": child.enqueue(), "batch": app.send_batch([], final=child.prepare())})
        try:
            job.using(retries=0).step("fail", fail)
        except Outage as error:
            job.sleep_for("nap", 0)
            seen.append((repr(results), repr([*error.args]), sent["one"].id, sent["batch"].id))
        job.step("last", int)

    handle = keep.enqueue()
    drain()
    assert handle.get().state == "completed" and seen == [(repr(values), repr(values), *seen[0][2:])] * 3


def test_a_replay_in_a_test_repeats_no_log_line_or_chunk_and_uses_no_rate_limit(local, drain):
    local.declare_queue("limited", rate_limit={"max": 1, "per": 3600})

    def report(method):
        job = current_workflow()
        for number in range(3):
            getattr(job, method)(f"before {number}")
            job.step(f"step-{number}", getattr(job, method), f"in {number}")

    logging = local.workflow(name="log", queue="limited")(report).enqueue("log")
    emitting = local.workflow(name="emit")(report).enqueue("emit")
    expected = [f"{place} {number}" for number in range(3) for place in ("before", "in")]
    assert [job.state for job in drain()] == ["completed"] * 2 and logging.get().logs == expected
    assert shown(emitting.events()) == expected


def test_a_signal_that_does_not_fit_is_passed_by_later_ones_and_kept_for_a_release_that_accepts_it(local, drain):
    types = [Approval]

    @local.workflow
    def approve():
        job = current_workflow()
        return [str(job.receive_signal("ok", type=types[0] if round else Approval)) for round in range(2)]

    handle = approve.enqueue()
    handle.send_signal("ok", "yes")
    handle.send_signal("ok", {"by": "ada"})
    [job] = drain()
    assert job.state == "created" and (job.start_at - job.create_time).total_seconds() < 3600
    assert ["signal 'ok' is refused" in line for line in handle.get().logs] == [True]
    assert [step.result for step in handle.steps() if step.refused] == ["yes"]
    types[0] = str
    local.job_queue("default").update_jobs(handle.id, delay=0)
    assert drain() and handle.result(0) == ["by='ada'", "yes"]


def test_a_dead_letter_keeps_the_workflow_and_a_redrive_renews_its_failure(local, drain):
    service = Service(ship=3)
    reasons = []
    cleanup = local.task(name="cleanup")(lambda: reasons.append(current_job().failure.error["message"]))

    @local.workflow(version=2, retry_limit=2, dead_letter="dead", on_failure=cleanup)
    def order():
        job = current_workflow()
        return [job.step(name, service.do, name) for name in ("charge", "ship")], job.version

    order.enqueue()
    assert [job.queue for job in drain()] == ["default", "default"], "the dead letter has no handler"
    local.job_queue("dead").redrive()
    assert [["charge", "ship"], 2] in [job.output for job in drain()]
    assert (service.effects, reasons) == (["charge", "ship"], ["ship"])


def test_a_handler_gets_the_dead_letter_of_a_workflow(local, drain):
    local.handler("dead")(lambda job: job.source["output"]["message"])
    service = Service(ship=1)
    local.workflow(retry_limit=0, dead_letter="dead")(
        lambda: current_workflow().step("ship", service.do, "ship")
    ).enqueue()
    assert drain()[-1].output == "ship"


def test_a_started_job_that_no_release_takes_expires_and_reaches_its_failure_task(local, drain):
    reasons = []
    cleanup = local.task(name="cleanup", queue="cleanups")(lambda: reasons.append(current_job().failure.reason))

    @local.workflow(on_failure=cleanup)
    def order():
        current_workflow().step("charge", int)
        current_workflow().receive_signal("packed")

    handle = order.enqueue()
    drain()
    queue = local.job_queue("default")
    queue.pause()
    handle.send_signal("packed")
    queue.update_jobs(handle.id, retention=1)
    assert eventually(lambda: drain() and reasons) == ["expired"]


def test_a_timeout_a_cancelled_child_and_an_error_outside_steps(local, drain, millpond_server):
    errors = [Outage()] * 3
    idle = local.job_queue("idle")

    @local.workflow(retry_limit=1, retry_delay=0, retry_backoff=False)
    def flaky():
        job = current_workflow()
        for number in range(3):
            job.step(f"step-{number}", int)
            if len(errors) == 3 - number:
                raise errors.pop()
        with suppress(CallError):
            job.call("idle", idle.prepare())
        job.receive_signal("go", timeout=3600)

    handle = flaky.enqueue()
    drain()
    assert len(handle.get().attempts) == 3, "each stored step renews the attempts"
    idle.cancel_jobs([job.id for job in idle.find_jobs()])
    drain()
    millpond_server.time_out_wait(handle)
    assert drain() and failure(handle)["name"] == "millpond.SignalTimeoutError"
    assert handle.retry() and drain() and handle.send_signal("go") and drain()[-1].state == "completed"
