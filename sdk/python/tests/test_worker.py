import asyncio
import itertools
import os
import signal
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from support import (
    UNHURRIED_STOP,
    WAIT,
    eventually,
    extend_tasks,
    failure,
    finish,
    is_running,
    patch_worker,
    ran_once,
    runs,
    started,
    timeouts_after,
)

from millpond import JobCancelledError


def test_runs_functions_coroutines_and_handlers(tasks, worker):
    process = worker()

    async def call():
        return await (await tasks.echo.aenqueue(value="é\n" * 100_000)).aresult(WAIT)

    assert tasks.add.enqueue(2, b=3).result(WAIT) == 5
    assert asyncio.run(call()) == "é\n" * 100_000
    assert tasks.wrapped.enqueue("given").result(WAIT) == ["injected", "given", 0]
    assert tasks.app.job_queue("raw").send([1]).result(WAIT) == {"got": [1]}
    for task in [tasks.enter, tasks.aenter, tasks.wrapped_enter] * 2:
        assert task.enqueue("a").result(WAIT) is None, "a context variable outlived its job"
    assert [each["process_id"] for each in eventually(tasks.app.workers)] == [process.pid]
    process.terminate()
    assert process.wait(WAIT) == 0
    assert runs("startup") == runs("shutdown") != []
    assert "Traceback" not in process.output()


def test_a_task_chooses_what_happens_next(tasks, worker):
    worker()
    flaky, terminal, later = (tasks.end.enqueue(how) for how in ("flaky", "terminal", "later"))
    assert flaky.result(WAIT) == "flaky"
    assert flaky.get().attempts[0].error.startswith("ConnectionError: not yet")
    assert failure(terminal)["name"] == "millpond.TerminalError"
    assert terminal.get().retry_count == 0
    snoozed = tasks.end.enqueue("snooze")
    in_an_hour = datetime.now(UTC) + timedelta(hours=1)
    eventually(lambda: min(later.get().start_at, snoozed.get().start_at) > in_an_hour)
    assert (len(later.get().attempts), snoozed.get().attempts) == (1, [])
    assert "held_until" in tasks.app.job_queue("default").get().raw["status"]


def test_a_negative_delay_is_zero(tasks, worker):
    process = worker()
    handle = tasks.end.using(delay=-1, retry_limit=1, retry_delay=3600).enqueue("past")
    assert handle.result(WAIT) == "past"
    assert "cannot hold" not in process.output()


def test_bad_endings_fail_only_their_job(tasks, worker):
    worker()
    once = tasks.end.using(retry_limit=0)
    assert failure(once.enqueue("exit"))["name"] == "SystemExit"
    assert failure(tasks.exit_in_subtask.using(retry_limit=0).enqueue())["name"] == "SystemExit"
    assert failure(once.enqueue("unreadable"))["name"] == "UnreadableError"
    assert once.enqueue("fork").result(WAIT) == 0
    assert "its result['tags'] is {1}" in failure(tasks.end.enqueue("set"))["message"]
    assert "2000002 bytes, limit 1048576" in failure(tasks.end.enqueue("huge"))["message"]
    error = failure(once.enqueue("huge error"))
    assert (error["name"], error["message"][:3], "tasks.py" in error["stack"]) == ("ValueError", "xxx", True)
    leaky = "postgres://u:hunter2@db {'Authorization': 'Basic hunter2'} ?api_key=hunter2 password='hunter2'"
    error = failure(tasks.fail.using(retry_limit=0).enqueue(leaky))
    assert "hunter2" not in str(error)
    assert error["message"].count("[redacted]") == 4
    assert len(runs("startup")) == 1


def test_lone_surrogates_are_replaced_in_a_result_and_in_progress(tasks, worker):
    worker()
    handle = tasks.end.enqueue("surrogate")
    assert (handle.result(WAIT), handle.get().progress) == ({"b\ufffd": ["c\ufffd"]}, "a\ufffd")


def test_a_payload_selects_only_registered_tasks(tasks, worker):
    Path("stranger.py").write_text("open('imported', 'w')\ndef run(): pass")
    process = worker()
    queue = tasks.app.job_queue("default")
    for name in ("stranger.run", "tasks.record"):
        queue.send({"task": name})
        eventually(lambda name=name: f"no task {name!r}" in process.output())
    assert "not of the form" in failure(queue.send({"task": "tasks.add", "args": 3}))["message"]
    assert not Path("imported").exists()


