"""Calls through lost responses, refusals and stops, and on a real worker."""

import json

import pytest
from support import WAIT, extend_tasks, failure

from millpond import Millpond, MillpondError, current_job
from millpond._context import current_run
from millpond._declarations import Declarations
from millpond._operation import run
from millpond._tasks.execution import Execution
from millpond._tasks.inline import settle_unfenced


def refusal(status, code):
    return status, json.dumps({"code": code, "effect": "none"}).encode()


def run_once(app, queue):
    [job] = app.job_queue(queue).fetch(wait=20, ignore_start_at=True)
    execution = Execution(app._registry, job.raw, lambda *_: None)
    execution.run()
    run(settle_unfenced(execution, execution.settlement.verb))
    return execution.settlement


def test_an_upload_survives_a_size_limit_a_lost_response_a_stop_and_a_full_quota(proxy, monkeypatch):
    monkeypatch.setattr("millpond._calls.upload.JOBS_PER_REQUEST", 4)
    monkeypatch.setattr("millpond._calls.outcomes.JOBS_PER_REQUEST", 4)
    full = [refusal(429, "message_limit")]

    def before(path, body):
        if path.endswith(":call"):
            page = json.loads(body)
            if len(page["jobs"]) > 2:
                return 413, b"too large"
            if page["offset"] == 6 and full:
                return full.pop()

    def stop_at_the_first_page(jobs):
        yield
        if jobs[0].data == 0:
            current_run().attempt.stop_between_steps()

    proxy.before = before
    lost = proxy.lose_once(":call", b"stored")
    with Millpond(url=proxy.url) as app:
        app.use(send=stop_at_the_first_page)
        children = app.job_queue("children")
        parent = app.queue_task("parent")(lambda: current_job().call_all("all", map(children.prepare, range(9))))
        handle = parent.enqueue()
        for fields, count in (({}, 4), ({"delay": "5s"}, 6), ({"wait_for": [0]}, 9)):
            assert run_once(app, "parent")[:2] == ("release", fields)
            assert [job.data for job in children.find_jobs()] == [*range(count)]
        for job in reversed(children.fetch(9)):
            children.complete(job, job.data)
        run_once(app, "parent")
        assert lost and handle.result(0) == [*range(9)]


def test_an_older_server_is_named_by_a_call_and_by_a_worker_with_on_failure(proxy):
    proxy.before = lambda path, _: path.endswith((":call", ":declare")) and refusal(404, "not_found")
    with Millpond(url=proxy.url) as app:
        handle = app.queue_task("parent")(lambda: current_job().call_all("all", [])).enqueue()
        run_once(app, "parent")
        assert failure(handle)["message"] == "call 'all' needs a newer Millpond server; upgrade it"
        app.task(name="book", on_failure="undo")(lambda: None)
        with pytest.raises(MillpondError, match="on_failure of book needs a newer"):
            run(Declarations(app._client.connection, app._registry.declared(["default"])).apply(None))


def test_a_key_that_may_not_send_fails_the_job_by_the_calls_name(proxy):
    proxy.before = lambda path, _: path.endswith(":call") and refusal(403, "permission_denied")
    with Millpond(url=proxy.url) as app:
        app.queue_task("parent")(lambda: current_job().call("child", app.job_queue("q").prepare())).enqueue()
        verb, fields, _ = run_once(app, "parent")
        assert verb == "terminal" and fields["output"]["message"].startswith("call 'child': ")


def test_one_slot_runs_a_task_that_calls_itself_and_a_failure_task_after_a_crash(tasks, app, worker):
    extend_tasks("""
        @app.task
        def mourn(n):
            return [n, current_job().failure.reason, bool(current_job().failure.error["message"])]

        @app.task(on_failure=mourn, retry_limit=0)
        def die(n):
            os._exit(1)

        @app.task
        def countdown(n):
            job = current_job()
            if n:
                return job.call("next", countdown.prepare(n - 1))
            [error] = job.call_all("die", [die.prepare(7)], return_exceptions=True)
            return [job.caller.depth, error.state]
    """)
    queue = app.job_queue("default")
    handle = queue.send({"task": "tasks.countdown", "args": [3]})
    worker("--concurrency", "1")
    assert handle.result(WAIT) == [3, "failed"]
    [copy] = queue.find_jobs(data={"task": "tasks.mourn"})
    assert queue.job(copy.id).result(WAIT) == [7, "failed", True]
