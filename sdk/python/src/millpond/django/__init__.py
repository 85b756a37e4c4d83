"""A backend for `django.tasks`. Adding `millpond.django` to INSTALLED_APPS provides `manage.py millpond_worker`."""

from ._backend import MillpondBackend

__all__ = ["MillpondBackend"]