def test_progress_is_live_and_logs_precede_the_result(tasks, worker):
    worker()
    handle = tasks.report.enqueue("a", 3000)
    eventually(lambda: handle.get().progress == {"step": 1})
    finish("a")
    handle.result(WAIT)
    job = handle.get()
    assert (job.progress, job.raw["logs_dropped_count"]) == ({"step": 2}, 2000)
    assert job.logs == [f"line {line}" for line in range(2000, 3000)]


def test_the_last_report_outlasts_an_outage_but_cannot_hold_up_the_result(proxy, load_tasks, worker):
    tasks = load_tasks(url=proxy.url)
    process = worker()
    finish("a")
    proxy.before = lambda path, _: path.endswith(":report") and (429, b"<html>")
    tasks.report.enqueue("a", 1).result(WAIT)
    assert "dropped the progress and logs" in process.output()

    statuses = itertools.cycle([522, 500])

    def outage(path, _):
        is_down = sum(each.endswith(":touch") for each in proxy.paths) < 10
        return is_down and path.endswith((":report", ":touch", ":complete")) and (next(statuses), b"<html>")

    proxy.paths.clear()
    proxy.before = outage
    handle = tasks.report.enqueue("a", 1)
    handle.result(WAIT)
    assert (handle.get().progress, handle.get().logs) == ({"step": 2}, ["line 0"])


def test_a_flow_passes_outputs_and_failures_on(tasks, worker):
    flow = tasks.app.flow()
    parents = [flow.add("sum", tasks.add.prepare(1, 2)), flow.add("text", tasks.echo.prepare("x"))]
    child = flow.add("child", tasks.gather.prepare(), depends_on=parents)
    broken = flow.add("broken", tasks.end.prepare("terminal"))
    orphan = flow.add("orphan", tasks.pid.prepare(), depends_on=[broken], on_parent_failure="cancel")
    flow.enqueue()
    worker()
    assert child.result(WAIT) == {"sum": 3, "text": "x"}
    with pytest.raises(JobCancelledError, match="parent_failed"):
        orphan.result(WAIT)
    assert len(tasks.app.get_flow(child.get().flow_id)) == 5


def test_slots_and_group_limits_bound_the_active_jobs(tasks, worker):
    for name, group in ("ax", "bx", "cy", "dz"):
        tasks.wait.using(queue="tenants", group=group).enqueue(name)
    worker("--queues", "tenants", "--processes", "2", "--concurrency", "1")
    assert started("a") != started("c")
    assert tasks.app.job_queue("tenants").get().active_count == 2
    finish("c")
    started("d")
    assert runs("b") == []


def test_a_queue_task_has_its_own_concurrency_group_limit_and_schedule(tasks, worker):
    extend_tasks("""
        @app.queue_task("render", concurrency=2, group_limit=1)
        def render(name: str) -> str:
            return wait(name)

        @app.queue_task("tick", schedule="* * * * * *")
        def tick() -> None:
            record("tick")
    """)
    queue = tasks.app.job_queue("render")
    for name, group in ("ax", "bx", "cy", "dz"):
        queue.send(name, group=group)
    worker("--processes", "2")
    started("a"), started("c"), started("tick")
    assert queue.get().active_count == 2
    finish("c")
    started("d")
    assert runs("b") == []


def test_a_queue_that_is_never_empty_does_not_starve_another(tasks, worker):
    for _ in range(20):
        tasks.chain.enqueue(10**9)
    worker("--concurrency", "1")
    eventually(lambda: tasks.app.job_queue("default").get().completed_count > 20)
    assert tasks.app.job_queue("raw").send(1).result(WAIT) == {"got": 1}


def test_drain_includes_the_jobs_that_tasks_enqueue(tasks, worker):
    tasks.chain.enqueue(5)
    tasks.app.enqueue_all(tasks.add.prepare(n, n) for n in range(1500))
    assert worker("--drain", "--processes", "2").wait(WAIT) == 0
    assert sum(queue.completed_count for queue in tasks.app.job_queues()) == 1506


