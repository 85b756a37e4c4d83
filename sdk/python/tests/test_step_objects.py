"""A task takes the branch that a step's result selects, also if that is not JSON, or else it fails."""

import asyncio
import enum
import importlib
import json
import sys
import threading
from dataclasses import dataclass
from datetime import date
from http import HTTPStatus
from typing import Any

import pytest
from pydantic import BaseModel, PostgresDsn
from simulation import Simulation

from millpond import current_job

SECRET = "hunter" + "2"


class Screening(enum.Enum):
    ALLOW = "allow"
    BLOCK = object()


class Risk(enum.Flag):
    STOLEN = 1
    ABROAD = 2


class Colour(str, enum.Enum):
    RED = "red"


class Size(enum.StrEnum):
    LARGE = "large"


@dataclass(frozen=True)
class Blocked:
    reason: object


@dataclass
class Session:
    access_token: str


class Review(BaseModel):
    due: date


def move(monkeypatch, kind):
    monkeypatch.delitem(globals(), kind.__name__)
    monkeypatch.setattr(kind, "__module__", "moved")


def around_a_sleep(result, read):
    """Returns a job that passes its step's result to `read` in each of its two runs, and what that has returned."""
    seen = []

    def task():
        seen.append(read(current_job().step("screen", lambda: result)))
        current_job().sleep_for("nap", 1)

    return Simulation(task), seen


@pytest.mark.parametrize("member", [Screening.BLOCK, Risk.STOLEN | Risk.ABROAD])
def test_an_enum_is_restored_in_every_run(member):
    world, seen = around_a_sleep(member, lambda it: it is member)
    world.result()
    assert seen == [True, True]


@pytest.mark.parametrize("result", [Blocked(Screening.BLOCK), Review(due=date.min), {"all": (Blocked(1), date.max)}])
def test_a_dataclass_or_model_is_restored_on_a_server(local, drain, result):
    seen = []

    @local.task
    def fulfil():
        seen.append(current_job().step("screen", lambda: result))
        current_job().receive_signal("go")

    handle = fulfil.enqueue()
    assert drain() and handle.send_signal("go") and drain()
    assert seen == [result, result]


def test_an_enum_whose_text_differs_from_its_value_still_arrives_as_json_with_a_warning(caplog):
    world, seen = around_a_sleep(Colour.RED, lambda it: f"{it}")
    world.result()
    assert seen == ["red", "red"] and "Colour arrives as its value" in caplog.text


def test_an_enum_in_a_list_or_dict_of_json_arrives_as_its_value_with_a_warning(logged):
    world, seen = around_a_sleep({"codes": [200, HTTPStatus.GONE]}, repr)
    world.result()
    assert seen == ["{'codes': [200, 410]}"] * 2 and "HTTPStatus arrives as its value" in logged()[0]


@pytest.mark.parametrize("member", [HTTPStatus.GONE, Size.LARGE])
@pytest.mark.parametrize(
    ("typed", "annotations"), [(False, {}), (True, {}), (True, {"return": Any}), (True, {"return": "Undefined"})]
)
def test_an_int_or_str_enum_without_a_usable_type_arrives_as_its_value_as_in_0_5_0(member, typed, annotations, logged):
    seen = []

    def screen():
        return member

    def task():
        seen.append(repr(current_job().step("screen", screen)))
        current_job().sleep_for("nap", 1)

    screen.__annotations__ = annotations
    Simulation(task, typed=typed).result()
    assert seen == [repr(member.value)] * 2 and f"{type(member).__name__} arrives as its value" in logged()[0]


DSN = f"postgres://app:{SECRET}@db/shop"


@pytest.mark.parametrize("field", [DSN, PostgresDsn(DSN), [("Authorization", SECRET)]])
def test_a_credential_in_a_text_or_a_pair_is_not_stored(field):
    world, _ = around_a_sleep(Blocked(field), lambda _: None)
    world.result()
    assert SECRET not in json.dumps(world.requests)


@pytest.mark.parametrize("result", [Blocked(threading.Event()), Blocked(SECRET * 9999), Session(SECRET), {SECRET}])
def test_a_result_that_is_not_stored_has_its_class_and_fails_the_job_if_it_is_used(result):
    def branch(value):
        match value:
            case Exception():
                return Exception
            case Blocked() | Session() | set():
                return value.__class__

    world, seen = around_a_sleep(result, branch)
    world.result()
    assert seen == [type(result)] * 2 and SECRET not in json.dumps(world.requests)
    world, _ = around_a_sleep(result, lambda it: it.reason)
    assert world.run() == "terminal" and "result_type" in str(world.execution.error)


@pytest.mark.parametrize(("result", "verb"), [(Screening.BLOCK, "terminal"), (Blocked(1), "complete")])
def test_after_its_class_has_gone_an_enum_fails_the_job_and_an_object_can_be_ignored(monkeypatch, result, verb):
    world, _ = around_a_sleep(result, lambda _: None)
    assert world.run() == "suspend"
    move(monkeypatch, type(result))
    world.skip()
    assert world.run() == verb


@pytest.mark.parametrize(("asks", "verb"), [(True, "terminal"), (False, "complete")])
def test_isinstance_fails_the_job_after_the_class_of_a_restored_object_has_moved(monkeypatch, asks, verb):
    kind = Blocked

    async def task():
        job = current_job()
        [result] = await asyncio.gather(job.astep("screen", lambda: kind(1)))
        await job.asleep_for("nap", 1)
        return asks and isinstance(result, kind)

    world = Simulation(task)
    assert world.run() == "suspend"
    move(monkeypatch, kind)
    world.skip()
    assert world.run() == verb


def test_a_placeholder_that_0_5_0_has_stored_can_still_be_ignored():
    world, seen = around_a_sleep(None, lambda it: isinstance(it, Exception))
    world.write([{"kind": "run", "name": "screen", "occurrence": 1, "order": 1, "replay": {"lost": "not JSON"}}])
    world.result()
    assert seen == [False, False]


@pytest.mark.parametrize(("is_deleted", "verb"), [(False, "complete"), (True, "terminal")])
def test_a_class_that_only_its_step_imports_has_not_moved(monkeypatch, tmp_path, is_deleted, verb):
    source = tmp_path / "receipts.py"
    source.write_text("import dataclasses\n@dataclasses.dataclass\nclass Receipt:\n    number: int\n")
    monkeypatch.syspath_prepend(tmp_path)

    def task():
        job = current_job()
        result = job.step("charge", lambda: importlib.import_module("receipts").Receipt(1))
        job.sleep_for("nap", 1)
        return isinstance(result, Exception)

    world = Simulation(task)
    assert world.run() == "suspend"
    sys.modules.pop("receipts").Receipt.__module__ = "another_process"
    if is_deleted:
        source.unlink()
        importlib.invalidate_caches()
    world.skip()
    assert world.run() == verb
