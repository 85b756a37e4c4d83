"""`manage.py millpond_check_waiting`."""

import sys
from typing import IO, Any, cast

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError, CommandParser

from ...._check_command import add_arguments, become_check, run_check
from ..._backend import worker_app


class Command(BaseCommand):
    help = "Replays waiting jobs with the workflows of a Millpond backend, and exits 1 on a problem."
    # They import the tasks, whose writes the check has yet to stop.
    requires_system_checks = ()
    _is_whole_program = False

    def run_from_argv(self, argv: list[str]) -> None:
        self._is_whole_program = "millpond_check_waiting" in sys.argv[1:]
        super().run_from_argv(argv)

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("--backend", default="default", help="the alias in the TASKS setting (default: default)")
        add_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        target = [f"{worker_app.__module__}:worker_app", options["backend"]]
        try:
            if self._is_whole_program:
                become_check(target, options)
            code = run_check(target, options, cast(IO[str], self.stdout))
        except ImproperlyConfigured as error:
            raise CommandError(error, returncode=2) from None
        if code:
            raise CommandError("the check of waiting jobs has failed", returncode=code)