def test_a_process_is_replaced_after_its_share_of_tasks(tasks, worker):
    handles = [tasks.pid.enqueue() for _ in range(5)]
    worker("--max-tasks-per-process", "2")
    assert len({handle.result(WAIT) for handle in handles}) == 3


def test_periodic_tasks_follow_the_code(tasks, worker):
    def keys():
        return {schedule["key"] for schedule in tasks.app.schedules()}

    tasks.app.job_queue("default").schedule("0 0 1 1 *", tasks.pid.prepare(), key="manual")
    first = worker(SCHEDULE="* * * * * *")
    eventually(lambda: keys() == {"manual", "tasks.add"})
    assert eventually(lambda: tasks.app.job_queue("scheduled").find_jobs(states=["completed"]))[0].output == 3
    first.kill()
    assert worker("--drain", "--queues", "unrelated").wait(WAIT) == 0
    assert keys() == {"manual", "tasks.add"}
    assert worker("--drain").wait(WAIT) == 0
    assert keys() == {"manual"}
    invalid = worker(SCHEDULE="sometimes")
    assert invalid.wait(WAIT) == 1
    assert "cannot set the schedule tasks.add" in invalid.output()


def test_a_task_that_holds_the_gil_keeps_its_heartbeat_and_no_other_job(tasks, worker, proxy):
    worker(STORE=proxy.url)
    blocker = tasks.hold_gil.using(heartbeat=12).enqueue("a")
    blocked = started("a")
    other = tasks.pid.using(retry_limit=0).enqueue()
    eventually(lambda: any(path.endswith(":release") for path in proxy.paths))
    worker()
    assert other.result(WAIT) != blocked
    eventually(lambda: sum(path.endswith(":touch") for path in proxy.paths) > 3)
    finish("a")
    assert ran_once(blocker)


def test_a_timeout_kills_a_function_with_its_commands(tasks, worker):
    patch_worker(timeouts_after("b"))
    worker()
    first = started("startup")
    error = failure(tasks.run_command.using(expire_in=1, retry_limit=0).enqueue("b"))
    assert "command.wait()" in error.pop("stack")
    assert error == {"name": "TaskTimeout", "message": "the task did not finish within its expire_in of 1 s"}
    assert not is_running(first)
    eventually(lambda: not any(map(is_running, runs("b"))))


def test_a_timeout_cancels_a_coroutine(tasks, worker):
    patch_worker(timeouts_after("a"))
    worker()
    assert failure(tasks.sleep.using(expire_in=1, retry_limit=0).enqueue("a"))["name"] == "TaskTimeout"
    assert runs("a-end") == runs("a")


def test_a_timeout_ends_the_thread_that_a_coroutine_awaits(tasks, worker):
    patch_worker(timeouts_after("a"))
    worker()
    assert failure(tasks.wait_on_loop.using(expire_in=1, retry_limit=0).enqueue("a", True))["name"] == "TaskTimeout"
    assert not any(map(is_running, runs("a")))


def test_a_job_behind_a_blocked_loop_runs_elsewhere_and_only_there(tasks, worker):
    finish("b")
    blocker, behind = tasks.app.enqueue_all(tasks.wait_on_loop.prepare(name) for name in "ab")
    worker()
    started("a")
    worker()
    assert ran_once(behind)
    finish("a")
    assert ran_once(blocker) and len(runs("b")) == 1


def test_a_cancellation_reaches_the_task_without_a_heartbeat(tasks, worker):
    worker()
    handles = {
        "a": tasks.sleep.using(heartbeat=None).enqueue("a"),
        "b": tasks.wait.using(heartbeat=None).enqueue("b", True),
        "c": tasks.wrapped_sleep.using(heartbeat=None).enqueue("c"),
    }
    for name, handle in handles.items():
        started(name)
        assert handle.cancel()
        started(f"{name}-end")
        assert handle.get().state == "cancelled"


def test_a_killed_process_is_replaced_and_its_job_retried(tasks, worker):
    worker()
    handle = tasks.wait.using(heartbeat=None).enqueue("a")
    os.kill(started("a"), signal.SIGKILL)
    started("a", 2)
    finish("a")
    assert handle.result(WAIT) == "a"
    assert "killed by signal 9" in handle.get().attempts[0].error


