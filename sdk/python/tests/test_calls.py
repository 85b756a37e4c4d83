"""Calls and failure tasks. Most tests run on a server and inline, which must agree."""

import asyncio
import pickle
from collections import Counter
from datetime import UTC, date, datetime
from itertools import compress
from typing import Annotated
from uuid import uuid4

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from pydantic import BeforeValidator, PlainSerializer
from support import WAIT, failure

from millpond import (
    CallError,
    CallTimeoutError,
    JobCaller,
    JobFailedError,
    JobFailure,
    Millpond,
    MillpondError,
    TerminalError,
    current_job,
)
from millpond._operation import run as run_operation
from millpond.testing import TestJob, TestServer


@pytest.fixture(params=["server", "inline"])
def either(request):
    """Returns an application, and a function that runs its jobs."""
    if request.param == "inline":
        with Millpond(inline=True) as app:
            yield app, lambda: None
    else:
        with TestServer() as server:
            yield Millpond(), lambda: server.drain(raise_errors=False, timeout=WAIT)


def states(app, queue):
    return [job.state for job in app.job_queue(queue).find_jobs()]


def waiter(app):
    return app.queue_task("waiter")(lambda: current_job().receive_signal("go"))


def test_results_keep_their_order_and_types_and_each_job_is_sent_once(either):
    app, drain = either
    sent = []

    def record(jobs):
        sent.extend(job.data for job in jobs if job.queue == "day")
        yield

    @app.queue_task
    def day(number: int) -> date:
        if number > 31:
            raise TerminalError(f"no day {number}")
        return date(2020, 1, number)

    @app.task
    def who():
        return current_job().caller.name

    @app.task
    def parent():
        job = current_job()
        assert (job.caller, job.failure) == (None, None)
        assert job.call("one", day.prepare(1)) == date(2020, 1, 1)
        assert job.call_all("none", []) == []
        assert job.call_all("pair", (who.prepare(), day.prepare(2))) == ("pair", date(2020, 1, 2))
        bad, good = job.call_all("settled", map(day.prepare, [32, 3]), return_exceptions=True)
        assert (bad.state, bad.output["message"], good.day) == ("failed", "no day 32", 3)
        with pytest.raises(CallError, match="call 'days': job .* in day failed: .*no day 33 .2 jobs did not") as raised:
            job.call_all("days", map(day.prepare, [4, 33, 34]))
        assert isinstance(raised.value.__cause__, JobFailedError)
        error = pickle.loads(pickle.dumps(raised.value))
        return [error.call, error.queue, error.index, error.failed_count, job.call("last", who.prepare())]

    app.use(send=record)
    handle = parent.enqueue()
    drain()
    assert handle.result(0) == ["days", "day", 1, 2, "last"]
    assert sent == [job.data for job in app.job_queue("day").find_jobs()] == [1, 2, 32, 3, 4, 33, 34]
    assert [step.call["total"] for step in handle.steps()] == [1, 0, 2, 2, 3, 1]


def test_a_failure_reaches_the_root_whose_retry_finishes_the_tree(either):
    app, drain = either
    runs = Counter()
    failures = []

    @app.task
    def clean_up(path):
        failures.append((path, current_job().failure))

    @app.task(on_failure=clean_up)
    async def node(path):
        if len(path) < 2:
            return await current_job().acall_all("nodes", [node.prepare(path + side) for side in "lr"])
        runs[path] += 1
        if (path, runs[path]) == ("rl", 1):
            raise TerminalError("x" * 5000 + " a bug")
        return path

    root = node.enqueue("")
    drain()
    error = failure(root)
    assert error["message"].endswith("a bug") and len(error["message"]) < 2200
    assert [path for path, _ in failures] == ["rl", "r", ""]
    assert failures[-1][1] == JobFailure("default", root.id, "failed", error)
    root.retry()
    drain()
    assert root.result(0) == [["ll", "lr"], ["rl", "rr"]]
    assert runs == {"ll": 1, "lr": 1, "rl": 2, "rr": 1}
    assert states(app, "default") == ["completed"] * 10


