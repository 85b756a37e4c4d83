"""The requests of `app.serve`: their checks, their responses and their time limit."""

import asyncio
import importlib
import json
import logging
import signal
import socket
import sys
import threading
from datetime import timedelta

import pytest
from serving import OTHER_SECRET, SECRET, body_of, in_thread, is_farewell, signed
from support import WAIT, SecuredServer, eventually, free_port, ran_once

from millpond import Millpond, MillpondError, current_job, current_workflow
from millpond._context import current_run
from millpond._serving import drain
from millpond._tasks.discovery import import_task_modules
from millpond._tasks.imports import tracked_import
from millpond._worker.watcher import Watcher

WAKE = body_of("wake")


def with_task(app, **options):
    return app.task(name="double", **options)(lambda number=0: 2 * number)


def test_a_bad_request_is_refused_before_any_request_to_the_server(serve, proxy):
    with_task(app := Millpond(url=proxy.url))
    function = serve(app)
    good = signed(WAKE)
    large = json.dumps({"type": "wake", "padding": "x" * 65_536}).encode()
    for request, status, text in [
        ((WAKE, good, "GET"), 405, "only the POST"),
        ((WAKE, {}), 401, "not signed"),
        *[((WAKE, good | {name: ""}), 401, "not signed") for name in good],
        ((WAKE, good | {"webhook-timestamp": "²"}), 401, "not signed"),
        ((WAKE, good | {"webhook-id": "call_2"}), 401, "does not match"),
        ((WAKE, good | {"webhook-signature": "v1,é v2"}), 401, "does not match"),
        ((WAKE, signed(WAKE, OTHER_SECRET)), 401, "does not match: set secret to"),
        ((body_of("declare"), good), 401, "does not match"),
        ((WAKE, signed(WAKE, age=600)), 401, "check the clocks"),
        ((WAKE, signed(WAKE, age=-600)), 401, "check the clocks"),
        ((large, signed(large)), 413, "65536 bytes"),
        *[
            ((body, signed(body)), 400, '"wake" or "declare"')
            for body in (body_of("other"), body_of("wake", None), b"[", b"\xff", b"")
        ],
    ]:
        reply = function.request(*request)
        assert (reply.status, text in reply.text) == (status, True), reply
    assert proxy.paths == []


def test_the_variable_is_read_for_each_call_and_any_secret_or_signature_verifies(app, serve, monkeypatch):
    function = serve(app, secret=None)
    with_task(app)
    assert function.call() == (
        500,
        "MILLPOND_WAKE_SECRET is not set: set it to the secret that `millpond wake-target set` printed",
    )
    monkeypatch.setenv("MILLPOND_WAKE_SECRET", f"{SECRET} hunter2")
    assert "is malformed" in function.call().text and "hunter2" not in function.call().text
    monkeypatch.setenv("MILLPOND_WAKE_SECRET", f"{OTHER_SECRET} {SECRET}\n")
    headers = signed(WAKE)
    headers["webhook-signature"] = f"v1,AAAA {headers['webhook-signature']}"
    assert not function.request(WAKE, headers).worked


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"processes": 2}, "processes does not apply to serve, because tasks run in the web process: remove it"),
        ({"max_memory_per_process": 1}, "or run `python -m millpond worker` instead"),
        ({"health_port": 1}, "health_port does not apply"),
        ({"drain": True}, "every call drains"),
        ({"max_ms": 1}, "max_ms is not among the options of serve: secret, max_time"),
        ({"max_time": 0}, "max_time is 0, expected more than 0 seconds, up to 3000"),
        ({"max_time": timedelta(hours=1)}, "up to 3000"),
        ({"shutdown_timeout": -1}, "shutdown_timeout is -1"),
        ({"concurrency": True}, "concurrency is True, expected an integer from 1 to 1000"),
        ({"queues": "emails"}, "queues is 'emails', expected a list"),
        ({"queues": ["a b"]}, "queues is 'a b'"),
        ({"service": ""}, "service is '', expected 1 to 255 characters"),
        ({"secret": "hunter2"}, "secret is malformed"),
    ],
)
def test_a_bad_option_is_refused_by_name(options, expected):
    with pytest.raises(MillpondError, match=expected) as raised:
        Millpond().serve(**options)
    assert "hunter2" not in repr(vars(raised.value))


