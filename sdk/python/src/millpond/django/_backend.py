"""The backend: its settings, enqueueing and running Django's tasks."""

from __future__ import annotations

import dataclasses
import importlib
import inspect
import os
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, ParamSpec, TypeVar, Unpack, cast

import django
from asgiref.sync import async_to_sync
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from .._app import Millpond
from .._context import cancellable, current_job
from .._errors import MillpondError, SnoozeError, TerminalError, UnknownTaskError
from .._execution import check_output
from .._names import new_id
from .._options import JobOptions, ScheduleOptions, given, to_wire
from .._records import Job
from .._send import PreparedJob
from .._stored_error import stored_error
from .._task import argument_names, task_payload
from ._api import (
    BaseTaskBackend,
    Task,
    TaskContext,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    normalize_json,
    signals,
    task_backends,
)
from ._results import task_error, task_result, update

P = ParamSpec("P")
R = TypeVar("R")

_CLIENT_OPTIONS = set(inspect.signature(Millpond).parameters)
_OWN_OPTIONS = {"database_alias", "enqueue_on_commit", "imports", "queue_options"}
_KEYWORDS = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host", "PORT": "port"}
# The OPTIONS of a database that configure Django or psycopg, not libpq.
_DRIVER_OPTIONS = {
    *("assume_role", "isolation_level", "server_side_binding", "pool", "cursor_factory", "prepare_threshold"),
    *("context", "row_factory", "autocommit"),
}

# Django creates a backend for each thread and async context. They share clients.
_apps: dict[str, Millpond] = {}
_creating = threading.Lock()


@dataclasses.dataclass(frozen=True, kw_only=True, init=False)
class MillpondTask(Task):  # type: ignore[type-arg]
    """A task whose `@task` and `using` also take Millpond's job options."""

    job_options: dict[str, Any] = dataclasses.field(compare=False)

    def __init__(self, *, job_options: dict[str, Any] | None = None, **options: Any) -> None:
        standard = {field.name: options.pop(field.name) for field in dataclasses.fields(Task) if field.name in options}
        object.__setattr__(self, "job_options", (job_options or {}) | to_wire(options, JobOptions))
        Task.__init__(self, **standard)

    def using(self, **options: Any) -> MillpondTask:
        standard = {name: options.pop(name, None) for name in ("priority", "queue_name", "run_after", "backend")}
        task = cast(MillpondTask, Task.using(self, **standard))
        return dataclasses.replace(task, job_options=self.job_options | to_wire(options, JobOptions))