def test_a_killed_supervisor_takes_its_processes_along(tasks, worker):
    first = worker()
    tasks.run_command.enqueue("b")
    command = started("b")
    handle = tasks.hold_gil.using(heartbeat=10, retry_limit=0).enqueue("a")
    child = started("a")
    assert handle.get().worker.endswith(f":{first.pid}")
    first.kill()
    eventually(lambda: not is_running(child) and not is_running(command))
    failure(handle)
    assert handle.get().attempts[0].worker.endswith(f":{first.pid}")


def test_sigterm_drains_even_if_every_process_gets_it(tasks, worker):
    process = worker("--shutdown-timeout", "1000")
    running = tasks.wait.enqueue("a")
    os.kill(started("a"), signal.SIGTERM)
    process.terminate()
    eventually(lambda: "stopping" in process.output())
    late = tasks.pid.enqueue()
    finish("a")
    assert process.wait(WAIT) == 0
    assert ran_once(running)
    assert late.get().state == "created"


@pytest.mark.parametrize("timeout", ["0.2", "1000"])
def test_the_timeout_or_a_second_signal_releases_running_jobs(tasks, worker, timeout):
    patch_worker(UNHURRIED_STOP)
    process = worker("--shutdown-timeout", timeout)
    handles = [tasks.wait.enqueue("a"), tasks.sleep.enqueue("b"), tasks.wait.enqueue("c", True)]
    started("a"), started("b"), started("c")
    process.terminate()
    if timeout == "1000":
        eventually(lambda: "stopping" in process.output())
        process.send_signal(signal.SIGINT)
    assert process.wait(WAIT) == 0
    assert [(job.state, job.attempts) for job in (handle.get() for handle in handles)] == [("created", [])] * 3


def test_a_worker_waits_for_its_server_and_recreates_a_deleted_queue(tasks, worker, server):
    server.kill()
    process = worker()
    eventually(lambda: "still trying" in process.output())
    server.start()
    assert tasks.add.enqueue(1, 1).result(WAIT) == 2
    tasks.app.job_queue("other").delete()
    eventually(lambda: "other" in [queue.name for queue in tasks.app.job_queues()])
    assert tasks.echo.enqueue(1).result(WAIT) == 1


@pytest.mark.parametrize("response", [b"tasks.wait", b'"completed_ids":["'])
def test_a_lost_response_costs_no_attempt(tasks, worker, proxy, response):
    lost = proxy.lose_once(":fetch", response)
    finish("a")
    handle = tasks.wait.using(heartbeat=None).enqueue("a")
    process = worker("--queues", "default", "--drain", STORE=proxy.url)
    assert process.wait(WAIT) == 0
    assert lost and ran_once(handle) and len(runs("a")) == 1
    assert "lost the lease" not in process.output()


@pytest.mark.parametrize(
    ("source", "arguments", "expected"),
    [
        ("", ["missing:app"], "no module missing"),
        ("", ["tasks.py"], "expected MODULE:APP"),
        ("", ["tasks:other"], "tasks:other is missing"),
        ("", ["tasks", "--concurrency", "0"], "'0' is not an integer from 1 to 1000"),
        ("add.enqueue(1, 2).result()", ["tasks"], 'under `if __name__ == "__main__":`'),
        ("app = Millpond(url=os.environ['STORE'])", ["tasks"], "has no tasks"),
        ("", ["tasks", "--max-memory-per-process", "512"], "'512' is not a size"),
        ("app.autodiscover('shpo')", ["tasks"], "autodiscover is 'shpo'"),
        ("app = Millpond(inline=True)", ["tasks"], "needs no worker"),
        ("from gevent import monkey; monkey.patch_all()", ["tasks"], "which gevent has patched"),
        ("record = None", ["tasks"], "ended before it could run tasks"),
    ],
)
def test_a_worker_that_cannot_start_says_why(tasks, spawn, source, arguments, expected):
    extend_tasks(source)
    process = spawn(sys.executable, "-m", "millpond", "worker", *arguments)
    assert process.wait(WAIT) != 0
    assert expected in process.output().splitlines()[-1]
