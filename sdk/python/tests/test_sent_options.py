"""Which options a job keeps through a retry or a redrive, what a repeated send reports, and whose throttle applies."""

import json
import uuid

import psycopg
import pytest
from support import Server, unknown_field

from millpond import Millpond, MillpondError, current_job
from millpond._declarations import Declarations
from millpond._operation import run


def deploy(app, queue):
    run(Declarations(app._client.connection, app._registry.declared([queue])).apply(None))


@pytest.mark.parametrize("kind", ["task", "queue_task"])
@pytest.mark.parametrize(("options", "charges"), [({}, 1), ({"reset_options": True}, 3)])
def test_a_redrive_keeps_the_options_of_the_send(local, drain, kind, options, charges):
    runs = []

    @getattr(local, kind)(retry_limit=2, retry_delay=0, retry_backoff=False)
    def charge():
        runs.append(current_job().id)
        raise OSError

    # A test server would run the dead letter of a task that it knows.
    local.job_queue("dead").ensure()
    local.job_queue("dead").pause()
    charge.using(retry_limit=0, dead_letter="dead").enqueue()
    drain()
    assert local.job_queue("dead").redrive(**options) == 1
    drain()
    assert (len(runs) - 1, len(local.job_queue("dead").find_jobs())) == (charges, 0 if options else 1)


def test_a_retry_takes_only_the_declared_options_from_a_new_release(server):
    def release(**options):
        app = Millpond(url=server.url)
        app.task(name="resident", queue="other")(print)
        task = app.task(name="export", retry_limit=0, **options)(lambda: None)
        deploy(app, "default")
        deploy(app, "other")
        return app, task

    app, export = release(expire_in=10, priority=1)
    sent = {"declared": export.enqueue(), "given": export.using(expire_in=10).enqueue()}
    sent["elsewhere"] = export.using(queue="other").enqueue()
    flow = app.flow()
    sent["flow"] = flow.add("only", export.prepare())
    flow.enqueue()
    [member] = app.send_batch([export.prepare()], final=export.prepare()).members()
    sent["member"] = export.job(member.id)

    def prioritize(jobs):
        jobs[0].options["priority"] = 7
        yield

    app.use(send=prioritize)
    sent["middleware"] = export.enqueue()
    for queue in map(app.job_queue, ("default", "other")):
        queue.fail(queue.fetch(10))
    release(expire_in=60, priority=2)
    assert all(handle.retry() for handle in sent.values())
    jobs = {name: handle.get() for name, handle in sent.items()}
    assert {name: (job.raw["expire_in"], job.priority) for name, job in jobs.items()} == {
        **dict.fromkeys(("declared", "flow", "member"), ("60s", 2)),
        "given": ("10s", 2),
        "elsewhere": ("10s", 1),
        "middleware": ("60s", 7),
    }


def test_only_a_task_with_options_names_the_declared_ones(proxy):
    bodies = []
    proxy.before = lambda path, body: path.endswith(":send") and bodies.append(json.loads(body))
    with Millpond(url=proxy.url) as app:

        def declared(send):
            send()
            return bodies[-1]["jobs"][0].get("declared_options")

        stub = app.queue_task("stub", input=None, retry_limit=1, default_cost=2, dedup_key="k")
        counted = app.queue_task("counted", input=None, cost=lambda: 3)
        assert declared(stub.enqueue) == ["cost", "retry_limit"]
        assert declared(stub.using(cost=2, retry_limit=1).enqueue) == declared(counted.enqueue) == []
        assert declared(app.task(lambda: None).enqueue) is None
        assert declared(lambda: app.job_queue("plain").send(retry_limit=1)) is None


def send_in_every_way(app, **options):
    task = app.task(name="charge", retry_limit=0)(lambda: None)
    job = task.using(id=uuid.uuid4()).prepare()
    app.enqueue_all([job], **options)
    flow = app.flow()
    flow.add("only", task.prepare())
    flow.enqueue(**options)
    app.send_batch([task.prepare()], final=task.prepare(), **options)
    return task