class MillpondBackend(BaseTaskBackend):
    task_class = MillpondTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._setting = f"TASKS[{alias!r}]"
        if unknown := set(self.options) - _CLIENT_OPTIONS - _OWN_OPTIONS:
            known = ", ".join(sorted(_CLIENT_OPTIONS | _OWN_OPTIONS))
            raise ImproperlyConfigured(f"{min(unknown)} is not among the OPTIONS of {self._setting}: {known}")
        if not self.queues or not self.queues >= set(self.options.get("queue_options", {})):
            raise ImproperlyConfigured(
                f"the QUEUES of {self._setting} must list every queue, so that workers know them"
            )

    @property
    def app(self) -> Millpond:
        """The client, for the calls that Django's API lacks."""
        options = {name: value for name, value in self.options.items() if name in _CLIENT_OPTIONS}
        if not self._names_a_store() and not os.environ.get("MILLPOND_URL"):
            # Read on each use, because the test runner renames the database.
            options["database"] = self._database_keywords()
        key = repr((self.alias, sorted(self.queues), self.options, options))
        with _creating:
            if key not in _apps:
                _apps[key] = self._create_app(options)
        return _apps[key]

    def enqueue(self, task: Task[P, R], args: Any, kwargs: Any) -> TaskResult[P, R]:
        self.validate_task(task)
        job = _prepare(task, tuple(args), kwargs)
        connection = self._shared_connection()
        if connection is not None and not connection.in_atomic_block and connection.get_autocommit():
            connection = None
        on_commit = self.options.get("enqueue_on_commit") and connection is None
        if on_commit:
            job.fields["id"] = job.fields.get("id") or new_id()
        result = TaskResult(
            task=task,
            id=job.fields.get("id", ""),
            status=TaskResultStatus.READY,
            enqueued_at=None,
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=job.fields["data"]["args"],
            kwargs=job.fields["data"]["kwargs"],
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )

        def send() -> None:
            [handle] = self.app.enqueue_all([job], connection=connection)
            update(result, id=handle.id, enqueued_at=timezone.now())
            signals.task_enqueued.send(type(self), task_result=result)

        if on_commit:
            transaction.on_commit(send)
        else:
            send()
        return result

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        for queue in sorted(self.queues):
            try:
                job = self.app.job_queue(queue).job(result_id).get()
            except MillpondError as error:
                if error.code in ("job_not_found", "queue_not_found") or error.field == "id":
                    continue
                raise
            self.import_tasks()
            try:
                return task_result(job, self.alias)
            except (TerminalError, UnknownTaskError) as error:
                raise TaskResultDoesNotExist(f"{result_id}: {error}") from None
        raise TaskResultDoesNotExist(result_id)

    def periodic(
        self,
        expression: str,
        task: Task[..., Any],
        *,
        args: Sequence[object] = (),
        kwargs: Mapping[str, object] | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> None:
        """Runs a task on a cron or RRULE schedule, which workers set when they start."""
        self.validate_task(task)
        fields = to_wire(options, ScheduleOptions) | given(expression=expression)
        self.app._registry.add_schedule(_prepare(task, tuple(args), dict(kwargs or {})), fields)

    def import_tasks(self) -> None:
        """Imports the `tasks` module of each app, the modules in `imports`, and those that the URLconf uses."""
        autodiscover_modules("tasks")
        for module in filter(None, [*self.options.get("imports", []), getattr(settings, "ROOT_URLCONF", None)]):
            importlib.import_module(module)

    def _names_a_store(self) -> bool:
        return any(self.options.get(name) is not None for name in ("url", "data_dir", "database"))

    def _shared_connection(self) -> Any:
        """Returns Django's connection to the server's database, or None."""
        if alias := self.options.get("database_alias"):
            return connections[alias]
        default = connections[DEFAULT_DB_ALIAS]
        return default if default.vendor == "postgresql" and not self._names_a_store() else None

    def _database_keywords(self) -> dict[str, object]:
        connection = self._shared_connection()
        if connection is None or connection.vendor != "postgresql":
            raise ImproperlyConfigured(
                f"the database is not PostgreSQL, so the OPTIONS of {self._setting} need data_dir or url"
            )
        database = connection.settings_dict
        keywords = {name: value for name, value in database["OPTIONS"].items() if name not in _DRIVER_OPTIONS}
        return keywords | {keyword: database[name] for name, keyword in _KEYWORDS.items() if database[name]}

    def _create_app(self, options: dict[str, Any]) -> Millpond:
        app = Millpond(**options)
        for queue in self.queues:
            app.declare_queue(queue, **self.options.get("queue_options", {}).get(queue, {}))
            app.handler(queue)(self._run)
        # Django's API promises no retries, so tasks that were written for it need not be safe to repeat.
        app._client.queue_defaults["retry_limit"] = 0
        if "database" in options and (connection := self._shared_connection()) is not None:
            _close_with_test_database(app, type(connection.creation))
        return app

    def _run(self, job: Job) -> object:
        if job.retry_count:
            # The earlier errors are not worth an attempt.
            with suppress(MillpondError):
                job = dataclasses.replace(job, attempts=self.app.job_queue(job.queue).job(job.id).get().attempts)
        result = task_result(job, self.alias)
        task = result.task
        signals.task_started.send(type(self), task_result=result)
        try:
            context = [TaskContext(task_result=result)] if task.takes_context else []
            value = task.func(*context, *result.args, **result.kwargs)
            value = check_output(_normalize(async_to_sync(cancellable)(value) if inspect.isawaitable(value) else value))
        except SnoozeError:
            raise
        except BaseException as error:
            stored = stored_error(error)
            result.errors.append(task_error(stored["name"], stored["stack"]))
            if job.retry_count >= job.retry_limit or isinstance(error, TerminalError):
                update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
            else:
                update(result, status=TaskResultStatus.READY)
            self._announce_end(result)
            raise
        update(result, _return_value=value, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
        self._announce_end(result)
        return value

    def _announce_end(self, result: TaskResult[..., Any]) -> None:
        # The outcome of an interrupted attempt is not stored.
        if not current_job().cancelled:
            signals.task_finished.send_robust(type(self), task_result=result)


def _normalize(value: object) -> object:
    """Leaves a value that Django refuses to the SDK's check, whose error says where it is."""
    try:
        return normalize_json(value)
    except (TypeError, ValueError, RecursionError):
        return value


def _prepare(task: Task[..., Any], args: tuple[object, ...], kwargs: dict[str, object]) -> PreparedJob[Any]:
    skipped = int(task.takes_context)
    names = argument_names(inspect.signature(task.func), skipped + len(args))[skipped:]
    try:
        normalized = {name: _normalize(value) for name, value in kwargs.items()}
        payload = task_payload(task.module_path, names, tuple(map(_normalize, args)), normalized)
    except MillpondError as error:
        raise TypeError(str(error)) from None
    start_at = task.run_after
    if start_at and timezone.is_naive(start_at):
        start_at = timezone.make_aware(start_at)
    fields = getattr(task, "job_options", {}) | given(priority=int(task.priority), start_at=start_at)
    return PreparedJob(task.queue_name, fields | {"data": payload})


def _close_with_test_database(app: Millpond, creation: Any) -> None:
    """PostgreSQL does not drop a database that the attached server is connected to, and Django sends no signal first."""
    destroy = creation.destroy_test_db

    def close_and_destroy(*args: object, **kwargs: object) -> None:
        app.close()
        destroy(*args, **kwargs)

    creation.destroy_test_db = close_and_destroy


def get_backend(alias: str = "default") -> MillpondBackend:
    """Returns a backend of the TASKS setting, with the type that has `app` and `periodic`."""
    backend = task_backends[alias] if alias in task_backends.settings else None
    if not isinstance(backend, MillpondBackend):
        raise ImproperlyConfigured(f"the BACKEND of TASKS[{alias!r}] must be millpond.django.MillpondBackend")
    return backend


def worker_app(alias: str) -> Millpond:
    """Returns what the worker's processes run."""
    if not apps.ready:
        django.setup()
    backend = get_backend(alias)
    backend.import_tasks()
    return backend.app
