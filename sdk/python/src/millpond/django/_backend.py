"""The backend: its settings, enqueueing and running Django's tasks."""

from __future__ import annotations

import dataclasses
import functools
import inspect
import os
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, nullcontext, suppress
from types import TracebackType
from typing import Any, ParamSpec, TypeVar, Unpack
from uuid import UUID

import django
from asgiref.sync import async_to_sync
from django.apps import apps
from django.conf import settings
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from .._app import Millpond
from .._attached.roles import settings_for_role
from .._client import DEFAULT_SCHEMA, Client, Hooks
from .._context import current_run
from .._declarations import declarable, is_declarable_name, with_declared_options
from .._errors import JobSuspended, MillpondError, SnoozeError, TerminalError, UnknownTaskError, chosen_outcome
from .._handle import JobHandle
from .._http.read_only import is_read_only
from .._operation import run
from .._options import Duration, ScheduleOptions, given, schedule_fields
from .._queue_setup import QUEUE_DEFAULTS
from .._records import Job, Wire
from .._send import PreparedJob, Sender
from .._stores.steps import InlineSteps
from .._tasks.imports import import_task_module, tracked_import
from .._warnings import warn_once
from .._wire.names import check_id, new_id
from .._wire.stored_error import stored_error
from ._api import (
    BaseTaskBackend,
    Task,
    TaskContext,
    TaskResult,
    TaskResultDoesNotExist,
    TaskResultStatus,
    signals,
    task_backends,
)
from ._results import find_task, task_error, task_result, update
from ._signals import announce_end, announce_failure
from ._task import MillpondTask, defined_tasks, options_of, rules_of, workflow_of
from ._transaction import AtomicBlock

P = ParamSpec("P")
R = TypeVar("R")

_CLIENT_OPTIONS = set(inspect.signature(Millpond).parameters)
_OWN_OPTIONS = {"database_alias", "enqueue_on_commit", "imports", "limits", "queue_options"}
_KEYWORDS = {"NAME": "dbname", "USER": "user", "PASSWORD": "password", "HOST": "host", "PORT": "port"}
# The OPTIONS of a database that configure Django or psycopg, not libpq.
_DRIVER_OPTIONS = {
    *("assume_role", "isolation_level", "server_side_binding", "pool", "cursor_factory", "prepare_threshold"),
    *("context", "row_factory", "autocommit"),
}

