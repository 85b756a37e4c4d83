"""A backend for `django.tasks`. Adding `millpond.django` to INSTALLED_APPS provides `manage.py millpond_worker`."""

from ._backend import MillpondBackend, get_backend

__all__ = ["MillpondBackend", "get_backend"]