def test_an_older_server_is_asked_once_for_each_field(proxy):
    refused = []

    def refuse(_, body):
        for field in ("declared_options", "send_id"):
            if f'"{field}"'.encode() in body:
                refused.append(field)
                return unknown_field(f"jobs[0].{field}")

    proxy.before = refuse
    with Millpond(url=proxy.url) as app:
        task = send_in_every_way(app)
        app.job_queue("default").schedule("0 0 29 2 *", task.prepare())
        assert (len(app.job_queue("default").find_jobs()), refused) == (4, ["declared_options", "send_id"])


@pytest.mark.parametrize("version", ["none", "19", "current"])
def test_a_transaction_names_declared_options_only_to_a_schema_that_knows_them(database, request, version):
    server = Server("--database-url", database)
    request.addfinalizer(server.kill)
    statements = []

    class Cursor(psycopg.Cursor):
        def execute(self, query, parameters=None, **options):
            statements.append((parameters or {}).get("jobs", ""))
            return super().execute(query, parameters, **options)

    with Millpond(url=server.url) as app:
        app.job_queues()
        with psycopg.connect(database, cursor_factory=Cursor) as connection:
            if version != "current":
                connection.execute("alter function millpond.schema_version rename to own_version")
            if version == "19":
                connection.execute("create function millpond.schema_version() returns integer return 19")
            connection.execute(f"create role web_{version}; select millpond.grant_send('web_{version}')")
            connection.execute(f"set local role web_{version}")
            send_in_every_way(app, connection=connection)
        assert len(app.job_queue("default").find_jobs()) == 4
    assert {"declared_options" in each for each in statements if each} == {version == "current"}


def test_a_send_with_its_own_id_reports_its_lost_first_try_as_created(proxy):
    with Millpond(url=proxy.url) as app:
        queue = app.job_queue("q")
        queue.subscribe("event")
        sends = {":send": lambda id: queue.send(id=id), ":publish": lambda id: app.publish("event", id=id)[0]}
        for route, send in sends.items():
            id = uuid.uuid4()
            lost = proxy.lose_once(route)
            assert (send(id).created, send(id).reason, len(lost)) == (True, "duplicate_id", 1)
        twins = app.enqueue_all([queue.prepare(id=uuid.uuid4())] * 2)
        assert [handle.created for handle in twins] == [True, False]


def test_a_flow_with_its_own_ids_can_be_repeated_but_not_replaced(proxy):
    with Millpond(url=proxy.url) as app:
        queue = app.job_queue("q")
        queue.ensure()
        job = queue.prepare(id=uuid.uuid4())
        flow = app.flow()
        flow.add("ship", queue.prepare(), depends_on=[flow.add("charge", job)])
        lost = proxy.lose_once(":flow")
        flow.enqueue()
        flow.enqueue()
        other = app.flow()
        other.add("charge", job)
        assert pytest.raises(MillpondError, other.enqueue).value.code == "job_conflict"
        assert (len(queue.find_jobs()), len(lost)) == (2, 1)


@pytest.mark.parametrize("mode", ["sender", "test server", "inline"])
@pytest.mark.parametrize("queue", ["default", "elsewhere"])
def test_each_task_has_its_own_throttle_before_any_worker(request, mode, queue):
    if mode == "test server":
        request.getfixturevalue("millpond_server")
    with Millpond(data_dir="data", inline=mode == "inline") as app:
        tasks = [app.task(name=name)(lambda: None).using(queue=queue) for name in ("rates", "digest")]
        tasks[0].enqueue()
        # The longest window, so that the test does not cross into the next.
        rates, digest = (task.using(throttle=365 * 86400) for task in tasks)
        assert [task.enqueue().created for task in (rates, digest, digest)] == [True, True, False]