# Django creates a backend for each thread and async context. They share clients.
_apps: dict[str, Millpond] = {}
# By alias, so that they outlast a change of the settings, such as to the test database.
_hooks: dict[str, Hooks] = {}
_creating = threading.Lock()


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
        if not self._names_a_store():
            if options.get("inline") or os.environ.get("MILLPOND_URL"):
                # Django's database is not used, and so neither is its password.
                options.pop("database_password", None)
            else:
                # Read on each use, because the test runner renames the database.
                options["database"] = self._database_keywords()
        key = repr((self.alias, sorted(self.queues), self.options, options))
        with _creating:
            if key not in _apps:
                _apps[key] = self._create_app(options)
        return _apps[key]

    def enqueue(self, task: Task[P, R], args: Any, kwargs: Any) -> TaskResult[P, R]:
        self.validate_task(task)
        job = self._prepare(task, tuple(args), kwargs)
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
            sender = Sender(self.app._client, has_fixed_ids=True).after(lambda _: True, f"a job of {task.module_path}")
            if connection is None or not sender.transaction:
                sender = Sender(self.app._client, connection)
            [handle] = run(sender.store([job]))
            update(result, id=handle.id, enqueued_at=timezone.now())
            if is_read_only():
                return
            signals.task_enqueued.send(type(self), task_result=result)
            if sender.client.inline:
                run(sender.run_inline([handle]))
                result.refresh()

        if on_commit:
            transaction.on_commit(send)
        else:
            send()
        return result

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        refusals: list[MillpondError] = []
        for queue in sorted(self.queues):
            try:
                job = self.app._client.coder.read_job(run(self.app.job_queue(queue).job(result_id)._stored()))
            except MillpondError as error:
                if error.code == "credential_scope":
                    refusals.append(error)
                elif error.code not in ("job_not_found", "queue_not_found") and error.field != "id":
                    raise
                continue
            if job.data == {"$hidden": True}:
                raise MillpondError("credential_scope", f"cannot read task {result_id}: this access key hides payloads")
            self.import_tasks()
            try:
                # The handle may have led to the job that took this one's place.
                result = task_result(dataclasses.replace(job, id=check_id(result_id)), self.alias)
            except (TerminalError, UnknownTaskError) as error:
                raise TaskResultDoesNotExist(f"{result_id}: {error}") from None
            if result.status == TaskResultStatus.SUCCESSFUL:
                update(result, _return_value=rules_of(result.task, self.options).types.load_result(job.output))
            return result
        # The job may be in a queue that the key does not cover.
        raise refusals[0] if refusals else TaskResultDoesNotExist(result_id)

    def prepare(self, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs) -> PreparedJob[R]:
        """Returns a job without sending it, for the `send_batch`, `enqueue_all` or `flow` of `app`.

        Inside `atomic()`, these then wait for the commit as `enqueue` does, unless a handle is read before it.
        """
        self.validate_task(task)
        names = frozenset([*getattr(task, "given_options", ()), *given(run_after=task.run_after)])
        return dataclasses.replace(self._prepare(task, args, kwargs), _follows_transaction=True, _given=names)

    def job(self, task: Task[..., R], id: str | UUID) -> JobHandle[R]:
        """Returns the handle of a task's job. `task.job(id)` is the same, but type checkers know only Django's class."""
        return self.app.job_queue(task.queue_name).job(id)._with_types(rules_of(task, self.options).types)

    def periodic(
        self,
        expression: str | Duration,
        task: Task[..., Any],
        *,
        args: Sequence[object] = (),
        kwargs: Mapping[str, object] | None = None,
        **options: Unpack[ScheduleOptions],
    ) -> None:
        """Runs a task on a cron or RRULE schedule, or at an interval, once a worker has started."""
        self.validate_task(task)
        fields = schedule_fields(expression, options)
        self.app._registry.add_schedule(self._prepare(task, tuple(args), dict(kwargs or {})), fields)

    def import_tasks(self) -> None:
        """Imports the `tasks` module of each app, the modules in `imports`, and those that the URLconf uses."""
        with tracked_import("the tasks of Django's apps"):
            autodiscover_modules("tasks")
        for module in filter(None, [*self.options.get("imports", []), getattr(settings, "ROOT_URLCONF", None)]):
            import_task_module(module)

    def _names_a_store(self) -> bool:
        return any(self.options.get(name) is not None for name in ("url", "data_dir", "database"))

    def _shared_connection(self) -> Any:
        """Returns Django's connection to the server's database, or None."""
        if alias := self.options.get("database_alias"):
            return connections[alias]
        default = connections[DEFAULT_DB_ALIAS]
        return default if default.vendor == "postgresql" and not self._names_a_store() else None

    def _open_transaction(self) -> AtomicBlock | None:
        shared = self._shared_connection()
        # A test server on SQLite cannot read Django's database.
        is_read = not Client.test_server or Client.test_server.schema is not None
        if shared is not None and shared.in_atomic_block and is_read:
            block = AtomicBlock(shared, self._warn_inside_atomic, has_store=True)
        elif self.options.get("enqueue_on_commit") and connections[DEFAULT_DB_ALIAS].in_atomic_block:
            block = AtomicBlock(connections[DEFAULT_DB_ALIAS], self._warn_inside_atomic, has_store=False)
        else:
            return None
        return block if block.can_commit else None

    def _warn_inside_atomic(self, subject: str) -> None:
        shared = self._shared_connection()
        if shared is not None and shared.in_atomic_block:
            remedy = f'pass connection=connections["{shared.alias}"]'
        elif self.options.get("enqueue_on_commit") and connections[DEFAULT_DB_ALIAS].in_atomic_block:
            remedy = "send it from transaction.on_commit"
        else:
            return
        warn_once(f"{subject} was sent at once inside atomic(), so it can run before or without the commit; {remedy}")

    def _database_keywords(self) -> dict[str, object]:
        connection = self._shared_connection()
        if connection is None or connection.vendor != "postgresql":
            raise ImproperlyConfigured(
                f"the database is not PostgreSQL, so the OPTIONS of {self._setting} need data_dir or url"
            )
        database = connection.settings_dict
        keywords = {name: value for name, value in database["OPTIONS"].items() if name not in _DRIVER_OPTIONS}
        keywords |= {keyword: database[name] for name, keyword in _KEYWORDS.items() if database[name]}
        if self.options.get("database_password") is not None:
            # These remain for Django's own connections.
            keywords.pop("password", None)
            keywords.pop("passfile", None)
        return keywords

    def _create_app(self, options: dict[str, Any]) -> Millpond:
        app = Millpond(**options)
        for name, limit in self.options.get("limits", {}).items():
            app.limit(name, **limit)
        for queue in self.queues:
            app.declare_queue(queue, **self.options.get("queue_options", {}).get(queue, {}))
            app.handler(queue)(self._run)
            app._registry.rule_finders[queue] = lambda path: rules_of(find_task(path), self.options)
        app._client.task_finder = self._declared_tasks
        app._registry.workflow_finder = self._workflows
        app._client.on_immediate_send = self._warn_inside_atomic
        app._client.find_transaction = self._open_transaction
        app._client.hooks = _hooks.setdefault(self.alias, app._client.hooks)
        # Django's API promises no retries, so tasks that were written for it need not be safe to repeat.
        app._client.queue_defaults["retry_limit"] = 0
        if "database" in options and (connection := self._shared_connection()) is not None:
            _close_with_test_database(app, type(connection.creation))
            role = connection.settings_dict["OPTIONS"].get("assume_role")
            if role and not self._names_a_store() and (server := app._client.own.attached):
                target = options["database"], options.get("database_schema") or DEFAULT_SCHEMA
                server.choose_settings_with(
                    functools.partial(settings_for_role, connection.Database.__name__, *target, role)
                )
        return app

    def _prepare(self, task: Task[..., Any], args: tuple[object, ...], kwargs: dict[str, object]) -> PreparedJob[Any]:
        rules = rules_of(task, self.options)
        types = rules.types
        try:
            payload = types.payload(task.module_path, args, kwargs)
        except MillpondError as error:
            raise TypeError(str(error)) from None
        start_at = task.run_after
        if start_at and timezone.is_naive(start_at):
            start_at = timezone.make_aware(start_at)
        is_declared = defined_tasks.get(task.module_path, task).queue_name == task.queue_name
        cost_max = self.app._client.cost_max(task.queue_name)
        own = self._job_options(task)
        options = rules.cost.added_to(own, payload, cost_max, is_declared=is_declared)
        options = options | given(priority=int(task.priority), start_at=start_at)
        declared = {*own, "priority", *rules.cost.declared_names(own)} if self._is_declared(task) else set()
        fields = with_declared_options(options, declared - getattr(task, "given_options", set())) | {"data": payload}
        self.app._client.note_task(task.queue_name, task.module_path)
        self.app._client.shared_keys.note_job(task.queue_name, task.module_path, fields.get("dedup_key"))
        return PreparedJob(task.queue_name, fields, types if types.serves_handles else None, task.module_path)

    def _is_declared(self, task: Task[..., Any]) -> bool:
        """Returns whether a worker of this backend declares the task in the job's queue."""
        defined = defined_tasks.get(task.module_path)
        is_same = defined is not None and (defined.backend, defined.queue_name) == (self.alias, task.queue_name)
        return is_same and is_declarable_name(task.module_path) and not self.app._client.is_inline

    def _job_options(self, task: Task[..., Any]) -> Wire:
        fields, rule_options = options_of(task)
        # Each would have no effect without retries.
        needs_retries = rule_options.keys() & {"retry_on", "no_retry_on", "outage_on"} or workflow_of(task)
        if needs_retries and "retry_limit" not in self.app._client.queue_options.get(task.queue_name, {}):
            return {"retry_limit": QUEUE_DEFAULTS["retry_limit"]} | fields
        return fields

    def _declared_tasks(self) -> dict[str, dict[str, Wire]]:
        queues: dict[str, dict[str, Wire]] = {}
        for name, task in defined_tasks.copy().items():
            if task.backend == self.alias:
                options = declarable(self._job_options(task)) | given(priority=int(task.priority) or None)
                queues.setdefault(task.queue_name, {})[name] = options | rules_of(task, self.options).cost.declared
        return queues

    def _workflows(self) -> dict[str, int]:
        own = (workflow_of(task) for task in defined_tasks.copy().values() if task.backend == self.alias)
        return {each["name"]: each["version"] for each in own if each}

    def _run(self, job: Job) -> object:
        if job.retry_count:
            # The earlier errors are not worth an attempt.
            with suppress(MillpondError):
                job = dataclasses.replace(job, attempts=self.app.job_queue(job.queue).job(job.id).get().attempts)
        result = task_result(job, self.alias)
        task = result.task
        rules = rules_of(task, self.options)
        if not current_run().attempt.is_check:
            signals.task_started.send(type(self), task_result=result)
        try:
            context = [TaskContext(task_result=result)] if task.takes_context else []
            args, kwargs = current_run().arguments(task.module_path, result.args, result.kwargs)
            run(current_run().save_input())
            with _Savepoints() if self.options.get("inline") else nullcontext():
                current_run().note_begin()
                try:
                    value = task.func(*context, *args, **kwargs)
                    value = _wait_for(value) if inspect.isawaitable(value) else value
                finally:
                    current_run().end_steps()
            coder = current_run().attempt.client.coder
            value = rules.types.load_result(coder.decode("the result", rules.output(value, coder)))
        except BaseException as error:
            if isinstance(error, JobSuspended) or isinstance(chosen_outcome(error), SnoozeError):
                raise
            if run(current_run().postpone_refused_input()):
                raise
            stored = stored_error(error)
            result.errors.append(task_error(stored["name"], stored["stack"]))
            announce_failure(type(self), result, error)
            raise
        update(result, _return_value=value, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
        announce_end(type(self), result)
        return value


class _Savepoints:
    """Without them, an inline task's database error would silently roll back its caller's transaction."""

    def __enter__(self) -> None:
        self._stack = ExitStack()
        self._aliases = [each.alias for each in connections.all(initialized_only=True) if each.in_atomic_block]
        for alias in self._aliases:
            self._stack.enter_context(transaction.atomic(alias))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, frames: TracebackType | None
    ) -> None:
        """Keeps or undoes the results of steps together with their writes."""
        if error is None or isinstance(error, JobSuspended):
            self._stack.close()
            return
        if self._aliases and (steps := current_run().steps) and isinstance(steps.store, InlineSteps):
            steps.store.roll_back()
        self._stack.__exit__(kind, error, frames)


def _wait_for(awaitable: Awaitable[object]) -> object:
    # The coroutine runs on a new thread, which would otherwise open cache connections of its own.
    with suppress(ImproperlyConfigured, ImportError):
        caches.all()
    return async_to_sync(current_run().cancellable)(awaitable)


def _close_with_test_database(app: Millpond, creation: Any) -> None:
    """PostgreSQL cannot copy or drop a database that the attached server uses, and Django sends no signal first."""

    def after_closing(method: Callable[..., object]) -> Callable[..., object]:
        def close_and_call(*args: object, **kwargs: object) -> object:
            app.close()
            return method(*args, **kwargs)

        return close_and_call

    for name in ("clone_test_db", "destroy_test_db"):
        setattr(creation, name, after_closing(getattr(creation, name)))


def get_backend(alias: str = "default") -> MillpondBackend:
    """Returns a backend of the TASKS setting, with the type that has `app`, `job`, `prepare` and `periodic`."""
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
