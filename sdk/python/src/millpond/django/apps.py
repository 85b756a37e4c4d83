"""The Django app, which holds the worker's command."""

from django.apps import AppConfig


class MillpondConfig(AppConfig):
    name = "millpond.django"
    label = "millpond"
