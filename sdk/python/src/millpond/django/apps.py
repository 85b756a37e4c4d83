"""The Django app, which holds the worker's command and the system check."""

from django.apps import AppConfig
from django.core import checks
from django.db.backends.signals import connection_created

from .._integrations.django_sqlite import prepare_for_web
from ._checks import check_time_zones


class MillpondConfig(AppConfig):
    name = "millpond.django"
    label = "millpond"

    def ready(self) -> None:
        checks.register(check_time_zones)
        connection_created.connect(prepare_for_web)
