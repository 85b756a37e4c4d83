"""Retries from a step, and with a corrected input."""

import asyncio
import hashlib
from collections import defaultdict
from dataclasses import dataclass

import pytest
from sample_codec import Scrambler
from support import request, unknown_field

from millpond import Millpond, MillpondError, TerminalError, current_job, current_step, current_workflow
from millpond._operation import run
from millpond._tasks.execution import FETCH_FIELDS, Execution
from millpond._tasks.registry import workflows_field


class Service:
    """Records the keys of each step, and refuses the value `bad`."""

    def __init__(self):
        self.keys = defaultdict(list)
        self.is_down = False

    def do(self, value=None):
        step = current_step()
        self.keys[step.name].append(step.idempotency_key)
        if value == "bad" or (value == "fragile" and self.is_down):
            raise TerminalError(f"{step.name} refuses {value}")
        return value

    def counts(self):
        """Returns for each step the number of its tries, and of their keys."""
        return {name: (len(keys), len({*keys})) for name, keys in self.keys.items()}


@pytest.fixture
def service():
    return Service()


def refusal(handle, **options):
    with pytest.raises(MillpondError) as raised:
        handle.retry(**options)
    return raised.value


@pytest.mark.parametrize("kind", ["task", "workflow"])
def test_a_bad_address_is_corrected_without_a_second_charge(local, drain, service, kind):
    @getattr(local, kind)(retry_limit=0)
    def checkout(address):
        job = current_job()
        job.step("charge", service.do)
        stored = job.step("address", str, address)
        return job.step("ship", service.do, stored)

    handle = checkout.enqueue("bad")
    assert drain() and handle.retry() and drain() and handle.get().state == "failed"
    assert handle.retry(from_step="address", input=checkout.prepare("1 Main St")) is True
    assert drain() and handle.result(0) == "1 Main St"
    assert service.counts() == {"charge": (1, 1), "ship": (3, 2)}
    [repair] = handle.get().repairs
    assert (repair.from_step, repair.discarded_count, repair.input_changed) == ("address", 2, True)
    assert repair.time <= handle.get().finish_time


@pytest.mark.parametrize("kind", ["task", "workflow"])
def test_only_a_step_that_had_completed_gets_a_new_key(local, drain, service, kind):
    @getattr(local, kind)(retry_limit=0)
    def order():
        for name in ("reserve", "charge"):
            current_job().step(name, service.do)
        current_job().step("ship", service.do, "fragile")

    service.is_down = True
    handle = order.enqueue()
    drain()
    error = refusal(handle, from_step="reserve")
    assert (error.reason, error.field, '"charge"' in str(error)) == ("steps_not_listed", "discard", True)
    assert (handle.get().state, handle.get().repairs, len(handle.steps())) == ("failed", (), 3)
    assert asyncio.run(handle.aretry(from_step="reserve", discard=["charge"])) and not handle.steps()
    drain()
    service.is_down = False
    assert handle.retry(from_step="charge") and drain() and handle.get().state == "completed"
    assert service.counts() == {"reserve": (2, 2), "charge": (3, 3), "ship": (3, 1)}
    scope = handle.get().raw.get("step_scope", handle.id)
    assert service.keys["charge"][2] == hashlib.sha256(f"{scope}#2/1/charge".encode()).hexdigest()[:32]


@pytest.mark.parametrize("kind", ["task", "workflow"])
def test_a_sibling_that_started_earlier_is_kept_although_it_ended_later(local, drain, service, kind):
    @getattr(local, kind)(retry_limit=0)
    async def order():
        job = current_job()

        async def slow():
            await job.areceive_signal("paid")

        async def quick():
            await job.astep("address", service.do)
            await job.astep("label", service.do)

        await asyncio.gather(slow(), quick(), job.astep("charge", service.do))
        await job.astep("ship", service.do, "fragile")

    service.is_down = True
    handle = order.enqueue()
    assert drain() and handle.send_signal("paid") and drain()
    service.is_down = False
    assert handle.retry(from_step="address", discard=["label"])
    assert {step.name for step in handle.steps()} == {"paid", "charge"}
    assert drain() and handle.get().state == "completed"
    assert service.counts() == {"address": (2, 2), "label": (2, 2), "charge": (1, 1), "ship": (2, 1)}


def test_a_repeated_name_is_selected_by_its_number(local, drain, service):
    @local.task(retry_limit=0)
    def mail(users):
        return [current_job().step("mail", service.do, user) for user in users]

    handle = mail.enqueue(["a", "b", "bad"])
    drain()
    assert "uses once" in str(refusal(handle, from_step="mail"))
    assert handle.retry(from_step=handle.steps()[1].number, input=mail.prepare(["a", "c", "d"])) and drain()
    assert (handle.result(0), service.counts(), handle.get().warnings) == (["a", "c", "d"], {"mail": (5, 5)}, ())