def test_cancellations_reach_children_callers_and_failure_tasks(either):
    app, drain = either
    child = waiter(app)

    @app.queue_task
    def undo(detached):
        return [detached, current_job().failure.reason, bool(current_job().failure.error["message"])]

    @app.queue_task(on_failure=undo)
    def parent(detached):
        try:
            return current_job().call("child", child.prepare(), detached=detached)
        except CallError as error:
            return error.state

    parents = [parent.enqueue(detached) for detached in (False, True, False, False)]
    drain()
    children = [child.job(each.steps()[0].call["child"]["id"]) for each in parents]
    for handle in (parents[0], parents[1], children[2]):
        handle.cancel()
    children[3].send_signal("go", 7)
    drain()
    assert [each.get().state for each in children] == ["cancelled", "created", "cancelled", "completed"]
    assert [each.result(0) for each in parents[2:]] == ["cancelled", 7]
    outputs = [job.output for job in app.job_queue("undo").find_jobs()]
    assert outputs == [[False, "cancelled", True], [True, "cancelled", True]]


def test_a_race_cancels_its_loser_and_an_unawaited_call_is_sent(either, logged):
    app, drain = either
    slow = waiter(app)
    fast = app.queue_task("fast")(lambda: "fast")

    @app.task
    async def parent():
        job = current_job()
        winner = await job.race([job.acall("slow", slow.prepare()), job.acall("fast", fast.prepare())])
        asyncio.create_task(job.acall("forgotten", fast.prepare()))
        asyncio.create_task(job.acall("detached", fast.prepare(), detached=True))
        return winner

    handle = parent.enqueue()
    drain()
    assert (handle.result(0), states(app, "waiter"), states(app, "fast")) == ("fast", ["cancelled"], ["completed"] * 3)
    [warning] = logged()
    assert "without awaiting call 'forgotten'" in warning


@st.composite
def changed_lists(draw):
    items = st.integers(0, 3)
    first = draw(st.lists(items, min_size=2, max_size=4))
    return first, draw(st.permutations(first) | st.lists(items, min_size=len(first), max_size=len(first)))


def test_a_replay_never_gets_the_results_of_other_jobs_silently(either, caplog):
    app, drain = either
    echo = app.queue_task("echo")(lambda item: item)
    lists = []

    @app.task
    def parent():
        job = current_job()
        items = lists.pop(0) if len(lists) > 1 else lists[0]
        jobs = [echo.using(id=uuid4(), start_at=datetime.now(UTC)).prepare(item) for item in items]
        results = job.call_all("items", jobs)
        job.receive_signal("go")
        return results

    @settings(max_examples=15, deadline=None, suppress_health_check=list(HealthCheck))
    @given(changed_lists(), st.integers(1, 2))
    @example(([1, 2], [2, 1]), 1)
    @example(([1, 2], [2, 1]), 2)
    def check(change, runs_before):
        first, later = change
        lists[:] = [first] * runs_before + [later]
        caplog.clear()
        handle = parent.enqueue()
        drain()
        if handle.get().state != "failed":
            handle.send_signal("go")
            drain()
        if first != later and sorted(first) == sorted(later):
            assert "'items' has its jobs in another order" in failure(handle)["message"]
        else:
            assert (handle.result(0), caplog.text.count("has other jobs")) == (first, first != later)

    check()


@settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(st.text(max_size=3) | st.integers(), unique=True), st.data())
def test_equal_sets_give_equal_payloads(items, data):
    @Millpond(url="http://127.0.0.1:1").task(typed=True)
    def tag(tags: set[str | int], nested: dict[str, list[frozenset[int]]]): ...

    def payload(order):
        numbers = frozenset(8 * items.index(item) for item in order)
        return tag.prepare(set(order), {"a": [numbers]}).fields["data"]

    assert payload(items) == payload(data.draw(st.permutations(items)))
    assert payload(items)["args"][1] == {"a": [[8 * index for index in range(len(items))]]}