def test_an_application_that_cannot_be_served_gets_the_remedy(app, serve, tmp_path):
    assert "has no tasks: import their modules" in serve(app).call().text
    for options, remedy in [({"data_dir": "jobs"}, "set MILLPOND_URL"), ({"inline": True}, "inline=True")]:
        with_task(other := Millpond(**options))
        reply = serve(other).call("declare")
        assert reply.status == 500 and remedy in reply.text
    assert not (tmp_path / "jobs").exists()


def test_an_import_that_fails_or_exits_is_a_500_for_every_call(app, serve, tmp_path, monkeypatch):
    (tmp_path / "broken_shop").mkdir()
    (tmp_path / "broken_shop/tasks.py").write_text("raise SystemExit(1)")
    monkeypatch.syspath_prepend(tmp_path)
    with_task(app)
    app.autodiscover("broken_shop")
    function = serve(app)
    assert [function.call(), function.call("declare")] == [(500, "the application raised SystemExit: see its log")] * 2


@pytest.fixture
def flaky_shop(app, tmp_path, monkeypatch):
    """Returns a function that writes the modules of an autodiscovered package. `flake()` raises twice."""
    package = tmp_path / "flaky_shop"
    package.mkdir()
    (package / "__init__.py").write_text(
        "divisors = [0, 0]\n"
        "def flake(): 1 / (divisors.pop() if divisors else 1)\n"
        "def make(name): app.task(name=name)(lambda: name)\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("flaky_shop").app = app
    app.autodiscover("flaky_shop")

    def write(**modules):
        for name, source in modules.items():
            path = package / f"{name.replace('_', '/')}.py"
            path.parent.mkdir(exist_ok=True)
            path.write_text(f"from flaky_shop import app, flake, make\n{source}")
        importlib.invalidate_caches()

    yield write
    app._registry.undiscovered.clear()
    for name in [name for name in sys.modules if name.startswith("flaky_shop")]:
        del sys.modules[name]


FLAKED = (500, "the application raised ZeroDivisionError: see its log")


def test_a_module_that_fails_after_registering_closures_repeats_its_error(app, serve, flaky_shop):
    flaky_shop(
        tasks="import functools\n"
        "app.task(name='plain')(lambda: 1)\n"
        "app.task(name='portable', portable=True)(lambda _: 2)\n"
        "make('from_factory')\n"
        "app.handler('handled')(functools.partial(print, 'job'))\n"
        "flake()\n"
    )
    function = serve(app)
    assert function.call() == FLAKED
    pytest.raises(MillpondError, sys.modules["flaky_shop"].make, "from_factory").match("no other task")
    assert function.call() == FLAKED
    assert [each["queue"] for each in function.call().json["queues"]] == ["default", "handled", "portable"]
    pytest.raises(MillpondError, sys.modules["flaky_shop"].make, "from_factory").match("no other task")


@pytest.mark.parametrize(
    "modules",
    [
        {"tasks": "make('a'); flake(); make('a')"},
        {"tasks_first": "make('a')", "tasks_second": "flake(); make('a')"},
        {"tasks_first": "make('a'); flake()", "tasks_second": "make('a')"},
        {"nested": "make('a')", "tasks": "flake(); import flaky_shop.nested; make('a')"},
        {"nested": "make('a')", "tasks": "import flaky_shop.nested; flake(); app.task(name='a')(lambda: 1)"},
    ],
)
def test_a_duplicate_name_is_refused_by_every_import_after_a_failed_one(app, flaky_shop, modules):
    flaky_shop(**modules)
    for _ in range(2):
        pytest.raises(ZeroDivisionError, app._registry.import_all_tasks)
    for _ in range(2):
        pytest.raises(MillpondError, app._registry.import_all_tasks).match("name is 'a', .* no other task")


def test_closures_of_a_failed_import_are_replaced_whoever_repeats_it(app, flaky_shop):
    flaky_shop(tasks="app.task(name='a')(lambda: 1); flake(); again = lambda: app.task(name='a')(lambda: 2)")
    pytest.raises(ZeroDivisionError, app._registry.import_all_tasks)
    pytest.raises(ZeroDivisionError, importlib.import_module, "flaky_shop.tasks")
    pytest.raises(MillpondError, importlib.import_module("flaky_shop.tasks").again).match("no other task")


def test_the_parent_of_a_discovered_package_repeats_its_error(flaky_shop):
    flaky_shop(parent="make('a'); flake()")
    for _ in range(2):
        pytest.raises(ZeroDivisionError, import_task_modules, ["flaky_shop.parent.child"])


def test_an_overlapping_import_keeps_what_the_other_has_left(app, flaky_shop):
    flaky_shop(tasks="make('a'); flake()")
    with pytest.raises(KeyError), tracked_import("flaky_shop.tasks"):
        pytest.raises(ZeroDivisionError, in_thread(app._registry.import_all_tasks).result, WAIT)
        raise KeyError
    pytest.raises(ZeroDivisionError, app._registry.import_all_tasks)


def test_a_second_serve_waits_for_the_imports_of_the_first(app, serve, gate, monkeypatch):
    importing = threading.Event()

    def import_slowly(_):
        importing.set()
        gate.wait(WAIT)
        with_task(app)

    monkeypatch.setattr("millpond._tasks.registry.import_task_modules", import_slowly)
    loads = []
    to_thread = asyncio.to_thread
    monkeypatch.setattr(asyncio, "to_thread", lambda work: loads.append(work) or to_thread(work))
    app.autodiscover("shop")
    first = serve(app).start()
    assert importing.wait(WAIT)
    second = serve(app).start()
    eventually(lambda: len(loads) == 2)
    gate.set()
    assert first.result(WAIT).json == second.result(WAIT).json


def test_a_declaring_call_leases_nothing_and_lists_the_filters_of_each_fetch(serve, proxy):
    app = Millpond(url=proxy.url)
    job = with_task(app, schedule="0 0 29 2 *").enqueue(1)
    app.workflow(name="flow", version=3)(lambda: None)
    app.task(name="mail", portable=True, concurrency=2, min_priority=-1, max_priority=5, group_limit=3)(lambda: None)
    function = serve(app, concurrency=4)
    declared = function.call("declare").json
    assert declared == {
        "worked": False,
        "queues": [
            {"queue": "default", "slots": 4, "workflows": [{"name": "flow", "version": 3}]},
            {"queue": "mail", "slots": 2, "min_priority": -1, "max_priority": 5, "group_limit": {"default": 3}},
        ],
    }
    assert job.get().state == "created" and [each["key"] for each in app.schedules()] == ["double"]
    fetches = {}
    proxy.before = lambda path, body: fetches.update({path: body}) if path.endswith(":fetch") else None
    assert function.call().json == declared | {"worked": True}
    for queue in declared["queues"]:
        fetch = json.loads(fetches[f"/v1/jobQueues/{queue.pop('queue')}:fetch"])
        assert all(fetch[name] == value for name, value in queue.items() if name != "slots")

    with_task(release := Millpond(url=proxy.url))
    assert serve(release, queues=["default"]).call("declare").json["queues"] == [{"queue": "default", "slots": 8}]
    assert app.schedules() == []


@pytest.mark.parametrize("service", [None, "shop"])
def test_a_late_call_to_the_previous_release_leaves_the_schedules_alone(app, serve, proxy, service):
    old = Millpond(url=proxy.url)
    for release, schedules in [
        (old, {"edited": "0 0 29 2 *", "deleted": "0 0 29 2 *"}),
        (app, {"edited": "0 1 29 2 *", "added": "0 0 29 2 *"}),
    ]:
        for name, schedule in schedules.items():
            release.task(name=name, schedule=schedule)(lambda: None)
        assert not serve(release, service=service).call("declare").worked
    deployed = app.schedules()
    assert sorted(each["key"] for each in deployed) == ["added", "edited"]
    job = with_task(old).enqueue(1)
    proxy.paths.clear()
    assert serve(old, service=service).call().worked and ran_once(job)
    assert app.schedules() == deployed and not [path for path in proxy.paths if "schedule" in path.lower()]


def test_the_default_service_is_the_target_so_a_deleted_tasks_schedule_is_removed(app, server, serve):
    with_task(old := Millpond(url=server.url), queue="removed", schedule="0 0 29 2 *")
    with_task(app)
    for target, options, service in [
        ("x" * 255, {}, "wake-target:" + "x" * 243),
        ("shop", {"service": "own"}, "own"),
        ("shop", {}, "wake-target:shop"),
    ]:
        assert not serve(old, **options).call("declare", target=target).worked
        assert [each["annotations"]["service"] for each in app.schedules()] == [service]
    assert not serve(app).call("declare", target="other").worked and app.schedules()
    assert not serve(app).call("declare", target="shop").worked and app.schedules() == []


def test_a_call_that_joins_a_run_shares_its_slots_and_a_declaring_call_does_not_wait(app, serve, gate, joined):
    slow = app.task(name="slow")(lambda: gate.wait(WAIT))
    jobs = [slow.enqueue(), slow.enqueue()]
    function = serve(app, concurrency=1)
    calls = [function.start(target="one"), function.start(target="two")]
    eventually(lambda: len(joined) == 2 and jobs[0].get().state == "active")
    assert not function.call("declare").worked
    assert jobs[1].get().state == "created" and not any(call.done() for call in calls)
    gate.set()
    assert all(call.result(WAIT).worked for call in calls) and all(map(ran_once, jobs))
    assert not function.call().worked


def test_a_call_that_arrives_while_a_run_ends_starts_another(serve, proxy, gate, joined, monkeypatch):
    monkeypatch.setattr("millpond._worker.watcher._FAREWELL_TIMEOUT", WAIT)
    double = with_task(app := Millpond(url=proxy.url))
    leaving = threading.Event()
    proxy.before = lambda _, body: (leaving.set(), gate.wait(WAIT), None)[2] if is_farewell(body) else None
    function = serve(app)
    first = function.start()
    assert leaving.wait(WAIT)
    job = double.enqueue(2)
    second = function.start()
    eventually(lambda: len(joined) >= 2)
    gate.set()
    assert not first.result(WAIT).worked
    assert second.result(WAIT).worked and job.result(0) == 4


def test_a_client_that_disconnects_does_not_stop_the_run(app, serve, gate):
    job = app.task(name="slow")(lambda: gate.wait(WAIT)).enqueue()
    function = serve(app)

    async def disconnect():
        request = asyncio.create_task(function.exchange(WAKE, signed(WAKE)))
        await asyncio.to_thread(eventually, lambda: job.get().state == "active")
        request.cancel()

    asyncio.run(disconnect())
    gate.set()
    assert ran_once(job)


def test_at_the_time_limit_a_workflow_is_released_between_steps(app, serve, advance):
    steps = []

    def first():
        steps.append("first")
        advance(1000)
        eventually(lambda: current_run().attempt.is_stopping)

    @app.workflow
    def flow():
        current_workflow().step("first", first)
        current_workflow().step("second", steps.append, "second")

    job = flow.enqueue()
    function = serve(app, max_time=1000, shutdown_timeout=1000)
    assert function.call().worked and steps == ["first"] and job.get().status == "ready"
    assert function.call().worked and steps == ["first", "second"] and ran_once(job)
    assert not job.get().warnings


def test_the_time_limit_of_an_earlier_call_stops_no_task_of_a_later_one(app, serve, gate, advance, joined):
    job = app.task(name="slow")(lambda: gate.wait(WAIT) and not current_run().attempt.is_stopping).enqueue()
    function = serve(app, max_time=1000, shutdown_timeout=0)
    earlier = function.start()
    eventually(lambda: job.get().state == "active")
    advance(600)
    later = function.start()
    eventually(lambda: len(joined) == 2)
    advance(400)
    assert earlier.result(WAIT).worked and not later.done()
    gate.set()
    assert later.result(WAIT).worked and job.result(0) is True and ran_once(job)


def test_a_rate_limit_is_not_waited_out(app, serve):
    double = with_task(app, queue="limited", rate_limit={"max": 1, "per": 200})
    jobs = [double.enqueue(1), double.enqueue(2)]
    assert serve(app).call().worked
    assert [job.get().state for job in jobs] == ["completed", "created"]


def test_a_refused_key_or_declaration_is_a_500_with_the_error(app, serve):
    secured = SecuredServer("--data-dir", "secured")
    try:
        for key, expected in [(secured.create_key(role="viewer"), "needs a key with --role worker"), ("wrong", "key")]:
            with_task(other := Millpond(url=secured.url, api_key=key))
            for reply in map(serve(other).call, ("declare", "wake")):
                assert reply.status == 500 and expected in reply.text and key not in reply.text
    finally:
        secured.kill()
    with_task(app, schedule="61 * * * *")
    reply = serve(app).call("declare")
    assert reply.status == 500 and "cannot set the schedule double" in reply.text


def test_a_server_that_is_down_or_silent_is_a_503_and_a_later_call_works(app, server, serve, monkeypatch):
    double = with_task(app)
    function = serve(app)
    assert not function.call().worked
    server.kill()
    with monkeypatch.context() as patch, socket.create_server(("127.0.0.1", free_port())) as silent:
        patch.setattr(drain, "_OUTAGE_MAX", 0.2)
        with_task(other := Millpond(url=f"http://127.0.0.1:{silent.getsockname()[1]}"))
        for reply in (function.call(), function.call("declare"), serve(other).call()):
            assert reply.status == 503 and reply.text.startswith("the function cannot use the Millpond server: ")
    server.start()
    job = double.enqueue(2)
    assert function.call().worked and job.result(0) == 4


def test_a_lifespan_lasts_across_calls_on_the_loop_of_the_tasks(app, serve):
    events = []

    @app.lifespan
    async def lifespan():
        events.append("opening")
        if len(events) == 1:
            raise OSError("postgresql://user:hunter2@database")
        events.append(asyncio.get_running_loop())
        yield
        events.append("closed")

    @app.task
    async def note():
        events.append(asyncio.get_running_loop())

    function = serve(app)
    job = note.enqueue()
    assert not function.call("declare").worked and events == []
    assert function.call() == (500, "a lifespan raised OSError: see the application's log")
    assert function.call().worked and ran_once(job)
    note.enqueue()
    assert function.call().worked
    function.close()
    assert events == ["opening", "opening", *[events[2]] * 3, "closed"]
    note.enqueue()
    assert function.call().worked and events[6] == "opening"


def test_a_send_that_nothing_awaits_ends_before_the_response(app, serve, monkeypatch):
    monkeypatch.setattr("millpond._serving.slots._BACKGROUND_WAIT", WAIT)
    later = with_task(app).using(delay=1000)
    sends = []

    async def send():
        await asyncio.sleep(0.2)
        return await later.aenqueue(1)

    @app.task
    async def forget():
        sends.append(asyncio.create_task(send()))

    forget.enqueue()
    assert serve(app).call().worked and sends[0].done()


def test_a_coroutine_that_lasts_delays_only_one_response(app, serve, monkeypatch, caplog):
    lasting = []

    @app.task
    async def connect():
        lasting.append(asyncio.create_task(asyncio.Event().wait()))

    connect.enqueue()
    function = serve(app)
    monkeypatch.setattr("millpond._serving.slots._BACKGROUND_WAIT", 0.01)
    assert function.call().worked and not function.call().worked and not lasting[0].done()
    assert caplog.text.count("tasks have left coroutines running (1)") == 1


def test_a_call_that_joins_during_the_last_fetch_fetches_again(serve, proxy, gate, joined, monkeypatch):
    double = with_task(app := Millpond(url=proxy.url))
    fetches = []

    def hold_second_fetch(path, _):
        if path.endswith(":fetch"):
            fetches.append(path)
            if len(fetches) == 2:
                gate.wait(WAIT)

    # Otherwise a watch could report the job.
    cover = Watcher.cover
    monkeypatch.setattr(Watcher, "cover", lambda watcher, *_: cover(watcher, [], set(), set(), 0))
    proxy.after = hold_second_fetch
    function = serve(app)
    first = function.start()
    eventually(lambda: len(fetches) == 2)
    job = double.enqueue(2)
    second = function.start()
    eventually(lambda: len(joined) == 2)
    gate.set()
    assert second.result(WAIT).worked and job.get().state == "completed" and first.result(WAIT).json


def test_the_process_keeps_its_signals_logging_and_output(app, serve):
    def state():
        loggers = [logging.root, *map(logging.getLogger, ("millpond", "millpond.worker"))]
        handlers = list(map(signal.getsignal, signal.valid_signals()))
        return handlers, [(each.level, list(each.handlers)) for each in loggers], sys.stdout, sys.stderr

    job = app.task(name="id")(lambda: current_job().id).enqueue()
    before = state()
    assert serve(app).call().worked and job.result(0) == job.id
    assert state() == before
