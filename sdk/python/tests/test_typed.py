from __future__ import annotations

import enum
import functools
import sys
import threading
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, ConfigDict, Field, SecretStr

from millpond import Millpond, MillpondError, current_job

ID = UUID(int=7)
NOON = datetime(2027, 1, 2, 12, tzinfo=UTC)


class Plan(enum.Enum):
    FREE = 1


@dataclass
class Line:
    price: Decimal
    due: date


@dataclass
class Refund:
    price: Decimal
    due: date


class Order(BaseModel):
    order_id: UUID = Field(alias="orderId")
    lines: list[Line]
    token: SecretStr | None = None
    is_gift: bool = True
    is_trial: bool = Field(False, exclude=True)


ORDER = Order(orderId=ID, lines=[Line(Decimal("1.10"), NOON.date())])


@pytest.fixture
def app(millpond_server):
    return Millpond(typed=True)


def test_values_travel_as_plain_json_and_arrive_as_their_types(millpond_server, app):
    received = []

    @app.task
    def bill(order: Order, plain, *times: datetime, plan: Plan, **ids: UUID) -> Line:
        received.extend([order, plain, times, plan, ids])
        return order.lines[0]

    handle = bill.enqueue(ORDER, (1,), NOON, plan=Plan.FREE, user=str(ID))
    [job] = millpond_server.drain()
    line = {"price": "1.10", "due": "2027-01-02"}
    assert job.data["args"] == [{"order_id": str(ID), "lines": [line]}, [1], "2027-01-02T12:00:00Z"]
    assert (job.data["kwargs"], job.output) == ({"plan": 1, "user": str(ID)}, line)
    assert received == [ORDER, [1], (NOON,), Plan.FREE, {"user": ID}]
    assert handle.result(0) == bill.job(handle.id).result(0) == ORDER.lines[0]


def test_flows_and_schedules_are_typed_and_other_tasks_are_not(millpond_server, app):
    @app.periodic(60, args=[Decimal(1)])
    @app.task
    async def price(amount: Decimal) -> Decimal:
        return amount

    @app.task(typed=False)
    def untyped(amount: Decimal) -> Decimal:
        return type(amount).__name__

    @app.task
    def total() -> Decimal:
        assert current_job().parent_outputs() == {"a": "0.1", "b": "0.1", "c": "str"}
        return sum(current_job().parent_outputs(price).values())

    flow = app.flow()
    parents = [flow.add(ref, price.prepare(Decimal("0.1"))) for ref in "ab"] + [flow.add("c", untyped.prepare("1"))]
    last = flow.add("total", total.prepare(), depends_on=parents)
    flow.enqueue()
    millpond_server.drain()
    assert last.result(0) == Decimal("0.2")
    pytest.raises(MillpondError, untyped.enqueue, Decimal(1)).match("not Decimal")


def test_a_value_that_would_not_arrive_is_refused_by_name(millpond_server, app):
    @app.task
    def take(
        order: Order = ORDER,
        extra: dict[str, Any] = (),
        line: Line | Refund = 0,
        ratio: float = 0,
        thread: threading.Thread = 0,
    ): ...

    for kwargs, message in [
        ({"order": {"orderId": "x", "lines": []}}, "order.orderId is 'x'.* valid UUID"),
        ({"order": {"orderId": ID}}, "order.lines is missing"),
        ({"order": Order(orderId=ID, lines=[], token="hunter2")}, "order.token is .* restores from JSON"),
        ({"extra": {"at": NOON}}, "extra.at is .* restores from JSON"),
        ({"extra": {"it": object()}}, "extra is .* written as JSON"),
        ({"order": Order(orderId=ID, lines=[], is_trial=True)}, "order.is_trial is .* restores from JSON"),
        ({"line": Refund(Decimal(1), NOON.date())}, "line is .* restores from JSON"),
        ({"ratio": float("nan")}, "ratio is nan"),
        ({"thread": 1}, "thread has the annotation"),
    ]:
        pytest.raises(MillpondError, take.enqueue, **kwargs).match(f"take: the argument {message}")

    def charge(session, amount: Decimal): ...

    injected = app.task(functools.wraps(charge)(lambda *args: charge(None, *args)))
    pytest.raises(TypeError, injected.enqueue, "1").match("pass the others by keyword")
    assert millpond_server.enqueued() == []


def test_a_bad_payload_or_result_fails_the_job_without_a_retry(millpond_server, app):
    @app.task(name="parse")
    def parse(id: UUID) -> date:
        return "never"

    parse.enqueue(ID)
    app.job_queue("default").send({"task": "parse", "args": [{"__class__": "os.system"}]})
    result, payload = millpond_server.drain(raise_errors=False)
    assert result.state == payload.state == "failed"
    assert "the task ran, but its result is 'never'" in result.output["message"]
    assert "parse: the argument id is" in payload.output["message"]


def test_without_pydantic_the_declaration_says_what_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "pydantic", None)
    pytest.raises(MillpondError, Millpond().task(typed=True), lambda: None).match("pip install 'pydantic")


class Quote(BaseModel):
    model_config = ConfigDict(serialize_by_alias=True)
    total_cents: int = Field(alias="totalCents")
    is_final: bool = Field(False, alias="isFinal")


class TaxedQuote(Quote):
    tax: int


class Receipt(BaseModel):
    model_config = ConfigDict(serialize_by_alias=True)
    paid_cents: int = Field(serialization_alias="paidCents")


def test_aliases_follow_the_model_and_field_names_still_load(millpond_server, app, logged):
    @app.task(name="echo")
    def echo(quote: Quote) -> Quote:
        return quote

    @app.task
    def file(receipt: Receipt) -> None: ...

    handle = echo.enqueue(Quote(totalCents=5))
    app.job_queue("default").send({"task": "echo", "args": [{"total_cents": 5}]})
    assert [job.output for job in millpond_server.drain()] == [{"totalCents": 5, "isFinal": False}] * 2
    assert (handle.get().data["args"], handle.result(0).total_cents, logged()) == ([{"totalCents": 5}], 5, [])
    assert file.prepare(Receipt(paid_cents=1)).fields["data"]["args"] == [{"paid_cents": 1}]
    for _ in range(2):
        echo.prepare(TaxedQuote(totalCents=5, tax=1))
    aliases, subclass = logged()
    assert "Receipt is written with its field names" in aliases
    assert "TaxedQuote arrives as its annotated class Quote, without tax" in subclass
