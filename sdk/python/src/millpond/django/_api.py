"""`django.tasks`, or before Django 6 its backport `django-tasks`."""

import re
from importlib import metadata
from typing import TYPE_CHECKING

import django
from django.core.exceptions import ImproperlyConfigured


def require_backport() -> None:
    """Earlier versions differ from `django.tasks` in their statuses, fields and options."""
    try:
        version = metadata.version("django-tasks")
    except metadata.PackageNotFoundError:
        version = "none"
    if tuple(map(int, re.findall(r"\d+", version))) < (0, 12):
        raise ImproperlyConfigured(f"millpond.django needs django-tasks 0.12 or later, but {version} is installed")


if TYPE_CHECKING or django.VERSION >= (6,):
    from django.tasks import signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
    from django.tasks.exceptions import TaskResultDoesNotExist
    from django.utils.json import normalize_json
else:
    require_backport()
    from django_tasks import signals, task_backends
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.base import Task, TaskContext, TaskError, TaskResult, TaskResultStatus
    from django_tasks.exceptions import TaskResultDoesNotExist
    from django_tasks.utils import normalize_json

__all__ = [
    "BaseTaskBackend",
    "Task",
    "TaskContext",
    "TaskError",
    "TaskResult",
    "TaskResultDoesNotExist",
    "TaskResultStatus",
    "normalize_json",
    "require_backport",
    "signals",
    "task_backends",
]
