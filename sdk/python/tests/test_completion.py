"""A job is completed by its task's transaction if that commits, and otherwise ends as usual."""

import asyncio

import psycopg
import pytest
from support import failure

from millpond import MillpondError, SnoozeError, TerminalError, current_job


@pytest.fixture
def millpond_database(database):
    with psycopg.connect(database) as connection:
        connection.execute("create table charges (id integer)")
    return database


def charges(database):
    with psycopg.connect(database) as connection:
        return connection.execute("select count(*) from charges").fetchone()[0]


@pytest.mark.parametrize("commits", [True, False])
def test_the_transaction_decides_however_the_task_ends(local, drain, database, logged, commits):
    errors = {"fail": OSError(), "terminal": TerminalError(), "snooze": SnoozeError(3600)}
    outputs = []
    local.on("completed", lambda event: outputs.append(event.output))

    @local.task(retry_delay=3600)
    def charge(ending):
        with psycopg.connect(database) as connection:
            connection.execute("insert into charges values (1)")
            assert current_job().complete(connection=connection, output="committed") == "committed"
            if not commits:
                connection.rollback()
        if ending == "sleep":
            current_job().sleep_for("pause", 3600)
        if ending in errors:
            raise errors[ending]
        return "returned"

    handles = [charge.enqueue(ending) for ending in ("return", "sleep", *errors)]
    drain()
    if commits:
        assert [handle.result(0) for handle in handles] == outputs == ["committed"] * 5
    else:
        assert [handle.get().state for handle in handles] == ["completed", "created", "retry", "failed", "created"]
        assert outputs == ["returned"]
    assert sum("is ignored" in line for line in logged()) == commits
    assert charges(database) == 5 * commits


@pytest.mark.parametrize("commits", [True, False])
def test_emits_after_complete_warn_once_and_work_after_a_rollback(local, drain, database, caplog, commits):
    @local.task
    def tell():
        job = current_job()
        job.emit("half \ud83d")
        assert "emit before complete()" not in caplog.text
        with psycopg.connect(database) as connection:
            job.complete(connection=connection)
            if not commits:
                connection.rollback()
        job.emit("late")
        job.emit("later")

    handle = tell.enqueue()
    drain()
    assert handle.result(0) is None
    chunks = [event.data for event in handle.events() if event.type == "chunk"]
    assert chunks == (["half \ufffd"] if commits else ["half \ufffd", "late", "later"])
    assert caplog.text.count("emit before complete()") == 1


def test_an_attempt_that_has_ended_cannot_commit(local, millpond_server, database):
    @local.task
    async def charge(is_cancelled):
        async with await psycopg.AsyncConnection.connect(database) as connection:
            await connection.execute("insert into charges values (1)")
            if is_cancelled:
                await charge.job(current_job().id).acancel()
            await current_job().acomplete(connection=connection)

    completed = charge.enqueue(False)
    charge.enqueue(True)
    assert pytest.raises(MillpondError, asyncio.run, millpond_server.adrain()).value.code == "lease_lost"
    assert (completed.result(0), charges(database)) == (None, 1)


def test_autocommit_and_an_output_that_is_not_json_are_refused(local, drain, database):
    @local.task(retry_limit=0)
    def charge(autocommit):
        with psycopg.connect(database, autocommit=autocommit) as connection:
            current_job().complete(connection=connection, output=autocommit or {1})

    outside, invalid = charge.enqueue(True), charge.enqueue(False)
    drain()
    assert "autocommit" in failure(outside)["message"]
    assert "not set" in failure(invalid)["message"]


def test_a_result_other_than_the_output_warns_once_per_task(local, drain, database, logged):
    def charge(result):
        with psycopg.connect(database) as connection:
            current_job().complete(connection=connection, output=(1, 2))
        return result

    handles = [local.task(name=name)(charge).enqueue(result) for name, result in (("nothing", None), ("equal", [1, 2]))]
    other = local.task(name="other")(charge)
    handles += [other.enqueue("lost"), other.enqueue("lost too")]
    drain()
    assert [handle.result(0) for handle in handles] == [[1, 2]] * 4
    [warning] = logged()
    assert "of other " in warning and "complete(connection=..., output=...)" in warning


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_queues_first_complete_under_repeatable_read_works(local, drain, database, has_snapshot):
    @local.task(retry_limit=0)
    def charge():
        with psycopg.connect(database) as connection:
            connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            if has_snapshot:
                connection.execute("insert into charges values (1)")
            current_job().complete(connection=connection)

    handle = charge.enqueue()
    drain()
    assert (handle.result(0), charges(database)) == (None, has_snapshot)


def test_a_cancelled_job_cannot_complete_from_an_earlier_snapshot(local, drain, database):
    @local.task(retry_limit=0)
    def charge():
        with psycopg.connect(database) as connection:
            connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            connection.execute("insert into charges values (1)")
            handle.cancel()
            current_job().complete(connection=connection)

    handle = charge.enqueue()
    drain()
    assert (handle.get().state, charges(database)) == ("cancelled", 0)
