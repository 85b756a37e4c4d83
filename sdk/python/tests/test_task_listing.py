"""The server lists every task, runs it from the CLI, and names it in jobs and events."""

import json
import subprocess

from support import BINARY, WAIT, eventually, extend_tasks, request, unknown_field

from millpond import Millpond, current_job
from millpond._declarations import Declarations
from millpond._operation import run


def test_every_task_is_listed_and_runs_from_the_cli(tasks, server, worker):
    extend_tasks("""
        app.task(name="own", portable=True)(lambda value: [value])
        app.workflow(name="own-workflow", portable=True)(lambda value: [value])
        app.task(name="own-batch", portable=True, batch_size=5)(lambda jobs: [[job.data] for job in jobs])
        app.workflow(name="shared-workflow")(lambda a: [a])
        app.stub("remote", queue="elsewhere")
        app.stub("portable-remote", portable=True)
    """)
    worker()
    eventually(tasks.app.workers)
    listed = {each["name"] for each in request(f"{server.url}/v1/tasks")["tasks"]}
    assert listed >= {"tasks.add", "tasks.echo", "own", "own-workflow", "own-batch", "shared-workflow"}
    assert not listed & {"remote", "portable-remote", "default"}
    for name, input, output in [
        ("tasks.add", {"a": 1, "b": 2}, 3),
        ("tasks.add", [3, 4], 7),
        ("tasks.echo", "text", "text"),
        ("shared-workflow", {"a": 1}, [1]),
        *((name, {"a": 1}, [{"a": 1}]) for name in ("own", "own-workflow", "own-batch")),
    ]:
        command = [BINARY, "task", "run", name, json.dumps(input), "--wait", "--url", server.url]
        subprocess.run(command, check=True, timeout=WAIT)
        jobs = [job for queue in tasks.app.job_queues() for job in tasks.app.job_queue(queue.name).find_jobs(task=name)]
        assert (jobs[-1].task, jobs[-1].output) == (name, output)


def test_a_handler_is_listed_under_the_name_of_its_queue(tasks, server, worker):
    extend_tasks("""
        for prefix in ("declared", "bare"):
            app.handler(f"{prefix}-one")(lambda job: [job.data])
            app.batch_handler(f"{prefix}-batch", batch_size=5)(lambda jobs: [[job.data] for job in jobs])
        app.declare_queue("declared-one")
        app.declare_queue("declared-batch", retry_limit=7)
    """)
    worker()
    eventually(tasks.app.workers)
    listed = request(f"{server.url}/v1/tasks")["tasks"]
    names = [each["name"] for each in listed if each["queue"].startswith(("declared-", "bare-"))]
    assert names == ["bare-batch", "bare-one", "declared-batch", "declared-one"]
    for name in names:
        command = [BINARY, "task", "run", name, '{"a": 1}', "--wait", "--url", server.url]
        subprocess.run(command, check=True, timeout=WAIT)
        assert [job.output for job in tasks.app.job_queue(name).find_jobs(task=name)] == [[{"a": 1}]]


def declare_with_a_spare_queue(url):
    with Millpond(url=url) as app:
        app.task(name="add", retry_limit=7)(lambda: None)
        declared = app._registry.plan(["default", "spare"])["declarations"]
        run(Declarations(app._client.connection, declared).apply(None))


def test_a_queue_without_tasks_of_its_own_lists_the_others_only_on_request(app, server):
    declare_with_a_spare_queue(server.url)
    for query, queue in [("", "default"), ("?queue=spare", "spare")]:
        listed = request(f"{server.url}/v1/tasks{query}")["tasks"]
        assert [(each["name"], each["queue"]) for each in listed] == [("add", queue)]
    subprocess.run([BINARY, "task", "run", "add", "--url", server.url], check=True, timeout=WAIT)
    assert [job.task for job in app.job_queue("default").find_jobs()] == ["add"]
    assert app.job_queue("spare").send({"task": "add"}).get().retry_limit == 7


def test_an_older_server_gets_those_tasks_without_unlisted(app, proxy, logged):
    proxy.before = lambda _, body: b'"unlisted"' in body and unknown_field("queues[1].unlisted")
    declare_with_a_spare_queue(proxy.url)
    assert app.job_queue("spare").send({"task": "add"}).get().retry_limit == 7
    assert logged() == []


def test_jobs_and_events_have_a_task_and_a_status(local, drain):
    child = local.task(name="child")(lambda: 1)
    parent = local.task(name="parent")(lambda: current_job().call("part", child.prepare()))
    waiter = local.task(name="waiter")(lambda: current_job().receive_signal("go"))
    handles = [parent.enqueue(), waiter.enqueue(), child.using(delay=3600).enqueue()]
    drain()
    handles.append(child.enqueue())
    expected = [("parent", "completed"), ("waiter", "waiting"), ("child", "deferred"), ("child", "ready")]
    assert [(job.task, job.status) for job in (handle.get() for handle in handles)] == expected
    first = [next(each for each in handle.events() if each.type in ("state", "result")) for handle in handles]
    assert [(event.task, event.status) for event in first] == expected
    queue = local.job_queue("default")
    assert len(queue.find_jobs(task="child")) == 3
    assert [job.id for job in queue.find_jobs(task="child", exclude_children=True)] == [each.id for each in handles[2:]]
