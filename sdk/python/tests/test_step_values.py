"""Results, arguments, signals and errors are the same in every run."""

import io
import json
import subprocess
import urllib.error
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from http import HTTPStatus
from uuid import UUID, uuid4

import aiohttp
import httpx2 as httpx
import psycopg
import pytest
import sqlalchemy.exc
import yarl
from pydantic import BaseModel, Field, HttpUrl, TypeAdapter, ValidationError, field_validator
from simulation import Simulation

from millpond import MillpondError, RetryAfterError, current_job, current_step
from millpond._wire.stored_error import stored_error

SECRET = "hunter" + "2"
validations = []


@dataclass(frozen=True)
class Price:
    amount: Decimal


class Order(BaseModel):
    id: UUID = Field(default_factory=uuid4)
    prices: list[Price] = [Price(Decimal("1.10"))]
    link: HttpUrl = HttpUrl("https://shop.example/a")
    status: HTTPStatus = HTTPStatus.OK
    due: datetime

    @field_validator("due")
    @classmethod
    def count(cls, due):
        validations.append(due)
        return due


def test_typed_arguments_and_signals_are_parsed_once(local, drain):
    seen = []

    @local.task(name="remind", typed=True, signals={"change": Order, "go": None})
    def remind(order: Order):
        job = current_job()
        order.prices.append(order.prices[0])
        seen.append((order, job.receive_signal("change"), job.using(result_type=UUID).step("id", uuid4)))
        job.receive_signal("go")

    validations.clear()
    handle = local.job_queue("default").send({"task": "remind", "args": [{"due": "2030-01-01T00:00:00Z"}]})
    handle.send_signal("change", {"due": "2031-01-01T00:00:00Z"})
    assert drain() and handle.send_signal("go") and drain()
    assert seen[0] == seen[1] and len(validations) == 2 and list(map(type, seen[1])) == [Order, Order, UUID]


def test_arguments_that_middleware_has_decrypted_are_not_stored():
    def task(words: list[str]):
        current_job().sleep_for("nap", 1)
        return words

    def decrypt(job):
        job.data["args"][0] = [SECRET]
        yield

    world = Simulation(task, "sealed", typed=True)
    world.app.use(attempt=decrypt)
    assert world.result() == [SECRET] and SECRET not in json.dumps(world.requests)


def test_a_sender_checks_the_declared_signals(local, drain):
    @local.task(signals={"change": Order})
    def remind():
        return current_job().receive_signal("change").due.year

    handle = remind.enqueue()
    with pytest.raises(MillpondError, match="one of the task's signals: change"):
        handle.send_signal("chnage")
    with pytest.raises(MillpondError, match="data.due is missing"):
        remind.job(handle.id).send_signal("change", {})
    handle.send_signal("change", Order(due=datetime(2030, 1, 1, tzinfo=UTC)))
    assert drain() and handle.result(0) == 2030


@pytest.mark.parametrize("typed", [False, True])
def test_a_step_returns_the_handles_of_the_jobs_that_it_sends(local, drain, millpond_server, typed):
    @local.task(typed=True)
    def day(number: int) -> date:
        return date(2030, 1, number)

    @local.task(typed=typed)
    def send():
        job = current_job()
        handles = [job.step("one", day.enqueue, 1), *job.step("all", local.enqueue_all, [day.prepare(2)])]
        handles.append(job.step("keyed", lambda: day.using(id=current_step().idempotency_key).enqueue(3)))
        handles.append(job.step("batch", local.send_batch, [], final=day.prepare(4)))
        job.sleep_until("later", datetime(2100, 1, 1, tzinfo=UTC))
        return [handle.result(0).day for handle in handles]

    handle = send.enqueue()
    assert len(drain()) == 5
    millpond_server.skip_sleep(handle)
    assert len(drain()) == 1 and handle.result(0) == [1, 2, 3, 4]


def test_two_tasks_with_one_job_id_have_different_keys(local, drain):
    task = local.task(lambda: current_job().step("pay", lambda: current_step().idempotency_key)).using(id=uuid4())
    handles = [task.using(queue=queue).enqueue() for queue in "ab"]
    assert drain() and len({handle.result(0) for handle in handles}) == 2


def throw(error):
    raise error


def replayed(error):
    caught = []

    def task():
        try:
            current_job().step("call", throw, error)
        except type(error) as each:
            caught.append(each)
        current_job().sleep_for("nap", 1)

    world = Simulation(task)
    world.result()
    assert caught[0] is error and caught[1] is not error and not world.logs
    assert SECRET not in json.dumps(world.requests)
    return caught[1]


