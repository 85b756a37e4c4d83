"""`manage.py millpond_worker`."""

import sys
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser

from ...._worker.command import add_arguments, run_worker
from ..._backend import worker_app


class Command(BaseCommand):
    help = "Runs the tasks of a Millpond backend."

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--backend", default="default", help="the alias in the TASKS setting (default: default)")
        add_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            known = worker_app(options["backend"])._registry.queues
        except ImproperlyConfigured as error:
            raise CommandError(error) from None
        if unknown := set(options["queues"]) - set(known):
            raise CommandError(f"--queues names {min(unknown)!r}, expected one of the backend's: {', '.join(known)}")
        if code := run_worker([f"{worker_app.__module__}:worker_app", options["backend"]], options):
            sys.exit(code)
