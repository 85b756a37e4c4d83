"""Runs a statement on a connection of psycopg, SQLAlchemy or Django."""

import inspect
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from .._errors import MillpondError

OTHER_DATABASE = "must lead to the PostgreSQL database of the Millpond server"
REMEDY = "Otherwise enqueue after the commit, without connection"

_PARAMETER = re.compile(r":(\w+)")
_IDLE = 0
_OPEN_OR_ABORTED = (2, 3)


def invalid_connection(problem: str) -> MillpondError:
    return MillpondError("invalid_field", f"connection {problem}", field="connection")


class Outcome(NamedTuple):
    value: str | None
    """None if there was no row."""
    has_committed: bool
    """Whether the driver shows that the statement ran outside a transaction."""
    driver: object


def is_in_transaction(driver: Any) -> bool:
    """Sends nothing, because a pool may have given the connection to another task."""
    if hasattr(driver, "is_in_transaction"):
        return not driver.is_closed() and bool(driver.is_in_transaction())
    return getattr(getattr(driver, "info", None), "transaction_status", None) in _OPEN_OR_ABORTED


@dataclass(slots=True)
class Statement:
    """A query with `:name` parameters, for at most one row with one column."""

    connection: Any
    text: str
    parameters: dict[str, str]

    def run(self) -> Outcome:
        if self._is_sqlalchemy(awaited=False):
            return _sqlalchemy_outcome(self._execute_with_sqlalchemy())
        with self.connection.cursor() as cursor:
            _return_tuples(cursor)
            cursor.execute(*self._for_cursor(cursor))
            return _outcome(cursor.fetchall(), getattr(cursor, "connection", None))

    async def arun(self) -> Outcome:
        if self._is_sqlalchemy(awaited=True):
            return _sqlalchemy_outcome(await self._execute_with_sqlalchemy())
        async with self.connection.cursor() as cursor:
            _return_tuples(cursor)
            await cursor.execute(*self._for_cursor(cursor))
            return _outcome(await cursor.fetchall(), getattr(cursor, "connection", None))

    def _for_cursor(self, cursor: object) -> tuple[str, object]:
        if not any(base.__name__ in ("RawCursor", "AsyncRawCursor") for base in cursor.__class__.__mro__):
            return _PARAMETER.sub(r"%(\1)s", self.text), self.parameters
        names = list(self.parameters)
        return _PARAMETER.sub(lambda found: f"${names.index(found[1]) + 1}", self.text), list(self.parameters.values())

    def _execute_with_sqlalchemy(self) -> Any:
        sqlalchemy = sys.modules["sqlalchemy"]
        clause = sqlalchemy.text(self.text)
        # A scoped session returns the current one.
        session = self.connection() if callable(self.connection) else self.connection
        session = getattr(session, "sync_session", session)
        if hasattr(session, "get_bind"):
            try:
                session.get_bind(clause=clause)
            except sqlalchemy.exc.UnboundExecutionError:
                bind = _only_bind(session)
                return self.connection.execute(clause, self.parameters, bind_arguments={"bind": bind})
        return self.connection.execute(clause, self.parameters)

    def _is_sqlalchemy(self, *, awaited: bool) -> bool:
        """Also checks that the connection suits the call."""
        connection = self.connection
        kind = f"{type(connection).__module__}.{type(connection).__qualname__}"
        packages = {base.__module__.partition(".")[0] for base in connection.__class__.__mro__}
        if not packages & {"psycopg", "psycopg2", "sqlalchemy", "django"} or not hasattr(connection, "commit"):
            raise invalid_connection(
                f"is a {kind}, expected a psycopg, SQLAlchemy or Django connection, or a SQLAlchemy session"
            )
        if inspect.iscoroutinefunction(connection.commit) != awaited:
            raise invalid_connection(f"is a {kind}, so use the {'blocking' if awaited else 'async'} form of this call")
        dialect = getattr(getattr(connection, "bind", connection), "dialect", None)
        if (vendor := dialect.name if dialect else getattr(connection, "vendor", "postgresql")) != "postgresql":
            raise invalid_connection(f"{OTHER_DATABASE}, not to {vendor}. {REMEDY}")
        return "sqlalchemy" in packages


def _return_tuples(cursor: Any) -> None:
    """The application's row factory may not accept the column, as with psycopg's `class_row`."""
    if (psycopg := sys.modules.get("psycopg")) and isinstance(cursor, psycopg.Cursor | psycopg.AsyncCursor):
        cursor.row_factory = psycopg.rows.tuple_row


def _only_bind(session: Any) -> object:
    """Returns the PostgreSQL engine of a session that has one for each model, and no default."""
    # The attribute is private before SQLAlchemy 2.1.
    binds = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})
    engines = {bind for bind in binds.values() if bind.dialect.name == "postgresql"}
    if len(engines) != 1:
        raise invalid_connection(
            f"is a session with {len(engines)} PostgreSQL engines in its binds, and no default: "
            'pass session.connection(bind_arguments={"mapper": Model})'
        )
    return engines.pop()


def _sqlalchemy_outcome(result: Any) -> Outcome:
    connection = getattr(result, "connection", None)
    return _outcome(result.all(), connection and getattr(connection.connection, "driver_connection", None))


def _outcome(rows: list[Any], driver: Any) -> Outcome:
    """Asks after the statement, because drivers begin a transaction only with its first one."""
    if hasattr(driver, "is_in_transaction"):
        has_committed = not driver.is_in_transaction()
    else:
        has_committed = getattr(getattr(driver, "info", None), "transaction_status", None) == _IDLE
    return Outcome(_only_column(rows[0]) if rows else None, has_committed, driver)


def _only_column(row: Any) -> str:
    """Returns a row's only column, whichever row factory the application has set."""
    return str(next(iter(row.values())) if isinstance(row, Mapping) else row[0])
