"""With a codec, no value reaches the server unencoded, and the program sees the same values as without one."""

import asyncio
import base64
import json
import os
import re
import runpy
import shutil
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path

import psycopg
import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from sample_codec import Person, Scrambler, Tasks
from support import ROOT, WAIT, Server, blocks, eventually, extend_tasks, failure

from millpond import CodecError, Millpond, MillpondError, current_job
from millpond._http.transport import Exchange
from millpond._warnings import warn_once
from millpond.testing import TestJob

SECRET = "plantedword"
GUIDE = "docs/guides/encrypt-job-data.md"
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(-1e9, 1e9) | st.text(max_size=5).map(SECRET.__add__),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["task", "$encoded", "output", SECRET]), inner)
    ),
    max_leaves=5,
)


@pytest.fixture
def sent(monkeypatch):
    """The bodies of this process's HTTP requests."""
    bodies = bytearray()

    def record(*arguments):
        exchange = Exchange(*arguments)
        bodies.extend(exchange.body or b"")
        return exchange

    monkeypatch.setattr("millpond._http.connection.Exchange", record)
    return bodies


def start_tour(tasks, value, connection=None):
    [handle] = tasks.app.enqueue_all([tasks.tour.prepare(value)], connection=connection)
    return handle


def check_tour(handle, value):
    assert handle.result(WAIT) == [value] * 6
    assert handle.get().data["args"] == [value]
    steps = {step.name: step.result for step in handle.steps() if step.kind != "signal"}
    assert [steps["copy"], steps["go"], steps["one"].get("output")] == [value] * 3
    *events, result = handle.events()
    assert [event.data for event in events if event.type == "chunk"] == [value]
    assert result.output == [value] * 6


