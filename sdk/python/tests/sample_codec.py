"""A codec with a key and a nonce, as encryption has, and tasks that store their input in every kind of value."""

import os
import uuid

import psycopg
from pydantic import BaseModel

from millpond import Millpond, TerminalError, current_job


class Scrambler:
    def __init__(self, key="first"):
        self.key = key

    def encode(self, text):
        if "unencodable" in text:
            raise ValueError(text)
        return f"{self.key}.{uuid.uuid4().hex}.{text.encode()[::-1].hex()}"

    def decode(self, encoded):
        key, _, body = encoded.split(".")
        if key != self.key:
            raise KeyError(key)
        return bytes.fromhex(body)[::-1].decode()


class Person(BaseModel):
    name: str


class Tasks:
    def __init__(self, **options):
        self.app = app = Millpond(codec=Scrambler(), typed=True, **options)

        @app.queue_task
        async def echo(value):
            return await current_job().astep("copy", lambda: value)

        @app.task(name="tour")
        def tour(value):
            job = current_job()
            job.progress([value])
            job.emit(value)
            step = job.step("copy", lambda: value)
            signal = job.receive_signal("go", timeout=600)
            one = job.call("one", echo.prepare(value))
            return [value, step, signal, one, *job.call_all("two", [echo.prepare(value)] * 2)]

        @app.task(name="meet", signals={"guest": Person})
        def meet(host: Person):
            guest = current_job().receive_signal("guest", timeout=600)
            current_job().call("replay", echo.prepare(None))
            return [host.name, guest.name]

        @app.task(name="collect")
        def collect(value):
            return [value, current_job().parent_outputs()]

        @app.task(name="give_up", on_failure=collect)
        def give_up(value):
            raise TerminalError

        @app.task(name="crash", on_failure=collect, retry_limit=0)
        def crash(value):
            os._exit(1)

        @app.task(name="commit")
        def commit(value):
            with psycopg.connect(os.environ["DATABASE"]) as connection:
                current_job().complete(connection=connection, output=value)

        @app.handler("notices")
        def notice(job):
            return [job.data, job.source["output"]]

        self.echo = echo
        self.tour = tour
        self.meet = meet
        self.collect = collect
        self.give_up = give_up
        self.crash = crash
        self.commit = commit
