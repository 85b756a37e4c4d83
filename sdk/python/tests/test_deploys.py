"""Workers of two releases, as during a rolling deploy."""

import json
from datetime import datetime, timedelta

import pytest
from support import WAIT, eventually, extend_tasks, failure, patch_worker, ran_once, request

from millpond import Millpond, MillpondError
from millpond._declarations import Declarations
from millpond._operation import run
from millpond._worker.schedule_owner import ScheduleOwner
from millpond._worker.schedules import Schedules


def test_a_job_whose_task_is_unknown_waits_for_a_newer_worker(tasks, worker):
    handle = tasks.app.job_queue("default").send({"task": "new"}, retry_limit=0)
    old = worker("--drain")
    assert old.wait(WAIT) == 0
    assert "no task 'new'" in old.output() and "lacks this task" in handle.get().logs[0]
    extend_tasks("app.task(name='new')(lambda: 1)")
    worker()
    assert ran_once(handle)


def test_a_drain_ends_behind_hundreds_of_them(tasks, worker):
    tasks.app.enqueue_all([tasks.app.job_queue("default").prepare({"task": "new"})] * 300)
    known = tasks.add.enqueue(1, 2)
    assert worker("--drain").wait(WAIT) == 0
    assert known.result(0) == 3


@pytest.mark.parametrize("kind", ["def", "async def"])
def test_a_job_whose_input_is_refused_waits_for_a_newer_worker(tasks, worker, kind):
    extend_tasks(f"""
        Size = str if os.environ.get("NEW") else int

        @app.queue_task("resize", retry_limit=0)
        {kind} resize(size: Size) -> None: ...
    """)
    handle = tasks.app.job_queue("resize").send("large")
    old = worker("--drain")
    assert old.wait(WAIT) == 0
    [line] = handle.get().logs
    assert line.startswith("a worker refused this input") and "large" in line and "large" in old.output()
    worker(NEW="1")
    assert ran_once(handle)


def test_the_declaration_of_the_remaining_worker_holds(tasks, worker):
    def retry_limit():
        return tasks.app.job_queue("default").get().raw["spec"]["retry_limit"]

    patch_worker("supervisor.RENEW_INTERVAL = 0.1")
    extend_tasks("app.declare_queue('default', retry_limit=int(os.environ['LIMIT']))")
    new = worker(LIMIT="7")
    eventually(lambda: "working" in new.output())
    old = worker(LIMIT="5")
    eventually(lambda: retry_limit() == 5)
    old.terminate()
    eventually(lambda: retry_limit() == 7)


@pytest.mark.parametrize(
    ("task", "limit", "error"), [("new", 15, "UnknownTaskError"), ("tasks.add", 10, "TerminalError")]
)
def test_a_job_fails_once_it_has_waited_too_long(tasks, worker, server, proxy, task, limit, error):
    handle = tasks.app.job_queue("default").send({"task": task}, retry_limit=0)
    minutes, delays = [0, limit - 1, limit], []

    def move_the_clock(path, body):
        if path.endswith(":release"):
            delays.append(json.loads(body)["jobs"][0].get("delay"))
        if path.endswith(handle.id):
            job, passed = request(server.url + path), timedelta(minutes=minutes.pop(0))
            for line in job.get("logs", []):
                job["start_time"] = (datetime.fromisoformat(line["time"]) + passed).isoformat()
            return 200, json.dumps(job).encode()

    proxy.before = move_the_clock
    worker(STORE=proxy.url)
    assert failure(handle)["name"] == f"millpond.{error}"
    assert (minutes, list(filter(None, delays)), len(handle.get().logs)) == ([], ["2.000s"] * 2, 1)


def test_a_running_workers_schedule_stays_or_returns(tasks, worker):
    worker(SCHEDULE="0 0 1 1 *")
    [schedule] = eventually(lambda: tasks.app.workers() and tasks.app.schedules())
    old = worker()
    eventually(lambda: "working" in old.output())
    assert tasks.app.schedules()[0]["create_time"] == schedule["create_time"]
    tasks.app.job_queue("scheduled").unschedule("tasks.add")
    eventually(tasks.app.schedules)


def test_schedules_end_up_as_the_remaining_workers_declare_them(app, proxy):
    connected = set()

    def list_workers(path, _):
        workers = [{"id": id, "state": "connected", "queues": []} for id in connected]
        return path.endswith("/workers") and (200, json.dumps({"workers": workers}).encode())

    def start(id, **expressions):
        release = Millpond(url=proxy.url)
        for name, expression in expressions.items():
            release.periodic(expression)(release.task(name=name)(lambda: None))
        server = release._client.connection
        plan = release._registry.plan(["default"])
        schedules = Schedules(server, plan, Declarations(server, plan["declarations"]), ScheduleOwner(id, ["default"]))
        run(schedules.set_up(can_wait=True))
        connected.add(id)
        return schedules

    def after_checks(*workers):
        for schedules in workers * 3:
            run(schedules.check())
        return {each["key"]: each["expression"][0] for each in app.schedules()}

    proxy.before = list_workers
    old = start("old", dropped="1 0 1 1 *", changed="1 0 1 1 *")
    new = start("new", added="2 0 1 1 *", changed="2 0 1 1 *")
    connected.remove("new")
    run(old.check())
    connected.add("new")
    assert after_checks(old, new)["changed"] == "2", "a worker sets its schedules before it connects"
    restarted = start("restarted", dropped="1 0 1 1 *", changed="1 0 1 1 *")
    assert after_checks(new, old, restarted).keys() == {"added", "changed", "dropped"}
    connected.remove("restarted")
    assert "dropped" in after_checks(new, old)
    connected.clear()
    assert "dropped" in after_checks(new), "a server that has restarted lists no workers"
    connected.add("new")
    app.job_queue("default").pause_schedule("added")
    assert after_checks(new) == {"added": "2", "changed": "2"}
    app.job_queue("default").unschedule("added")
    after_checks(new)
    assert [(each["key"], each["paused"]) for each in app.schedules()] == [("added", True), ("changed", False)]


def test_an_interval_does_not_depend_on_when_it_is_set(app, server):
    queue = app.job_queue("q")
    for interval in (7, 90.0, timedelta(minutes=45), timedelta(days=400), 86401):
        queue.schedule(interval, queue.prepare())
        [schedule] = request(f"{server.url}/v1/jobSchedules?upcoming=2")["schedules"]
        first, second = (datetime.fromisoformat(each).timestamp() for each in schedule["upcoming"])
        length = interval.total_seconds() if isinstance(interval, timedelta) else interval
        assert (first % length, second - first) == (0, length)
    for interval in (0, 1.5, True, None, float("inf"), float("nan")):
        pytest.raises(MillpondError, app.periodic, interval).match("whole seconds, at least 1")
    pytest.raises(MillpondError, app.periodic, 60, time_zone="Asia/Tokyo").match("none with an interval")