def test_any_value_is_hidden_from_the_server_and_unchanged_for_the_program(millpond_server, sent):
    tasks = Tasks()

    @given(VALUES)
    @example({"$encoded": Scrambler().encode("1")})
    @example({"task": SECRET, "$encoded": SECRET})
    @settings(max_examples=8, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    def check(value):
        sent.clear()
        handle = start_tour(tasks, value)
        handle.send_signal("go", value)
        assert [job.data["args"] for job in millpond_server.enqueued(tasks.tour)] == [[value]]
        last = millpond_server.drain(timeout=WAIT)[-1]
        assert (last.output, last.progress) == ([value] * 6, [value])
        check_tour(handle, value)
        assert b"$encoded" in sent and SECRET.encode() not in sent

    check()


def test_inline_mode_and_unit_tests_see_the_same_values(sent):
    tasks = Tasks(inline=True)
    with tasks.app:
        handle = start_tour(tasks, SECRET)
        handle.send_signal("go", SECRET)
        check_tour(handle, SECRET)
    assert SECRET.encode() not in sent
    unit = TestJob(tasks.app, signals={"go": SECRET})
    assert unit.run(tasks.tour.prepare(SECRET)) == [SECRET] * 6
    assert unit.chunks == [unit.sent[0].data] == [SECRET]


def run_every_kind_of_job(tasks, transaction):
    app = tasks.app
    with transaction as connection:
        tour = start_tour(tasks, SECRET, connection)
        jobs = [tasks.meet.prepare(Person(name=SECRET)), tasks.commit.prepare(SECRET), tasks.give_up.prepare(SECRET)]
        jobs.append(app.job_queue("echo").prepare(SECRET, on_complete="notices"))
        meeting, committed, *_ = app.enqueue_all(jobs, connection=connection)
        flow = app.flow()
        parent = flow.add("parent", tasks.echo.prepare(SECRET))
        child = flow.add("child", tasks.collect.prepare(SECRET), depends_on=[parent])
        flow.enqueue(connection=connection)
        batch = app.create_batch(final=tasks.echo.prepare(SECRET), connection=connection)
        batch.add([tasks.echo.prepare(SECRET)], connection=connection)
        batch.seal(connection=connection)
    tour.send_signal("go", SECRET)
    meeting.send_signal("guest", Person(name=SECRET))
    check_tour(tour, SECRET)
    assert meeting.result(WAIT) == [SECRET, SECRET]
    assert child.result(WAIT) == [SECRET, {"parent": SECRET}]
    assert committed.result(WAIT) == batch.result(WAIT) == next(batch.members()).output == SECRET


def start_worker(worker, url, source, **variables):
    shutil.copy(Path(__file__).with_name("sample_codec.py"), "tasks.py")
    extend_tasks("tasks = Tasks()\napp = tasks.app")
    extend_tasks(source)
    return worker("--concurrency", "4", MILLPOND_URL=url, **variables)


def test_a_planted_secret_is_nowhere_in_the_database(postgres, database, worker, request):
    server = Server("--database-url", database)
    request.addfinalizer(server.kill)
    start_worker(worker, server.url, f"app.periodic('0 0 29 2 *', args=[{SECRET!r}])(tasks.echo)", DATABASE=database)
    tasks = Tasks(url=server.url)
    run_every_kind_of_job(tasks, nullcontext())
    run_every_kind_of_job(tasks, psycopg.connect(database))

    def outputs_of_copies(queue):
        return [job.output for job in tasks.app.job_queue(queue).find_jobs() if job.source]

    eventually(lambda: outputs_of_copies("notices") == [[SECRET, SECRET]] * 2)
    eventually(lambda: outputs_of_copies("default") == [[SECRET, {}]] * 2)
    assert [schedule["job"]["data"] for schedule in tasks.app.schedules()] == [SECRET]
    assert Millpond(url=server.url).job_queue("echo").send("unprotected").id
    dump = subprocess.check_output([postgres.program("pg_dump"), database], text=True)
    assert [word for word in (SECRET, "unprotected") if word in dump or word.encode().hex() in dump] == ["unprotected"]


def test_the_calls_of_queues_and_topics(millpond_server, sent):
    app = Millpond(codec=Scrambler())
    queue = app.job_queue("manual")
    queue.subscribe("event")
    [handle] = asyncio.run(app.apublish("event", SECRET))
    queue.update_jobs(handle.id, data=[SECRET])
    assert [handle.send_signal("go", SECRET, idempotency_key="k") for _ in range(2)] == [True, False]
    [job] = queue.fetch()
    queue.report(job, progress=SECRET)
    queue.complete(job, SECRET)
    assert (job.data, handle.get().progress, asyncio.run(handle.aresult(0))) == ([SECRET], SECRET, SECRET)
    queue.schedule("0 0 29 2 *", queue.prepare(SECRET))
    app.queue("plain").send(SECRET)
    app.topic("news").send(SECRET)
    assert app.queue("plain").lease()[0].data == app.topic("news").group("all").lease()[0].data == SECRET

    pytest.raises(MillpondError, queue.find_jobs, data={"a": SECRET}).match("data cannot be used with a codec")
    pytest.raises(MillpondError, queue.redrive, data={"a": SECRET}).match("data cannot")
    pytest.raises(MillpondError, queue.find_jobs, text=SECRET).match("text cannot")
    pytest.raises(MillpondError, app.queue("plain").send, b"bytes").match("data cannot")
    pytest.raises(MillpondError, app.queue("plain").send, 1, idempotency_key="k").match("idempotency_key cannot")
    pytest.raises(CodecError, app.enqueue_all, [queue.prepare(1), app.job_queue("other").prepare("unencodable")])
    assert millpond_server.enqueued() == []
    assert SECRET.encode() not in sent


def test_a_repeated_batch_adds_no_job_twice(millpond_server):
    app = Millpond(codec=Scrambler())
    queue = app.job_queue("manual")
    members = [queue.prepare(1), queue.prepare(1), queue.prepare(2, id=uuid.uuid4())]
    final = queue.prepare(3, id=uuid.uuid4())
    for _ in range(2):
        batch = app.send_batch(members, final=final)
        assert ([job.data for job in batch.members()], batch.skipped) == ([1, 1, 2], [])


def test_a_wrong_key_fails_the_attempt_and_repeats_no_step(millpond_server, drain):
    codec = Scrambler()
    app = Millpond(codec=codec)
    charges = []

    @app.queue_task(retry_on=OSError, no_retry_on=MillpondError, retry_delay=3600)
    def order(value):
        receipt = current_job().step("charge", lambda: charges.append(value) or "paid")
        current_job().receive_signal("go", timeout=600)
        return receipt

    handles = [order.enqueue(1), app.job_queue("order").job(Millpond().job_queue("order").send(2).id)]
    drain()
    for handle in handles:
        handle.send_signal("go")
    codec.key = "second"
    assert [(job.state, job.output["name"]) for job in drain()] == [("retry", "millpond.CodecError")] * 2
    codec.key = "first"
    millpond_server.run_deferred()
    assert ([job.output for job in drain()], charges) == (["paid"] * 2, [1, 2])

    for reader in (Millpond(), Millpond(codec=Scrambler("second"))):
        handle = reader.job_queue("order").job(handles[0].id)
        pytest.raises(CodecError, handle.result, 0)
        pytest.raises(CodecError, list, handle.events())
        encoded, plain = reader.job_queue("order").find_jobs()
        assert (list(encoded.data), plain.data) == (["$encoded"], 2)


def test_a_worker_postpones_only_the_jobs_that_it_cannot_decode(server, worker):
    own, other = (Millpond(url=server.url, codec=Scrambler(key)) for key in ("first", "second"))
    unreadable = [other.job_queue(name).send(0) for name in ("many", "echo")]
    readable = [own.job_queue("many").send(number) for number in (1, 2)]
    start_worker(worker, server.url, "app.batch_handler('many', batch_size=3)(lambda jobs: [-j.data for j in jobs])")
    assert [handle.result(WAIT) for handle in readable] == [-1, -2]
    eventually(lambda: all((job := each.get()).logs and job.state != "active" for each in unreadable))
    for job in (handle.get() for handle in unreadable):
        assert "cannot decode data" in job.logs[0] and job.attempts == []


def test_the_errors_of_the_sdk_quote_no_value(drain, sent):
    app = Millpond(codec=Scrambler(), typed=True)
    mistakes = {
        "progress has an invalid value": lambda job: job.progress(SECRET * 400),
        "chunk has an invalid value": lambda job: job.emit(SECRET * 6000),
        "data has an invalid value": lambda job: app.job_queue("other").send({SECRET}),
        "string_type": lambda job: err.enqueue([SECRET]),
        "its result has an invalid value": lambda job: {SECRET: {SECRET}},
        "bytes, limit": lambda job: SECRET * 60_000,
        "int_parsing": lambda job: job.using(result_type=int).step("count", lambda: SECRET),
        "signal 'go'": lambda job: job.receive_signal("go", type=int, timeout=600),
        "cannot encode result": lambda job: job.step("copy", lambda: f"unencodable {SECRET}"),
        "cannot encode the result": lambda job: f"unencodable {SECRET}",
    }

    @app.queue_task(retry_limit=0)
    def err(message: str):
        with ThreadPoolExecutor() as pool:
            return pool.submit(mistakes[message], current_job()).result()

    handles = {message: err.enqueue(message) for message in mistakes}
    handles["signal 'go'"].send_signal("go", SECRET)
    handles["the argument message"] = app.job_queue("err").send([SECRET])
    drain()
    for message, handle in handles.items():
        assert message in failure(handle)["message"]
    assert SECRET.encode() not in sent
    pytest.raises(MillpondError, err.enqueue, [SECRET]).match(SECRET)


@pytest.mark.parametrize("inline", [False, True])
def test_progress_and_chunks_that_cannot_be_stored_are_dropped_alone(inline, request, caplog):
    drain = list if inline else request.getfixturevalue("drain")
    warn_once.cache_clear()
    with Millpond(codec=Scrambler(), inline=inline) as app:

        @app.task(name="talk", retry_limit=0)
        def talk():
            current_job().progress("x" * 4000)
            for chunk in ("first", "x" * 60_000, None, "unencodable", "last"):
                current_job().emit(chunk)

        handle = talk.enqueue()
        drain()
        shown = [getattr(event, "data", "gap") for event in handle.events() if event.type in ("chunk", "gap")]
        assert (shown, handle.get().state) == (["first", "gap", None, "gap", "last"], "completed")
    assert caplog.text.count("dropped") == 3


def test_a_batch_sends_no_hash_of_the_input_of_a_job_with_an_id(millpond_server, sent):
    app = Millpond(codec=Scrambler())
    queue = app.job_queue("manual")
    app.send_batch([queue.prepare(data, id=uuid.uuid4()) for data in (1, 2)], final=queue.prepare())
    assert len(set(re.findall("[0-9a-f]{64}", sent.decode()))) == 1


def test_a_failure_task_gets_the_input_of_a_job_that_crashed_was_cancelled_or_expired(server, worker):
    tasks = Tasks(url=server.url)
    tasks.crash.enqueue("failed")
    tasks.crash.using(delay=3600).enqueue("cancelled").cancel()
    tasks.crash.using(queue="unserved", retention=1).enqueue("expired")
    start_worker(worker, server.url, "")

    def outputs():
        copies = tasks.app.job_queue("default").find_jobs(states=["completed"])
        return {job.source["reason"]: job.output for job in copies}

    eventually(lambda: len(outputs()) == 3)
    assert outputs() == {reason: [reason, {}] for reason in ("failed", "cancelled", "expired")}


def test_an_invalid_codec_is_refused():
    class Awaited(Scrambler):
        async def decode(self, encoded): ...

    for codec in ("key", Scrambler, Awaited()):
        pytest.raises(MillpondError, Millpond, codec=codec).match("expected an instance with the methods")


RELAY = """
millpond.task('relay', async (input, job) => {
  job.emit(input)
  const tasks = millpond.jobQueue('default')
  await tasks.ensure()
  return tasks.result((await tasks.send({ task: 'wrap', args: [input] })).id)
})
await millpond.work()
"""


def test_typescript_and_python_read_each_others_values_with_the_recipe(millpond_server, drain, spawn, monkeypatch):
    old, new = (f"{id}:{base64.b64encode(os.urandom(32)).decode()}" for id in ("old", "new"))
    sdk = ROOT / "sdk/typescript"
    recipe = re.findall(r"```ts\n(.*?)```", (ROOT / GUIDE).read_text(), re.DOTALL)[0]
    source = recipe.replace("'millpond'", json.dumps(str(sdk / "dist/index.js"))) + RELAY
    program = subprocess.check_output([sdk / "node_modules/.bin/esbuild", "--loader=ts"], input=source, text=True)
    node = spawn(
        "node", "--input-type=module", "-e", program, MILLPOND_URL=millpond_server.url, JOB_KEYS=f"{old},{new}"
    )
    monkeypatch.setenv("JOB_KEYS", f"{new},{old}")
    Path("recipe.py").write_text(blocks(GUIDE)[0])
    app = runpy.run_path("recipe.py")["app"]
    app.task(name="wrap")(lambda value: [value])

    value = {"task": SECRET, "snake_case": ["é🐸\0", 1.5, None]}
    handle = app.job_queue("relay").send(value)
    eventually(lambda: drain() or handle.get().attempts or node.poll() is not None)
    assert (handle.get().attempts, node.poll()) == ([], None)
    assert handle.result(WAIT) == [value]
    assert [event.data for event in handle.events() if event.type == "chunk"] == [value]
    [stored] = Millpond().job_queue("default").find_jobs(data={"task": "wrap"})
    assert (stored.data["$encoded"][:4], stored.output["$encoded"][:4]) == ("old.", "new.")


def test_the_attributes_of_an_error_pass_the_codec_and_every_reader_decodes_them(drain, sent):
    app = Millpond(codec=Scrambler())

    @app.queue_task
    def alert():
        seen.append(current_job().failure.error)

    @app.queue_task(retry_limit=0, on_failure=alert)
    def parse(text):
        error = ValueError("unreadable")
        vars(error).update(doc=text, code="E1", other=f"unencodable {text}")
        raise error

    @app.queue_task
    def caller():
        seen.extend(
            error.output for error in current_job().call_all("a", [parse.prepare(SECRET)], return_exceptions=True)
        )

    seen = []
    handle = parse.enqueue(SECRET)
    caller.enqueue()
    drain()
    seen += [failure(handle), handle.get().output, list(handle.events())[-1].error]
    assert [(error["doc"], error["code"], "other" in error) for error in seen] == [(SECRET, "E1", False)] * 6
    assert SECRET.encode() not in sent


def test_the_attributes_of_the_nested_errors_that_typescript_stores_are_decoded():
    coder = Millpond(codec=Scrambler())._client.coder

    def error(value):
        inner = {"message": "inner", "doc": value}
        return {"message": "outer", "cause": inner, "errors": [inner]}

    stored = error(coder.encode("doc", SECRET))
    assert coder.decode_job({"output": stored})["output"] == error(SECRET)
    assert coder.decode_step({"error": stored})["error"] == error(SECRET)


@pytest.mark.parametrize("thrown", [{"input": SECRET, "status": 400}, [SECRET]])
def test_an_error_that_typescript_has_encoded_whole_is_decoded(thrown):
    coder = Millpond(codec=Scrambler())._client.coder
    stored = coder.encode("output", thrown)
    assert coder.decode_error(stored) == thrown
    assert coder.decode_job({"output": stored})["output"] == thrown
    assert coder.decode_step({"error": stored})["error"] == thrown