def test_a_replayed_http_error_has_its_response_and_no_credentials():
    request = httpx.Request("POST", f"https://me:{SECRET}@pay.example/?k={SECRET}", headers={"x": SECRET}, json=SECRET)
    headers = {"Retry-After": "3", "Set-Cookie": SECRET}
    response = httpx.Response(402, request=request, headers=headers, json={"code": "declined", "token": SECRET})
    error = replayed(httpx.HTTPStatusError("declined", request=request, response=response))
    assert (error.response.status_code, error.response.is_client_error, error.request.method) == (402, True, "POST")
    assert error.response.json() == {"code": "declined", "token": "[redacted]"}
    assert error.response.headers["RETRY-after"] == "3" and SECRET.encode() not in error.response.content
    with pytest.raises(AttributeError, match="read that inside the step"):
        error.response.iter_lines()


@pytest.mark.parametrize(
    "name", ["page_token", "NextToken", "nextPageToken", "x-continuation-token", "resume_token", "total_tokens"]
)
def test_a_replayed_error_keeps_its_cursors_and_no_other_tokens(name):
    kinds = ["", "access_", "refresh_", "bearer_", "id_", "auth_", "session_", "github_", "page_access_"]
    body = {name: "second"} | {f"{kind}token": SECRET for kind in kinds}
    error = OSError(body)
    vars(error).update({name: "second"}, response=httpx.Response(429, headers=body, json=body))
    again = replayed(error)
    for fields in (vars(again), again.args[0], again.response.headers, again.response.json()):
        assert fields[name] == "second"
    assert ("second" in json.dumps(stored_error(error))) == (name == "total_tokens")


class Declined(Exception):
    def __init__(self, *, price):
        super().__init__("declined", price.amount)
        self.price = price
        self.api_key = SECRET
        self.itself = self
        self.__cause__ = KeyError("card")


@dataclass(frozen=True)
class Frozen(Exception):
    status: HTTPStatus


URL = yarl.URL("https://pay.example/")
ERRORS = [
    (Declined(price=Price(Decimal(1))), lambda it: (type(it), it.args, it.price.amount, repr(it.__cause__))),
    (Frozen(HTTPStatus.GONE), lambda it: it.status.phrase),
    (FileNotFoundError(2, "missing", "a.txt"), lambda it: (type(it), it.errno, it.filename)),
    (subprocess.CalledProcessError(3, ["ls"], b"\xff"), lambda it: (it.returncode, it.stdout)),
    (json.JSONDecodeError("bad", "{", 1), lambda it: it.pos),
    (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), lambda it: (it.start, it.object)),
    (RetryAfterError("busy", delay=2.5), lambda it: it.delay),
    (ExceptionGroup("all", [KeyError(1), ExceptionGroup("inner", [OSError()])]), lambda it: repr(it.subgroup(OSError))),
    (urllib.error.HTTPError(str(URL), 404, "gone", {}, None), lambda it: (it.code, it.reason)),
    (aiohttp.ClientResponseError(aiohttp.RequestInfo(URL, "GET", {"x": SECRET}), (), status=429), lambda it: it.status),
    (sqlalchemy.exc.IntegrityError("insert", {}, psycopg.errors.UniqueViolation()), lambda it: it.orig.sqlstate),
]


@pytest.mark.parametrize(("error", "read"), ERRORS, ids=[type(error).__name__ for error, _ in ERRORS])
def test_a_replayed_error_has_its_class_message_and_fields(error, read):
    again = replayed(error)
    assert (str(again), read(again)) == (str(error), read(error))


def test_the_stream_of_an_error_stays_unread_and_its_replay_says_where_to_read_it():
    error = urllib.error.HTTPError(str(URL), 404, "gone", {}, io.BytesIO(b"body"))
    with pytest.raises(AttributeError, match="read that inside the step"):
        replayed(error).read()
    assert error.read() == b"body"


def test_a_replayed_database_error_has_its_diagnostics(database):
    with psycopg.connect(database) as connection:
        sql = "create table t (id int primary key); insert into t values (1), (1)"
        error = pytest.raises(psycopg.IntegrityError, connection.execute, sql).value
    assert replayed(error).diag.constraint_name == "t_pkey"


def test_a_replayed_validation_error_has_its_details():
    error = pytest.raises(ValidationError, TypeAdapter(list[int]).validate_python, ["x"]).value
    assert [(each["type"], each["loc"]) for each in replayed(error).errors()] == [("int_parsing", (0,))]


@pytest.mark.parametrize("is_listed", [False, True])
def test_an_error_whose_class_has_moved_is_found_in_errors_or_costs_no_attempt(is_listed):
    class Busy(OSError):
        pass

    errors = [Busy(), Busy()]

    def task():
        with suppress(Busy):
            current_job().step("call", lambda: throw(errors.pop()))
        current_job().sleep_for("nap", 1)

    world = Simulation(task, errors=[Busy] if is_listed else [])
    assert world.run() == "suspend"
    Busy.__module__ = f"moved{is_listed}"
    world.result()
    assert (world.job["retry_count"], len(errors)) == (0, is_listed)
    assert ["Busy of its stored error is not loaded" in line for line in world.logs] == [True] * (not is_listed)
