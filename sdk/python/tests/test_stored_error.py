import asyncio

import pytest

from millpond._wire.stored_error import error_text, stored_error


class DeclinedError(Exception):
    code = "card_declined"


def test_a_task_group_stores_its_first_exception_and_that_ones_cause():
    async def charge():
        raise DeclinedError("no funds") from OSError("postgres://app:hunter2@db")

    async def main():
        async with asyncio.TaskGroup() as group:
            group.create_task(charge())

    with pytest.raises(ExceptionGroup) as caught:
        asyncio.run(main())
    stored = stored_error(caught.value)
    assert (stored["name"], stored["message"]) == ("ExceptionGroup", str(caught.value))
    assert stored["cause"] == {
        "name": f"{__name__}.DeclinedError",
        "message": "no funds",
        "code": "card_declined",
        "cause": {"name": "OSError", "message": "postgres://app:[redacted]@db"},
    }


def test_a_shortened_error_keeps_its_code_and_its_innermost_cause():
    error = KeyError("to")
    for _ in range(10):
        cause, error = error, DeclinedError("\u20ac" * 3000)
        error.__cause__ = cause
    text = error_text(error, 2048)
    assert text.endswith("\nCode: card_declined\nCaused by: KeyError: 'to'")
    assert len(text.encode()) + 201 <= 2048


def test_a_handled_exception_or_a_cycle_is_no_cause():
    error = ValueError("bad")
    error.__context__ = KeyError("to")
    assert stored_error(error).keys() == {"name", "message", "stack"}
    error.__cause__ = error
    assert stored_error(error).keys() == {"name", "message", "stack"}