def test_a_step_that_retries_an_earlier_one_of_its_name_gets_a_new_key_too(local, drain, service):
    @local.task(retry_limit=0)
    def pay():
        job = current_job()
        service.is_down = not service.keys
        try:
            job.step("pay", service.do, "fragile")
        except TerminalError:
            job.receive_signal("again")
            job.step("pay", service.do, "fragile")
        raise KeyError

    handle = pay.enqueue()
    assert drain() and handle.send_signal("again") and drain() and service.counts() == {"pay": (2, 1)}
    assert handle.retry(from_step=max(step.number for step in handle.steps() if step.name == "pay")) and drain()
    assert service.counts() == {"pay": (3, 2)}


def test_a_discarded_step_adds_new_members_to_its_batch(local, drain):
    members = []
    leaf = local.task(name="leaf")(lambda: members.append(current_job().id))

    @local.task(retry_limit=0)
    def spread():
        current_job().step("add", lambda: current_job().batch.add([leaf.prepare()]) and None)
        raise KeyError

    batch = local.create_batch(final=local.job_queue("final").prepare())
    batch.add([spread.prepare()])
    [failed] = [job for job in drain() if job.state == "failed"]
    assert spread.job(failed.id).retry(from_step="add") and drain() and len({*members}) == 2


@pytest.mark.parametrize("kind", ["task", "workflow"])
def test_kept_calls_are_not_compared_and_new_children_get_the_new_input(local, drain, kind):
    sent = []

    @local.task(retry_limit=0, typed=True)
    def child(value: str) -> tuple[str]:
        sent.append(value)
        if value == "bad":
            raise KeyError
        return (value,)

    @getattr(local, kind)
    def parent(items, address):
        job = current_job()
        return repr([job.call_all("pack", map(child.prepare, items)), job.call("ship", child.prepare(address))])

    handle = parent.enqueue(["a", "b"], "bad")
    assert drain() and handle.retry(input=parent.prepare(["c"], address="home"), discard=["ship"]) and drain()
    assert (handle.result(0), sent) == (repr([[("a",), ("b",)], ("home",)]), ["a", "b", "bad", "home"])
    assert handle.get().warnings == ()


def test_a_step_that_the_new_input_does_not_need_can_be_discarded_alone(local, drain, service):
    @local.workflow(retry_limit=0)
    async def checkout(country):
        if country == "bad":
            await current_workflow().astep("vat", service.do)
        await current_workflow().astep("charge", service.do)
        return await current_workflow().astep("ship", service.do, country)

    handle = checkout.enqueue("bad")
    assert drain() and handle.retry(input=checkout.prepare("us")) and drain()
    assert "the name in discard" in handle.get().output["message"]
    handle.cancel()
    assert handle.retry(input=checkout.prepare("us"), discard=["vat"]) and drain() and handle.result(0) == "us"
    assert service.counts() == {"vat": (1, 1), "charge": (1, 1), "ship": (2, 2)}


def test_after_a_retry_of_a_named_step_a_retry_from_it_discards_what_followed_it_in_that_run(local, drain, service):
    @local.workflow(retry_limit=0)
    async def order():
        job = current_workflow()

        async def book():
            try:
                await job.astep("book", service.do, "fragile")
            finally:
                await job.acall_all("release", [])

        await asyncio.gather(job.areceive_signal("approval"), book())
        await job.astep("ship", service.do, "bad")

    service.is_down = True
    handle = order.enqueue()
    assert drain() and handle.get().state == "failed"
    service.is_down = False
    assert handle.retry(steps=["book"]) and drain() and handle.send_signal("approval") and drain()
    assert handle.retry(from_step="book")
    assert [step.name for step in handle.steps() if step.kind != "signal"] == ["approval"]
    assert drain() and handle.get().state == "failed"
    assert service.counts() == {"book": (3, 2), "ship": (2, 1)}


def test_a_cancelled_job_is_resumed_and_its_discarded_wait_needs_a_new_signal(local, drain):
    @local.workflow
    def approve():
        return [current_workflow().receive_signal(name) for name in ("address", "go")]

    handle = approve.enqueue()
    assert handle.send_signal("address", "old") and drain() and handle.cancel()
    assert handle.retry(from_step="address") and handle.send_signal("go", 1) and drain()
    assert handle.get().raw["waiting_for"]["name"] == "address"
    assert handle.send_signal("address", "new") and drain() and handle.result(0) == ["new", 1]


