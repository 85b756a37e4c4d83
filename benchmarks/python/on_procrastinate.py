"""An empty task on Procrastinate. It is async, which saves its worker a thread."""

import os

import psycopg
from procrastinate import App, PsycopgConnector

app = App(connector=PsycopgConnector(conninfo=os.environ["STORE"]))
observer = psycopg.connect(os.environ["STORE"], autocommit=True)


async def empty() -> None:
    pass


task = app.task(empty)
enqueue = task.defer


def set_up() -> None:
    app.open().schema_manager.apply_schema()


def fill(count: int) -> None:
    task.batch_defer(*[{}] * count)
    observer.execute("analyze")


def remaining() -> int:
    return int(observer.execute("select count(*) from procrastinate_jobs where status <> 'succeeded'").fetchall()[0][0])


def close() -> None:
    observer.close()
    app.close()