def test_a_set_with_its_own_serializer_keeps_its_positions():
    days = ["mo", "tu", "we"]
    to_flags = PlainSerializer(lambda chosen: [day in chosen for day in days])
    from_flags = BeforeValidator(lambda given: set(compress(days, given)) if isinstance(given, list) else given)

    @Millpond(url="http://127.0.0.1:1").task(typed=True)
    def plan(chosen: Annotated[set[str], to_flags, from_flags]): ...

    assert plan.prepare({"mo"}).fields["data"]["args"] == [[True, False, False]]


def test_misuse_fails_the_job_by_the_calls_name_even_if_it_is_caught(either):
    app, drain = either
    text = app.queue_task("text")(lambda: "text")
    number = app.queue_task("text", result=int)
    sizes = iter([1, 2])
    named = [text.using(id=uuid4()).prepare() for _ in range(2)]
    orders = iter([named, named[::-1]])
    cases = {
        "prepare()": lambda job: job.call("bad", text),
        "an iterable": lambda job: job.call_all("bad", text.prepare()),
        "timeout is": lambda job: job.call("bad", text.prepare(), timeout="1s"),
        "jobs[1].priority": lambda job: job.call_all("bad", [text.prepare(), text.using(priority="a").prepare()]),
        "inside the step": lambda job: job.step("outer", job.call, "bad", text.prepare()),
        "its result is 'text'": lambda job: job.call("bad", number.prepare()),
        "had 1 in an earlier run": lambda job: job.call_all("bad", [text.prepare()] * next(sizes)),
        "another order": lambda job: job.call_all("bad", next(orders)),
    }

    @app.task
    def parent(case):
        with pytest.raises(TerminalError):
            cases[case](current_job())

    handles = {case: parent.enqueue(case) for case in cases}
    drain()
    for case, handle in handles.items():
        job = handle.get()
        assert job.state == "failed" and "'bad'" in job.output["message"] and case in job.output["message"]


def test_a_waiting_caller_can_be_found_timed_out_and_retried(local, drain, millpond_server):
    child = waiter(local)
    parent = local.queue_task("parent")(lambda: current_job().call("child", child.prepare(), timeout=3600))
    handle = parent.using(group="tenant").enqueue()
    parent.using(delay=3600).enqueue()
    drain()
    queue = local.job_queue("parent")
    assert [job.id for job in queue.find_jobs(waiting_for=["call"])] == [handle.id]
    assert queue.get().waiting_count == 1
    [called] = local.job_queue("waiter").find_jobs(group_id="tenant")
    assert called.caller == JobCaller("parent", handle.id, "child", 1)
    millpond_server.time_out_wait(handle, "child")
    drain()
    assert (failure(handle)["name"], states(local, "waiter")) == ("millpond.CallTimeoutError", ["cancelled"])
    handle.retry()
    drain()
    child.job(called.id).send_signal("go", 7)
    drain()
    assert handle.result(0) == 7


@pytest.mark.parametrize("state", ["failed", "cancelled"])
def test_the_error_of_an_existing_job_says_that_it_is_no_child(local, drain, state):
    child = local.queue_task("child", retry_limit=0)(lambda: 1 / 0)
    parent = local.queue_task("parent")(lambda id: current_job().call("child", child.using(id=id).prepare()))
    existing = child.enqueue()
    if state == "cancelled":
        existing.cancel()
    joined = parent.enqueue(existing.id)
    own = parent.enqueue("a" * 32)
    drain()
    message = failure(joined)["message"]
    assert state in message and "existing" not in failure(own)["message"]
    assert message.endswith("; it is an existing job with the same ID or key, so retry or delete it first")


