"""The system check for periodic tasks that would not run at the local time that they seem to name."""

from contextlib import suppress

from django.conf import settings
from django.core import checks

from .._tasks.registry import registries
from ._api import task_backends
from ._backend import get_backend


def check_time_zones(**_: object) -> list[checks.CheckMessage]:
    if settings.TIME_ZONE in ("UTC", "Etc/UTC", None):
        return []
    for alias in task_backends:
        # Every command runs this check. A module that only a worker can import must not stop `migrate`.
        with suppress(Exception):
            get_backend(alias).import_tasks()
    return [
        checks.Warning(
            f"The periodic task {key} has no time_zone, so it runs in UTC and not in TIME_ZONE.",
            hint=f'Pass time_zone="{settings.TIME_ZONE}", or time_zone="UTC" to keep its times.',
            id="millpond.W001",
        )
        for registry in registries.values()
        for (_queue, key), schedule in registry.schedules.items()
        if not schedule.get("time_zone") and "TZID" not in schedule["expression"]
    ]
