"""A failure task with the same annotations gets the arguments that the failed job has parsed."""

import asyncio
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field
from sample_codec import Scrambler

from millpond import Millpond, TerminalError, current_job
from millpond._context import current_run


class Booking(BaseModel):
    reference: UUID = Field(default_factory=uuid4)


class Other(Booking):
    pass


@pytest.mark.parametrize("mode", ["def", "async def", "codec", "inline"])
def test_it_gets_the_generated_defaults_of_a_job_without_steps(request, mode):
    drain = list if mode == "inline" else request.getfixturevalue("drain")
    held = []
    released = []
    with Millpond(typed=True, inline=mode == "inline", codec=Scrambler() if mode == "codec" else None) as app:

        @app.task(name="release")
        def release(outward: Booking, back: Booking, extra: Other):
            released.extend([outward, back, extra])

        def book(first: Booking, second: Booking, third: Booking):
            held.extend([first, second, third])
            raise TerminalError("sold out")

        async def abook(first: Booking, second: Booking, third: Booking):
            book(first, second, third)

        app.task(name="book", on_failure=release)(abook if mode == "async def" else book)
        # A task's own send fills in the defaults.
        app.job_queue("default").send({"task": "book", "args": [{}, {}, {}]})
        drain()
    assert released[:2] == held[:2] and held[0] != held[1]
    assert type(released[2]) is Other and released[2].reference != held[2].reference


def test_it_gets_them_after_a_cancellation_in_the_first_step_and_keeps_them(local, millpond_server, drain):
    seen = []

    @local.queue_task(retry_delay=0, retry_backoff=False)
    def release(booking: Booking):
        seen.append(booking)
        assert current_job().retry_count and current_job().data == {}

    @local.queue_task(on_failure=release)
    async def book(booking: Booking):
        seen.append(booking)
        await current_job().astep("hold", asyncio.to_thread, handle.cancel)

    handle = local.job_queue("book").send({})
    assert drain()[-1].state == "completed"
    assert seen == [seen[0]] * 3


def test_an_input_that_parsing_leaves_as_it_is_costs_no_write(local, drain):
    @local.queue_task(on_failure="release")
    def book(booking: Booking):
        return current_run().steps is None

    handle = book.enqueue(Booking())
    drain()
    assert handle.result(0) is True