def test_a_result_beyond_the_limit_fails_the_caller_by_the_calls_name(local, drain):
    queue = local.job_queue("remote")

    @local.task(retry_limit=3)
    def parent():
        with pytest.raises(TerminalError):
            current_job().call("large", queue.prepare(None))

    handle = parent.enqueue()
    drain()
    # A Python child would fail instead. A TypeScript worker completes it in this way.
    [child] = queue.fetch()
    ending = {"id": child.id, "lease_generation": child.raw["lease_generation"], "output_error": "it has 2 MiB"}
    run_operation(local._client.connection.request("POST", "/jobQueues/remote:complete", {"jobs": [ending]}))
    drain()
    reason = handle.steps()[0].call["error"]
    assert "it has 2 MiB" in reason and failure(handle)["message"] == f"call 'large': {reason}"
    assert handle.get().retry_count == 0


def test_result_in_a_task_warns_once(local, drain, logged):
    done = local.task(name="done")(lambda: 1).enqueue()
    local.task(name="blocking")(lambda: done.result() + done.result()).enqueue()
    drain()
    done.result()
    [warning] = logged()
    assert "result() in blocking" in warning and "call()" in warning


def test_a_key_that_another_task_holds_and_an_unknown_failure_task_warn(local, drain, logged):
    local.task(name="other", on_failure="misspelt")(lambda: "other")
    child = local.task(name="child", dedup_key="key")(lambda: "child")
    handle = local.task(name="parent")(lambda: current_job().call("child", child.prepare())).enqueue()
    local.job_queue("default").send({"task": "other"}, dedup_key="key")
    drain()
    assert handle.result(0) == "other"
    unknown, shared = logged()
    assert "on_failure of other is 'misspelt'" in unknown and "share a dedup_key" in shared


def test_on_failure_takes_only_a_task_with_the_same_kind_of_payload():
    app = Millpond()
    named = app.task(name="named", queue="q")(lambda: None)
    bare = app.queue_task("bare")(lambda: None)
    for wrong in (bare, "bare", print, "own"):
        with pytest.raises(MillpondError, match="on_failure"):
            app.task(name="own", on_failure=wrong)(lambda: None)
    for wrong in (named, print, "own"):
        with pytest.raises(MillpondError, match="on_failure"):
            app.queue_task("own", on_failure=wrong)(lambda: None)
    fields = app.task(on_failure="named")(lambda: None).prepare().fields
    assert (fields["on_failure"], fields["on_failure_task"]) == ("q", "named")


def test_a_unit_test_runs_called_tasks_or_their_stubs():
    app = Millpond()
    remote = app.queue_task("remote", input=date, result=date)

    @app.task
    def year(number):
        return current_job().call("remote", remote.prepare(date(number, 1, 1))).year

    @app.task
    async def total():
        return sum(await current_job().acall_all("years", map(year.prepare, [1, 2])))

    def run(**steps):
        return TestJob(app, steps=steps).run(total.prepare())

    assert run(remote=lambda day: day.replace(year=day.year * 10)) == 30
    assert (run(remote=date(7, 1, 1)), run(years=[4, 5])) == (14, 9)
    with pytest.raises(CallError, match="call 'years'.*call 'remote'.*OSError: down"):
        run(remote=OSError("down"))
    with pytest.raises(CallTimeoutError, match="'years'"):
        run(years=CallTimeoutError("late"))
    with pytest.raises(MillpondError, match="no task for call 'remote'"):
        run()
    ended = JobFailure("q", "id", "failed", {"value": {"message": "job timed out"}})
    reason = app.task(lambda: current_job().failure.error)
    assert TestJob(app, failure=ended).run(reason.prepare()) == {"message": "job timed out"}


def test_endless_recursion_fails_at_the_depth_limit(monkeypatch):
    monkeypatch.setattr("millpond._stores.steps._DEPTH_MAX", 3)
    app = Millpond()

    @app.task(log_failures=False)
    def again():
        current_job().call("again", again.prepare())

    unit = TestJob(app)
    with pytest.raises(CallError, match="call 'again' exceeds the depth limit of 3$"):
        unit.run(again.prepare())
    assert len(unit.sent) == 3
