"""Sends jobs on the application's own database connection, so that they commit or roll back with its writes."""

import inspect
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from .._client import Client
from .._errors import MillpondError
from .._http.database_id import DATABASE_ID
from .._operation import Operation
from .._records import Wire
from .._wire.json import encode

_CALLS = {"send_jobs": "send_jobs(q, jobs, options)", "send_flow": "send_flow(jobs, options)"}
# Nothing is sent unless this is the server's database and holds this very queue. Otherwise no server would read it.
# Parameters and results are text, the one type that all drivers treat alike.
_STATEMENT = """
    select cast("{schema}".{call} as text)
    from (values (
        cast(:queue as text), cast(cast(:jobs as text) as jsonb), cast(cast(:options as text) as jsonb)
    )) as input (q, jobs, options)
    where "{schema}".job_queue_uid(q, options) = cast(:uid as text) and cast(:database as text) in ('', {database_id})"""
_UNDEFINED_SCHEMA = "3F000"
_OTHER_DATABASE = "must lead to the PostgreSQL database of the Millpond server"
_REMEDY = "Otherwise enqueue after the commit, without connection"


def send_in_transaction(
    client: Client,
    connection: object,
    function: Literal["send_jobs", "send_flow"],
    queues: list[str],
    jobs: bytes,
    deadline: float,
) -> Operation[None]:
    """Calls a SQL function. `queues` are all that the jobs name, starting with their destination."""
    server = client.connection
    if server.schema is None:
        raise _invalid(f"{_OTHER_DATABASE}, but this client has a data_dir. {_REMEDY}")
    if b"\\u0000" in jobs.replace(b"\\\\", b""):
        raise MillpondError("invalid_field", "a job that is sent in a transaction cannot contain U+0000", field="data")
    text = _STATEMENT.format(schema=server.schema, call=_CALLS[function], database_id=DATABASE_ID)
    # A queue may have been deleted or replaced since it was read.
    for fresh in (False, True):
        for name in dict.fromkeys(queues):
            if fresh or name not in server.sql_queues:
                server.sql_queues[name] = yield from _read_queue(client, name, deadline)
                server.databases.update(server.sql_queues[name])
        queue = server.sql_queues[queues[0]]
        options = encode({"environment": queue["name"].rpartition("/jobQueues/")[0]})
        parameters = {"queue": queue["id"], "jobs": jobs.decode(), "options": options.decode(), "uid": queue["uid"]}
        try:
            if (yield from _execute(client, connection, queue, text, parameters)):
                return
        except Exception as error:
            # The next call reads the queues again, in case one of them is what the statement missed.
            server.sql_queues = {name: known for name, known in server.sql_queues.items() if name not in queues[1:]}
            # SQLAlchemy and Django wrap the driver's error.
            states = {getattr(each, name, None) for each in (error, error.__cause__) for name in ("sqlstate", "pgcode")}
            if _UNDEFINED_SCHEMA in states:
                raise _invalid(f"{_OTHER_DATABASE}, but it has no schema {server.schema}. {_REMEDY}") from error
            raise
    raise _invalid(
        f"{_OTHER_DATABASE}, not to a copy or branch, with a snapshot that includes the queue {queues[0]}. {_REMEDY}"
    )


def _execute(client: Client, connection: object, queue: Wire, text: str, parameters: dict[str, str]) -> Operation[bool]:
    """Returns whether the statement sent its jobs. Repeats it if the server's database has a new ID."""
    server = client.connection
    if not (yield from server.databases.refresh(server.request, queue)):
        return False
    expected = server.databases.expected
    rows = yield _Statement(connection, text, parameters | {"database": expected})
    if not expected:
        return bool(rows)
    if not rows:
        [row] = yield _Statement(connection, f"select {DATABASE_ID} as id", {})
        found = _id_column(row)
        if found == expected or not (yield from server.databases.accept(server.request, queue, found)):
            return False
        rows = yield _Statement(connection, text, parameters | {"database": found})
    if rows:
        server.databases.has_matched = True
    return bool(rows)


def _id_column(row: Any) -> str:
    """Returns a row's only column, whichever row factory the application has set."""
    if isinstance(row, Mapping):
        return str(row["id"])
    if isinstance(row, tuple | list):
        return str(row[0])
    return str(getattr(row, "id", row))


def _read_queue(client: Client, name: str, deadline: float) -> Operation[Any]:
    try:
        return (yield from client.connection.request("GET", f"/jobQueues/{name}", deadline=deadline))
    except MillpondError as error:
        if error.code != "queue_not_found":
            raise
    yield from client.create_queues([name], deadline)
    return (yield from client.connection.request("GET", f"/jobQueues/{name}", deadline=deadline))


def _invalid(problem: str) -> MillpondError:
    return MillpondError("invalid_field", f"connection {problem}", field="connection")


@dataclass(slots=True)
class _Statement:
    """A query with `:name` parameters. Its result is the rows."""

    connection: Any
    text: str
    parameters: dict[str, str]

    def run(self) -> object:
        if self._is_sqlalchemy(awaited=False):
            return self.connection.execute(sys.modules["sqlalchemy"].text(self.text), self.parameters).all()
        with self.connection.cursor() as cursor:
            cursor.execute(re.sub(r":(\w+)", r"%(\1)s", self.text), self.parameters)
            return cursor.fetchall()

    async def arun(self) -> object:
        if self._is_sqlalchemy(awaited=True):
            return (await self.connection.execute(sys.modules["sqlalchemy"].text(self.text), self.parameters)).all()
        async with self.connection.cursor() as cursor:
            await cursor.execute(re.sub(r":(\w+)", r"%(\1)s", self.text), self.parameters)
            return await cursor.fetchall()

    def _is_sqlalchemy(self, *, awaited: bool) -> bool:
        """Also checks that the connection suits the call."""
        connection = self.connection
        kind = f"{type(connection).__module__}.{type(connection).__qualname__}"
        packages = {base.__module__.partition(".")[0] for base in connection.__class__.__mro__}
        if not packages & {"psycopg", "psycopg2", "sqlalchemy", "django"} or not hasattr(connection, "commit"):
            raise _invalid(f"is a {kind}, expected a psycopg, SQLAlchemy or Django connection, or a SQLAlchemy session")
        if inspect.iscoroutinefunction(connection.commit) != awaited:
            raise _invalid(f"is a {kind}, so use the {'blocking' if awaited else 'async'} form of this call")
        dialect = getattr(getattr(connection, "bind", connection), "dialect", None)
        if (vendor := dialect.name if dialect else getattr(connection, "vendor", "postgresql")) != "postgresql":
            raise _invalid(f"{_OTHER_DATABASE}, not to {vendor}. {_REMEDY}")
        return "sqlalchemy" in packages
