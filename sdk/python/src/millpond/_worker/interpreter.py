"""Runs a function of the worker in a new interpreter, with this one's flags."""

import atexit
import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import NoReturn


def command_for(function: Callable[..., object], arguments: Sequence[object], import_path: Sequence[str]) -> list[str]:
    """Returns a command that calls the function with these JSON arguments, and exits with its result."""
    program = (
        "import json, sys; sys.path[:], arguments = json.loads(sys.argv[1]); "
        f"from {function.__module__} import {function.__name__} as run; sys.exit(run(*arguments))"
    )
    return [sys.executable, *_flags(), "-P", "-c", program, json.dumps([import_path, arguments])]


def replace_with(function: Callable[..., object], *arguments: object) -> NoReturn:
    """Frees all that this process has imported, and keeps its ID."""
    command = command_for(function, arguments, list(map(str, sys.path)))
    atexit._run_exitfuncs()
    for stream in filter(None, (sys.stdout, sys.stderr)):
        stream.flush()
    # Health checks find a worker by its command line.
    os.execv(sys.executable, [*command, *sys.orig_argv])


def _flags() -> list[str]:
    """Returns those that `multiprocessing` passes on, and the ones that it omits."""
    flags: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    flags += [f"-X{name}" if value is True else f"-X{name}={value}" for name, value in sys._xoptions.items()]
    return [*flags, "-u"] if getattr(sys.__stdout__, "write_through", False) else flags
