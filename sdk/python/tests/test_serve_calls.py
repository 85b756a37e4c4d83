"""The watches with which `app.serve` names its calls."""

import asyncio
import json
import threading

import pytest
from serving import body_of, is_farewell, signed
from support import WAIT, eventually, ran_once

from millpond import Millpond


@pytest.fixture
def app(proxy):
    with Millpond(url=proxy.url) as app:
        yield app


@pytest.fixture
def requests(proxy):
    """Has the `wake_calls` of each watch, or None without the field, and "fetch" for each fetch."""
    requests = []

    def note(path, body):
        if path.endswith(":fetch"):
            requests.append("fetch")
        elif path.endswith(":watch"):
            requests.append(json.loads(body).get("wake_calls"))

    proxy.before = note
    return requests


def latest_watch(requests):
    return [each for each in requests if each != "fetch"][-1]


def test_each_run_names_its_call_in_place_of_the_probe_and_before_any_fetch(app, serve, proxy, requests):
    task = app.task(name="task")(lambda: None)
    function = serve(app)
    for id in ("cold", "warm"):
        job = task.enqueue()
        proxy.wait_until_idle()
        requests.clear()
        proxy.paths.clear()
        assert function.call(id=id).worked, job.get()
        assert proxy.paths[0] == "/v1/workers:watch" and "/v1/jobQueues?page_size=1" not in proxy.paths
        assert requests[0] == [id] and requests.count(None) == 1
        assert all(each in ([id], "fetch", None) for each in requests) and ran_once(job)


def test_no_fetch_precedes_the_acknowledgement_of_the_first_watch(app, serve, proxy, requests):
    app.task(name="task")(lambda: None)
    function = serve(app)
    assert not function.call().worked
    proxy.wait_until_idle()
    requests.clear()
    lost = proxy.lose_once(":watch")
    assert not function.call(id="warm").worked and lost
    assert requests[:2] == [["warm"], ["warm"]]


def test_a_call_is_named_from_its_arrival_until_its_work_ends(app, serve, gate, advance, requests):
    job = app.task(name="slow")(lambda: gate.wait(WAIT)).enqueue()
    function = serve(app, max_time=1000)
    earlier = function.start(id="earlier")
    eventually(lambda: job.get().state == "active")
    advance(600)

    async def disconnect():
        body = body_of("wake")
        request = asyncio.create_task(function.exchange(body, signed(body, id="cut")))
        await asyncio.to_thread(eventually, lambda: latest_watch(requests) == ["earlier", "cut"])
        request.cancel()

    asyncio.run(disconnect())
    advance(400)
    assert earlier.result(WAIT).worked
    eventually(lambda: latest_watch(requests) == ["cut"])
    gate.set()
    eventually(lambda: None in requests)
    assert ran_once(job)


def test_a_call_that_joins_is_acknowledged_before_its_last_fetch(app, serve, proxy, gate, requests):
    job = app.task(name="slow")(lambda: gate.wait(WAIT)).enqueue()
    function = serve(app)
    first = function.start(id="first")
    eventually(lambda: job.get().state == "active")
    note = proxy.before
    is_down = True

    def refuse_the_name(path, body):
        if is_down and b'"second"' in body:
            requests.append("refused")
            return 502, b"bad gateway"
        return note(path, body)

    proxy.before = refuse_the_name
    second = function.start(id="second")
    eventually(lambda: "refused" in requests)
    gate.set()
    assert ran_once(job)
    requests.clear()
    eventually(lambda: requests.count("refused") >= 2 or second.done())
    assert not second.done()
    is_down = False
    assert first.result(WAIT).worked and second.result(WAIT).worked
    assert "fetch" in requests[requests.index(["first", "second"]) :]


def test_a_further_run_names_the_call_again(app, serve, proxy, gate, joined, requests, monkeypatch):
    monkeypatch.setattr("millpond._worker.watcher._FAREWELL_TIMEOUT", WAIT)
    app.task(name="task")(lambda: None)
    note = proxy.before
    leaving = threading.Event()

    def hold_the_farewell(path, body):
        note(path, body)
        if is_farewell(body):
            leaving.set()
            gate.wait(WAIT)

    proxy.before = hold_the_farewell
    function = serve(app)
    first = function.start(id="first")
    assert leaving.wait(WAIT)
    second = function.start(id="second")
    eventually(lambda: len(joined) == 2)
    gate.set()
    assert not first.result(WAIT).worked and not second.result(WAIT).worked
    assert ["second"] in requests[requests.index(None) :] and requests.count(None) == 2


def test_a_run_takes_the_job_of_its_lost_last_fetch(app, serve, proxy, gate):
    """The next fetch overtakes the report of the lost one, and no watch tells of the released job in time."""
    task = app.task(name="task")(lambda: None)
    overtaken = threading.Event()
    jobs = []

    def fetch_count():
        return sum(path.endswith(":fetch") for path in proxy.paths)

    def before(path, body):
        if path.endswith(":fetch") and fetch_count() == 2:
            jobs.append(task.enqueue())
        elif path.endswith(":abandon"):
            overtaken.wait(WAIT)

    def after(path, response):
        if path.endswith(":watch") and json.loads(response)["ready"]:
            gate.wait(WAIT)
        elif path.endswith(":fetch") and fetch_count() == 3:
            overtaken.set()
        return path.endswith(":fetch") and fetch_count() == 2

    proxy.before = before
    proxy.after = after
    assert serve(app).call().worked and overtaken.is_set() and ran_once(jobs[0])