@dataclass
class Address:
    street: str


def test_an_input_is_converted_and_passes_the_middleware_and_the_codec(millpond_server, drain):
    app = Millpond(codec=Scrambler())
    results = []

    def sign(jobs):
        jobs[0].data["street"] += "!"
        results.append((yield))

    @app.queue_task(retry_limit=0)
    def deliver(address: Address) -> str:
        assert address.street != "bad!"
        return address.street

    app.use(send=sign)
    handle = deliver.enqueue(Address("bad"))
    assert drain() and handle.retry(input=deliver.prepare(Address("home"))) and drain()
    assert (handle.result(0), results) == ("home!", [[handle], [handle]])
    assert Millpond().job_queue("deliver").job(handle.id).get().data.keys() == {"$encoded"}


def test_each_refusal_names_its_option_and_changes_nothing(app, proxy):
    order = app.task(name="order", retry_limit=2)(lambda value: None)
    other = app.task(name="other")(lambda: None)
    raw = app.job_queue("raw")
    handle = order.enqueue(1)
    assert "created" in str(refusal(handle, input=order.prepare(2))) and handle.cancel()
    for options, field, problem in [
        ({"from_step": "missing"}, "from_step", "missing"),
        ({"from_step": 7}, "from_step", "from_step is"),
        ({"from_step": True}, "from_step", "the name or number"),
        ({"from_step": -1}, "from_step", "the name or number"),
        ({"discard": ["a"]}, "discard", "with from_step or input"),
        ({"from_step": "a", "discard": "b"}, "discard", "a list"),
        ({"input": order.prepare(2), "discard": ["other"]}, "discard", "that this retry discards"),
        ({"from_step": "a", "steps": ["a"]}, "steps", "none with from_step"),
        ({"from_step": "a", "discard_steps": True}, "discard_steps", "none with from_step"),
        ({"input": {"value": 2}}, "input", "prepare()"),
        ({"input": other.prepare()}, "input.task", "the job's own task, order"),
        ({"input": raw.prepare(2)}, "input", "the queue raw"),
        ({"input": order.using(priority=1).prepare(2)}, "input", "the option priority"),
        ({"input": app.job_queue("default").prepare(2, delay=1)}, "input", "the option delay"),
    ]:
        error = refusal(handle, **options)
        assert (error.code, error.field, problem in str(error)) == ("invalid_field", field, True), error
    assert (handle.get().state, handle.get().data["args"], handle.get().repairs) == ("cancelled", [1], ())
    assert refusal(raw.ensure() and raw.job(handle.id), from_step="a").code == "job_not_found"

    plain = raw.send({"a": 1})
    assert plain.cancel() and plain.retry(input=raw.prepare(None)) and plain.get().data is None

    proxy.before = lambda path, _: path.endswith(":repair") and (404, b'{"code": "not_found", "effect": "none"}')
    with Millpond(url=proxy.url) as older, Millpond(inline=True) as inline:
        assert "0.6.0 or later" in str(refusal(older.job_queue("default").job(handle.id), from_step="a"))
        assert "from_step is not supported" in str(refusal(inline.job_queue("q").job(handle.id), from_step="a"))


def test_a_worker_says_when_steps_started_unless_the_server_refuses_that(server, proxy):
    bodies = []

    def run_job():
        handle = order.enqueue()
        body = FETCH_FIELDS | workflows_field({"order": 1})
        [job] = run(app._client.connection.request("POST", "/jobQueues/default:fetch", body))["jobs"]
        asyncio.run(Execution(app._registry, job, lambda *_: None).arun())
        steps = request(f"{server.url}/v1{handle._path}/steps")["steps"]
        return {step["name"]: step.get("started_after") for step in steps}

    with Millpond(url=proxy.url) as app:

        @app.workflow(name="order")
        async def order():
            job = current_workflow()
            await job.astep("first", int)
            await asyncio.gather(job.astep("a", int), job.astep("b", int))
            await asyncio.gather(job.asleep_for("nap", 60), job.acall("child", app.job_queue("child").prepare()))

        proxy.before = lambda _, body: bodies.append(body)
        started = run_job()
        assert [started[name] for name in ("b", "nap", "child")] == [1, 3, 3]
        assert [b"started_after" in body for body in bodies if b'"first"' in body] == [False]
        proxy.before = lambda _, body: b"started_after" in body and unknown_field("steps[0].started_after")
        assert run_job().keys() == started.keys()
